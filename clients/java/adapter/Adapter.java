package example;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.common.util.concurrent.Futures;
import com.google.gson.Gson;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import com.google.protobuf.ByteString;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.io.UncheckedIOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Queue;
import java.util.ResourceBundle;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import quoral.Add;
import quoral.Client;
import quoral.ConditionCheck;
import quoral.ConditionFailedException;
import quoral.Conditional;
import quoral.Conflicts;
import quoral.Delete;
import quoral.Get;
import quoral.Keyspace;
import quoral.Lock;
import quoral.LockLostException;
import quoral.LockRequest;
import quoral.NewIndex;
import quoral.NewKeyspace;
import quoral.Page;
import quoral.Put;
import quoral.Query;
import quoral.QueryPage;
import quoral.QueryRow;
import quoral.QuoralException;
import quoral.Request;
import quoral.Results;
import quoral.Row;
import quoral.Scan;
import quoral.Touch;
import quoral.TransactGet;
import quoral.Transaction;
import quoral.TransactionRefusedException;
import quoral.Update;
import quoral.Value;
import quoral.Watch;
import quoral.Written;
import quoral.v1.GetRequest;
import quoral.v1.IndexInfo;
import quoral.v1.KvGrpc;
import quoral.v1.PutRequest;

/** Connects the library to the conformance suite. clients/conformance/README.md describes its input and output. */
public final class Adapter {
  private static final Map<String, Object> DONE = Map.of();

  private Client client;
  private Lines events;
  private ManagedChannel bare;
  private Lock lock;
  private Results<Page> watch;

  public static void main(String[] arguments) throws IOException, InterruptedException {
    Set<Thread> before = Thread.getAllStackTraces().keySet();
    Adapter adapter = new Adapter();
    try (var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        var output = new PrintStream(System.out, true, UTF_8)) {
      input.lines().map(JsonParser::parseString).map(Fields::new).map(adapter::answer)
          .map(new Gson()::toJson).forEach(output::println);
    }
    adapter.disconnect();
    // gRPC ends the threads that its channels share a second after the last channel, and Netty needs another one.
    for (Thread thread : Thread.getAllStackTraces().keySet()) {
      if (!before.contains(thread)) {
        thread.join(10_000);
        if (thread.isAlive()) {
          throw new IllegalStateException("the closed client has left the thread " + thread.getName());
        }
      }
    }
  }

  private Map<String, Object> answer(Fields in) {
    try {
      return "connect".equals(in.text("op")) ? connect(in) : run(in);
    } catch (CompletionException error) {
      return failure(error.getCause());
    } catch (QuoralException | IllegalArgumentException | UncheckedIOException error) {
      return failure(error);
    }
  }

  private Map<String, Object> connect(Fields in) {
    disconnect();
    String[] endpoints = in.list("endpoints").map(JsonElement::getAsString).toArray(String[]::new);
    Client.Builder builder = Client.builder(endpoints);
    in.time("timeout_ms").ifPresent(builder::timeout);
    in.optional("ca_file").map(Path::of).ifPresent(builder::caFile);
    in.optional("token").ifPresent(builder::token);
    events = new Lines();
    client = builder.discovery(Boolean.parseBoolean(in.text("discovery"))).logger(events).build();
    bare = Grpc.newChannelBuilder(endpoints[0], InsecureChannelCredentials.create()).proxyDetector(target -> null).build();
    return DONE;
  }

  private void disconnect() {
    if (client != null) {
      client.close();
      bare.shutdownNow();
    }
  }

  private Map<String, Object> run(Fields in) {
    return switch (in.text("op")) {
      case "events" -> Map.of("events", List.copyOf(events.lines));
      case "ensure_keyspace" -> {
        var wanted = new NewKeyspace(in.text("keyspace"), Conflicts.valueOf(in.text("conflicts").toUpperCase(Locale.ROOT)));
        in.ifSet("feed", wanted::feed);
        yield done(client.ensureKeyspace(wanted));
      }
      case "get" -> result(keyspace(in).get(get(in)).join());
      case "put" -> result(keyspace(in).put(put(in)).join());
      case "delete" -> done(keyspace(in).delete(delete(in)));
      case "add" -> result(keyspace(in).add(add(in)).join());
      case "update" -> done(keyspace(in).update(update(in)));
      case "touch" -> done(keyspace(in).touch(touch(in)));
      case "get_and_touch" -> Map.of("values", texts(keyspace(in).getAndTouch(touch(in)).join().stream()));
      case "batch" -> batch(in);
      case "transact" -> transact(in);
      case "transact_get" -> transactGet(in);
      case "scan" -> Map.of("rows", rows(keyspace(in).scan(scan(in, in.optional("key"))).stream()));
      case "count" -> Map.of("count", keyspace(in).count(scan(in, in.optional("key").filter(key -> !key.isEmpty()))).join());
      case "delete_all" -> Map.of("count", keyspace(in).deleteAll(scan(in, in.optional("key"))).join());
      case "expire_all" ->
          Map.of("count", keyspace(in).expireAll(scan(in, in.optional("key")), in.time("ttl_ms").orElseThrow()).join());
      case "lock" -> lock(in);
      case "wait_lost" -> done(lock.lost());
      case "unlock" -> {
        lock.close();
        yield DONE;
      }
      case "watch" -> watch(in);
      case "page" -> {
        Page page = watch.iterator().next();
        yield Map.of("changes", rows(page.changes().stream()), "cursor", hex(page.cursor()));
      }
      case "repeat" -> repeat(in);
      case "bare_get", "bare_put" -> bare(in);
      default -> runOnIndex(in, keyspace(in));
    };
  }

  private static Map<String, Object> runOnIndex(Fields in, Keyspace keyspace) {
    return switch (in.text("op")) {
      case "create_index" -> {
        NewIndex index = new NewIndex(in.text("index"), in.text("field"));
        in.ifSet("number", index::number);
        in.ifSet("per_key", index::perKey);
        yield done(keyspace.createIndex(index));
      }
      case "drop_index" -> done(keyspace.dropIndex(in.text("index")));
      case "indexes" -> Map.of("indexes",
          (in.json().has("builds") ? keyspace.indexesWithBuilds() : keyspace.indexes()).join().stream().map(Adapter::index).toList());
      case "query" -> Map.of("rows", queried(keyspace.query(query(in)).stream()));
      case "query_pages" -> {
        List<QueryPage> pages = keyspace.queryPages(query(in)).stream().toList();
        yield Map.of("rows", queried(pages.stream().flatMap(page -> page.rows().stream())),
            "pages", pages.size(), "cursor", hex(pages.get(pages.size() - 1).cursor()));
      }
      case "count_query" -> Map.of("count", keyspace.countQuery(query(in)).join());
      default -> throw new UnsupportedOperationException(in.text("op"));
    };
  }

  private static Query query(Fields in) {
    Query query = new Query(in.text("index"));
    in.optional("key").ifPresent(query::key);
    in.optional("prefix").ifPresent(query::prefix);
    in.term("eq", query::eq, query::eq);
    in.term("start", query::start, query::start);
    in.term("end", query::end, query::end);
    in.number("limit").ifPresent(query::limit);
    in.number("r").map(Long::intValue).ifPresent(query::r);
    in.bytes("cursor").ifPresent(query::cursor);
    in.ifSet("reverse", query::reverse);
    return query;
  }

  private static Map<String, Object> index(IndexInfo info) {
    var index = info.getIndex();
    return Map.of("name", index.getName(), "field", index.getField(), "number", index.getNumber(), "per_key", index.getPerKey(),
        "built", info.getBuildsList().stream().map(build -> build.getPartitionsBuilt() == build.getPartitions()).toList());
  }

  private static List<?> queried(Stream<QueryRow> rows) {
    return rows.map(found -> Map.of("term", found.term(), "key", found.row().key().toStringUtf8(),
        "sort", found.row().sort().toStringUtf8(), "values", texts(found.row().values().stream()))).toList();
  }

  private Keyspace keyspace(Fields in) {
    Keyspace keyspace = client.keyspace(in.optional("keyspace").orElse("default"));
    return in.time("timeout_ms").map(keyspace::withTimeout).orElse(keyspace);
  }

  private static Get get(Fields in) {
    return new Get(in.text("key")).sort(in.text("sort"));
  }

  private static Put put(Fields in) {
    Put put = conditions(in, new Put(in.text("key"), in.text("value")));
    in.time("ttl_ms").ifPresent(put::ttl);
    in.bytes("context").ifPresent(put::context);
    in.ifSet("if_absent", put::ifAbsent);
    in.ifSet("keep_ttl", put::keepTtl);
    return put;
  }

  private static Delete delete(Fields in) {
    Delete delete = conditions(in, new Delete(in.text("key")));
    in.bytes("context").ifPresent(delete::context);
    return delete;
  }

  private static Touch touch(Fields in) {
    Touch touch = conditions(in, new Touch(in.text("key")));
    in.time("ttl_ms").ifPresent(touch::ttl);
    return touch;
  }

  private static <W extends Conditional<W>> W conditions(Fields in, W write) {
    in.number("if_stamp").ifPresent(write::ifStamp);
    in.optional("if_value").ifPresent(write::ifValue);
    return write.sort(in.text("sort"));
  }

  private static Add add(Fields in) {
    Add add = new Add(in.text("key"), in.number("amount").orElseThrow()).sort(in.text("sort"));
    in.number("min").ifPresent(add::min);
    in.number("max").ifPresent(add::max);
    in.time("ttl_ms").ifPresent(add::ttl);
    return add;
  }

  private static Update update(Fields in) {
    return new Update(in.text("key"),
        values -> Stream.concat(values.stream().sorted(), Stream.of(in.text("append"))).collect(Collectors.joining(",")))
        .sort(in.text("sort"));
  }

  private static Scan scan(Fields in, Optional<String> key) {
    Scan scan = key.map(Scan::new).orElseGet(Scan::all).prefix(in.text("prefix")).start(in.text("start")).end(in.text("end"));
    in.number("limit").ifPresent(scan::limit);
    in.ifSet("reverse", scan::reverse);
    return scan;
  }

  private static ConditionCheck check(Fields in) {
    ConditionCheck check = conditions(in, new ConditionCheck(in.text("key")));
    in.ifSet("if_absent", check::ifAbsent);
    return check;
  }

  private static Request<?, ?> requestOf(Fields item) {
    return switch (item.text("op")) {
      case "put" -> put(item);
      case "get" -> get(item);
      case "delete" -> delete(item);
      case "add" -> add(item);
      case "check" -> check(item);
      default -> throw new UnsupportedOperationException(item.text("op"));
    };
  }

  private Map<String, Object> transact(Fields in) {
    Transaction transaction = new Transaction();
    in.list("items").map(Fields::new).forEach(item -> transaction.with(item.text("keyspace"), requestOf(item)));
    return Map.of("results", keyspace(in).transact(transaction).join().stream()
        .map(result -> Map.of("stamp", Long.toString(result.stamp()), "number", result.number()))
        .toList());
  }

  private Map<String, Object> transactGet(Fields in) {
    TransactGet gets = new TransactGet();
    in.list("items").map(Fields::new).forEach(item -> gets.with(item.text("keyspace"), get(item)));
    return Map.of("rows", keyspace(in).transactGet(gets).join().stream()
        .map(value -> Map.of("values", texts(value.stream()), "stamp", Long.toString(value.map(Value::stamp).orElse(0L))))
        .toList());
  }

  private Map<String, Object> batch(Fields in) {
    List<Request<?, ?>> items = in.list("items").map(Fields::new).<Request<?, ?>>map(Adapter::requestOf).toList();
    return Map.of("outcomes", keyspace(in).<Object>batch(items).join().stream()
        .map(outcome -> outcome.error().map(Adapter::failure).orElseGet(() -> result(outcome.get())))
        .toList());
  }

  private Map<String, Object> lock(Fields in) {
    LockRequest request = new LockRequest(in.text("key"), in.time("ttl_ms").orElseThrow()).sort(in.text("sort"));
    in.time("wait_ms").ifPresent(request::waitAtMost);
    lock = keyspace(in).lock(request).join();
    return Map.of("token", Long.toString(lock.token()));
  }

  private Map<String, Object> watch(Fields in) {
    Optional.ofNullable(watch).ifPresent(Results::close);
    Watch request = in.optional("key").map(Watch::new).orElseGet(Watch::all);
    in.ifSet("from_start", request::fromStart);
    in.bytes("cursor").ifPresent(request::cursor);
    watch = keyspace(in).watch(request).join();
    return DONE;
  }

  private Map<String, Object> repeat(Fields in) {
    AtomicLong left = new AtomicLong(in.number("times").orElseThrow());
    return done(CompletableFuture.allOf(IntStream.range(0, in.number("callers").orElse(1L).intValue()).mapToObj(caller -> {
      Fields request = new Fields(in.json().get("request").deepCopy());
      request.json().addProperty("key", request.text("key").replace("#", Integer.toString(caller)));
      return CompletableFuture.runAsync(() -> {
        while (left.getAndDecrement() > 0) {
          run(request);
        }
      }, task -> new Thread(task).start()).whenComplete((done, error) -> left.set(0));
    }).toArray(CompletableFuture<?>[]::new)));
  }

  /** The plain generated call. Like the library it uses futures and a deadline, but it has no request id. */
  private Map<String, Object> bare(Fields in) {
    var kv = KvGrpc.newFutureStub(bare).withDeadlineAfter(5, TimeUnit.SECONDS);
    ByteString key = ByteString.copyFromUtf8(in.text("key"));
    Future<?> answer = "bare_get".equals(in.text("op"))
        ? kv.get(GetRequest.newBuilder().setKeyspace(in.text("keyspace")).setKey(key).build())
        : kv.put(PutRequest.newBuilder().setKeyspace(in.text("keyspace")).setKey(key)
            .setValue(ByteString.copyFromUtf8(in.text("value"))).build());
    Futures.getUnchecked(answer);
    return DONE;
  }

  private static Map<String, Object> done(CompletableFuture<?> future) {
    future.join();
    return DONE;
  }

  private static Map<String, Object> result(Object result) {
    if (result instanceof Row row) {
      Map<String, Object> out = new HashMap<>(Map.of("values", texts(row.values().stream()), "context", hex(row.context())));
      if (row.values().size() == 1) {
        out.put("stamp", Long.toString(row.value().get().stamp()));
        out.put("expires_at_ms", row.value().get().expiresAt().map(Instant::toEpochMilli).orElse(0L));
      }
      return out;
    }
    return result instanceof Written written ? Map.of("stamp", Long.toString(written.stamp())) : Map.of("number", result);
  }

  private static List<?> rows(Stream<Row> rows) {
    return rows.map(row -> Map.of(
        "key", row.key().toStringUtf8(), "sort", row.sort().toStringUtf8(), "values", texts(row.values().stream()))).toList();
  }

  private static List<String> texts(Stream<Value> values) {
    return values.map(Value::text).toList();
  }

  private static String hex(ByteString bytes) {
    return HexFormat.of().formatHex(bytes.toByteArray());
  }

  private static Map<String, Object> failure(Throwable error) {
    Map<String, Object> out = new HashMap<>(Map.of("message", error.toString(), "maybe", false));
    if (error instanceof ConditionFailedException failed) {
      out.putAll(Map.of("error", "condition", "values", texts(failed.current().stream())));
    } else if (error instanceof TransactionRefusedException refused) {
      out.putAll(Map.of("error", "condition", "failed", refused.failed()));
    } else if (error instanceof QuoralException failed) {
      out.putAll(Map.of("error", kind(failed), "maybe", failed.mayHaveApplied()));
    } else {
      out.put("error", error instanceof IllegalArgumentException || error instanceof UncheckedIOException ? "invalid" : "other");
    }
    return out;
  }

  private static String kind(QuoralException error) {
    if (error.mayHaveApplied()) {
      return "unknown";
    }
    return switch (error.code()) {
      case INVALID_ARGUMENT -> "invalid";
      case UNAVAILABLE, DEADLINE_EXCEEDED -> "unavailable";
      case UNAUTHENTICATED -> "unauthenticated";
      case PERMISSION_DENIED -> "denied";
      case NOT_FOUND -> "not_found";
      case OUT_OF_RANGE -> error.isGap() ? "gap" : "other";
      default -> error instanceof LockLostException ? "lock_lost" : "other";
    };
  }

  private static final class Lines implements System.Logger {
    private final Queue<String> lines = new ConcurrentLinkedQueue<>();

    @Override
    public String getName() {
      return "adapter";
    }

    @Override
    public boolean isLoggable(Level level) {
      return true;
    }

    @Override
    public void log(Level level, ResourceBundle bundle, String message, Throwable thrown) {
      lines.add(message);
    }

    @Override
    public void log(Level level, ResourceBundle bundle, String format, Object... parameters) {
      lines.add(format);
    }
  }

  private record Fields(JsonObject json) {
    Fields(JsonElement element) {
      this(element.getAsJsonObject());
    }

    Optional<String> optional(String name) {
      return Optional.ofNullable(json.get(name)).map(JsonElement::getAsString);
    }

    String text(String name) {
      return optional(name).orElse("");
    }

    Optional<Long> number(String name) {
      return optional(name).map(Long::valueOf);
    }

    Optional<Duration> time(String name) {
      return optional(name).map(ms -> Duration.ofNanos(Math.round(Double.parseDouble(ms) * 1e6)));
    }

    Optional<ByteString> bytes(String name) {
      return optional(name).map(ByteString::fromHex);
    }

    Stream<JsonElement> list(String name) {
      return json.getAsJsonArray(name).asList().stream();
    }

    void term(String name, Consumer<String> ofText, Consumer<Number> ofNumber) {
      if (!json.has("number")) {
        optional(name).ifPresent(ofText);
      } else if (text(name).matches("-?\\d+")) {
        number(name).ifPresent(ofNumber);
      } else {
        optional(name).map(Double::valueOf).ifPresent(ofNumber);
      }
    }

    void ifSet(String name, Runnable option) {
      if (Boolean.parseBoolean(text(name))) {
        option.run();
      }
    }
  }
}
