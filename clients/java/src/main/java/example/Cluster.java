package example;

import com.google.protobuf.Any;
import com.google.protobuf.InvalidProtocolBufferException;
import io.grpc.ChannelCredentials;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.TlsChannelCredentials;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.MetadataUtils;
import java.io.File;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import quoral.v1.Applied;
import quoral.v1.ClusterGrpc;
import quoral.v1.Failure;
import quoral.v1.IdentifyRequest;
import quoral.v1.IdentifyResponse;
import quoral.v1.KvGrpc;
import quoral.v1.KvGrpc.KvBlockingStub;

/** Connections to several nodes. When a node fails, the next one gets the request. */
final class Cluster implements AutoCloseable {
  /** The longest time for a request, with all its attempts. */
  private static final Duration TIMEOUT = Duration.ofSeconds(5);

  private static final Set<Status.Code> ANOTHER_NODE_MAY_HELP =
      Set.of(
          Status.Code.UNAVAILABLE,
          Status.Code.DEADLINE_EXCEEDED,
          Status.Code.RESOURCE_EXHAUSTED,
          Status.Code.INTERNAL);

  private final List<ManagedChannel> nodes;

  /** Grows by one when a node fails. The node that it leads to gets the requests. */
  private final AtomicInteger turn = new AtomicInteger();

  private final Metadata metadata = new Metadata();

  /**
   * Prepares the connections. gRPC opens each one when it is needed. For a secure cluster, the variable QUORAL_CA_FILE
   * names its ca.pem, and QUORAL_TOKEN has a token.
   */
  Cluster(List<String> endpoints) throws IOException {
    String caFile = System.getenv().getOrDefault("QUORAL_CA_FILE", "");
    String token = System.getenv().getOrDefault("QUORAL_TOKEN", "").strip();
    if (!token.isEmpty()) {
      if (caFile.isEmpty()) {
        throw new IllegalStateException("QUORAL_TOKEN is only sent with TLS: set QUORAL_CA_FILE too");
      }
      metadata.put(Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER), "Bearer " + token);
    }
    ChannelCredentials transport =
        caFile.isEmpty()
            ? InsecureChannelCredentials.create()
            : TlsChannelCredentials.newBuilder().trustManager(new File(caFile)).build();
    nodes = endpoints.stream().map(endpoint -> connect(endpoint, transport)).toList();
  }

  private static ManagedChannel connect(String endpoint, ChannelCredentials transport) {
    return Grpc.newChannelBuilder(endpoint, transport)
        // Finds out when a connection is dead, although nobody has closed it.
        .keepAliveTime(10, TimeUnit.SECONDS)
        .keepAliveTimeout(2, TimeUnit.SECONDS)
        // Settings such as https.proxyHost are meant for the web, not for a database.
        .proxyDetector(address -> null)
        .build();
  }

  /**
   * Names the cluster in all later calls. A node of another cluster that gets one of the addresses refuses them. Call
   * this before other threads use the connections.
   */
  void identify() {
    IdentifyResponse ids =
        call(
            kv ->
                ClusterGrpc.newBlockingStub(kv.getChannel())
                    .withDeadline(kv.getCallOptions().getDeadline())
                    .identify(IdentifyRequest.getDefaultInstance()));
    String name = ids.getClusterId() + (ids.getFoundingId().isEmpty() ? "" : "/" + ids.getFoundingId());
    metadata.put(Metadata.Key.of("quoral-cluster", Metadata.ASCII_STRING_MARSHALLER), name);
  }

  /**
   * Sends one request. It must be a read, or a write with a request id: a node would apply other writes twice.
   *
   * @throws StatusRuntimeException if the request fails; see {@link #detail}
   */
  <A> A call(Function<KvBlockingStub, A> request) {
    long deadline = System.nanoTime() + TIMEOUT.toNanos();
    StatusRuntimeException failed = null;
    for (long wait = 50; ; wait = Math.min(2 * wait, 1_000)) {
      int now = turn.get();
      ManagedChannel node = nodes.get(Math.floorMod(now, nodes.size()));
      long left = deadline - System.nanoTime();
      // Half of the time is left for another node, in case this one does not answer.
      long attempt = Math.min(left, Math.max(left / 2, TIMEOUT.toNanos() / 10));
      try {
        KvBlockingStub kv =
            KvGrpc.newBlockingStub(node).withInterceptors(MetadataUtils.newAttachHeadersInterceptor(metadata));
        return request.apply(kv.withDeadlineAfter(attempt, TimeUnit.NANOSECONDS));
      } catch (StatusRuntimeException error) {
        if (!ANOTHER_NODE_MAY_HELP.contains(error.getStatus().getCode())) {
          throw error;
        }
        // Of all errors, one that leaves open whether the write was applied is the one to report.
        if (failed == null || detail(failed).getApplied() == Applied.NO) {
          failed = error;
        }
      }
      turn.compareAndSet(now, now + 1);
      node.resetConnectBackoff();
      long pause = ThreadLocalRandom.current().nextLong(wait);
      if (TimeUnit.MILLISECONDS.toNanos(pause) >= deadline - System.nanoTime()) {
        throw failed;
      }
      try {
        Thread.sleep(pause);
      } catch (InterruptedException interrupted) {
        Thread.currentThread().interrupt();
        throw failed;
      }
    }
  }

  /**
   * Returns what a node says about an error. Errors that don't come from a node, such as a broken connection, have no
   * detail. Then the write may have been applied.
   */
  static Failure detail(StatusRuntimeException error) {
    for (Any detail : StatusProto.fromThrowable(error).getDetailsList()) {
      if (detail.is(Failure.class)) {
        try {
          return detail.unpack(Failure.class);
        } catch (InvalidProtocolBufferException damaged) {
          break;
        }
      }
    }
    return Failure.newBuilder().setApplied(Applied.MAYBE).build();
  }

  @Override
  public void close() {
    nodes.forEach(ManagedChannel::shutdownNow);
  }
}
