package quoral;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;

/**
 * A client of one Quoral cluster. Make one, share it between all threads, and close it at the end.
 *
 * <pre>{@code
 * try (Client client = Client.builder("127.0.0.1:7400", "127.0.0.1:7410").build()) {
 *   client.keyspace("default").put("greeting", "hello").join();
 * }
 * }</pre>
 */
public final class Client implements AutoCloseable {
  static final long TIMEOUT_MS = 5_000;

  final Nodes nodes;
  private final long timeoutMs;

  private Client(Nodes nodes, long timeoutMs) {
    this.nodes = nodes;
    this.timeoutMs = timeoutMs;
  }

  /**
   * Begins a client. Each endpoint is {@code host:port}, or several of those with commas. One is enough: the client uses all
   * addresses of a name, and finds the other nodes.
   */
  public static Builder builder(String... endpoints) {
    return new Builder(endpoints);
  }

  /** Returns a handle, without asking a node. Every cluster has the keyspace {@code default}. */
  public Keyspace keyspace(String name) {
    Check.that(!Objects.requireNonNull(name, "name").isEmpty(), "the name of the keyspace is empty");
    return new Keyspace(nodes, name, timeoutMs);
  }

  /** Creates a keyspace unless it exists. Fails with {@code INVALID_ARGUMENT} if it exists with another policy. */
  public CompletableFuture<Keyspace> ensureKeyspace(String name, Conflicts policy) {
    return ensureKeyspace(new NewKeyspace(name, policy));
  }

  /** Creates a keyspace unless it exists. Fails with {@code INVALID_ARGUMENT} if it has another policy, or lacks the feed. */
  public CompletableFuture<Keyspace> ensureKeyspace(NewKeyspace wanted) {
    Keyspace keyspace = keyspace(wanted.name);
    boolean needsFeed = wanted.hasFeed;
    Operation op = new Operation(nodes, wanted.name, timeoutMs);
    return op.runBlocking(() -> {
      nodes.policies.ensure(op, wanted.policy, needsFeed);
      return keyspace;
    });
  }

  /** Fails the calls in progress and all later ones, ends watches, and stops the renewal of locks. */
  @Override
  public void close() {
    nodes.close();
  }

  /** The settings of a client. */
  public static final class Builder {
    private final List<String> endpoints;
    private long timeoutMs = TIMEOUT_MS;
    private boolean discovers = true;
    private System.Logger logger;
    private boolean tls;
    private Path caFile;
    private String token;
    private Path tokenFile;

    private Builder(String... listed) {
      endpoints = Arrays.stream(listed).flatMap(list -> Arrays.stream(list.split(","))).map(String::strip).toList();
      endpoints.forEach(Endpoint::check);
    }

    /** Sets the longest time for a request with all its attempts. The default is 5 s. */
    public Builder timeout(Duration timeout) {
      timeoutMs = Check.millis("timeout", timeout);
      return this;
    }

    /** With false, the client uses only the endpoints, and not the addresses that the nodes advertise. */
    public Builder discovery(boolean isOn) {
      discovers = isOn;
      return this;
    }

    /**
     * Reports nodes that go down as WARNING, those that come back as INFO, and retries as DEBUG. Without this, the logger
     * named {@code quoral} gets all of them as DEBUG.
     */
    public Builder logger(System.Logger events) {
      logger = Objects.requireNonNull(events, "logger");
      return this;
    }

    /** Uses TLS. Without a CA file, the authorities of the system are trusted. */
    public Builder tls() {
      tls = true;
      return this;
    }

    /** Uses TLS, and trusts the authorities in this file: the cluster's ca.pem. It is read once. */
    public Builder caFile(Path file) {
      caFile = Objects.requireNonNull(file, "caFile");
      return this;
    }

    /** Logs in with a token. It is never sent without TLS. */
    public Builder token(String text) {
      token = Objects.requireNonNull(text, "token");
      return this;
    }

    /** Logs in with the token in this file, which is read again at most once a second. */
    public Builder tokenFile(Path file) {
      tokenFile = Objects.requireNonNull(file, "tokenFile");
      return this;
    }

    /** Takes what was not set before from QUORAL_CA_FILE, QUORAL_TLS, and QUORAL_TOKEN or else QUORAL_TOKEN_FILE. */
    public Builder credentialsFromEnvironment() {
      String flag = Credentials.variable("QUORAL_TLS").orElse("0").strip().toLowerCase(Locale.ROOT);
      Check.that(flag.matches("1|true|yes|on|0|false|no|off"), "QUORAL_TLS must be true or false");
      tls |= flag.matches("1|true|yes|on");
      if (caFile == null) {
        Credentials.variable("QUORAL_CA_FILE").map(Path::of).ifPresent(this::caFile);
      }
      if (token == null && tokenFile == null) {
        Credentials.variable("QUORAL_TOKEN").ifPresentOrElse(
            this::token, () -> Credentials.variable("QUORAL_TOKEN_FILE").map(Path::of).ifPresent(this::tokenFile));
      }
      return this;
    }

    /**
     * Makes the client. It connects when it is first used.
     *
     * @throws UncheckedIOException if a file can't be read
     * @throws IllegalStateException if the versions of gRPC or protobuf on the class path don't fit
     */
    public Client build() {
      try {
        return new Client(Nodes.of(endpoints, new Credentials(tls, caFile, token, tokenFile), discovers, logger), timeoutMs);
      } catch (IOException error) {
        throw new UncheckedIOException(error);
      }
    }
  }
}
