package quoral;

import com.google.protobuf.ByteString;
import io.grpc.Server;
import io.grpc.Status;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.netty.shaded.io.netty.util.NetUtil;
import io.grpc.stub.StreamObserver;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import quoral.v1.AddRequest;
import quoral.v1.ClusterGrpc;
import quoral.v1.ConditionalResponse;
import quoral.v1.IdentifyRequest;
import quoral.v1.IdentifyResponse;
import quoral.v1.KvGrpc;
import quoral.v1.StatusRequest;
import quoral.v1.StatusResponse;
import quoral.v1.TransactRequest;
import quoral.v1.TransactResponse;

/** Answers probes unless it hangs, and hands each add to the test. It fails the first attempt of each transaction. */
final class FakeNode implements AutoCloseable {
  record Asked(FakeNode node, AddRequest request, StreamObserver<ConditionalResponse> observer) {
    void answer(boolean isApplied, long number) {
      reply(observer, ConditionalResponse.newBuilder().setApplied(isApplied).setNumber(number).build());
    }
  }

  final List<String> members = new CopyOnWriteArrayList<>();
  /** So many of the next probes fail. */
  final Semaphore refusals = new Semaphore(0);
  /** Each answer to a probe takes this long. */
  final AtomicLong distanceMs = new AtomicLong();
  private final AtomicReference<CompletableFuture<Void>> awake = new AtomicReference<>(CompletableFuture.completedFuture(null));
  private final List<ByteString> transactionIds = new CopyOnWriteArrayList<>();
  private final Server server;

  FakeNode(String cluster, Queue<Asked> adds) throws IOException {
    server = NettyServerBuilder.forAddress(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0))
        .addService(new ClusterGrpc.ClusterImplBase() {
          @Override
          public void identify(IdentifyRequest request, StreamObserver<IdentifyResponse> answer) {
            if (refusals.tryAcquire()) {
              answer.onError(Status.UNAVAILABLE.asRuntimeException());
              return;
            }
            LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(distanceMs.get()));
            awake.get().thenRun(() -> reply(answer, IdentifyResponse.newBuilder().setClusterId(cluster).setFoundingId("f").build()));
          }

          @Override
          public void status(StatusRequest request, StreamObserver<StatusResponse> answer) {
            StatusResponse.Builder status = StatusResponse.newBuilder();
            members.forEach(member -> status.addNodesBuilder().setClientAddress(member));
            reply(answer, status.build());
          }
        })
        .addService(new KvGrpc.KvImplBase() {
          @Override
          public void add(AddRequest request, StreamObserver<ConditionalResponse> answer) {
            adds.add(new Asked(FakeNode.this, request, answer));
          }

          @Override
          public void transact(TransactRequest request, StreamObserver<TransactResponse> answer) {
            if (transactionIds.contains(request.getRequestId())) {
              reply(answer, TransactResponse.newBuilder().setApplied(true).build());
            } else {
              transactionIds.add(request.getRequestId());
              answer.onError(Status.UNAVAILABLE.asRuntimeException());
            }
          }
        })
        .build()
        .start();
  }

  private static <A> void reply(StreamObserver<A> observer, A answer) {
    observer.onNext(answer);
    observer.onCompleted();
  }

  String address() {
    return NetUtil.toSocketAddressString(InetAddress.getLoopbackAddress().getHostAddress(), server.getPort());
  }

  void hang() {
    awake.set(new CompletableFuture<>());
  }

  void wake() {
    awake.get().complete(null);
  }

  @Override
  public void close() {
    server.shutdownNow();
  }
}
