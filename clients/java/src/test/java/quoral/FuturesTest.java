package quoral;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.Any;
import com.google.protobuf.ByteString;
import io.grpc.Server;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.ServerCallStreamObserver;
import io.grpc.stub.StreamObserver;
import java.io.IOException;
import java.math.BigDecimal;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import quoral.v1.Applied;
import quoral.v1.ClockReading;
import quoral.v1.ClusterGrpc;
import quoral.v1.ConditionalResponse;
import quoral.v1.DeleteIfRequest;
import quoral.v1.Failure;
import quoral.v1.FeedGrpc;
import quoral.v1.IdentifyRequest;
import quoral.v1.IdentifyResponse;
import quoral.v1.KvGrpc;
import quoral.v1.ListKeyspacesRequest;
import quoral.v1.ListKeyspacesResponse;
import quoral.v1.PutIfRequest;
import quoral.v1.PutRequest;
import quoral.v1.PutResponse;
import quoral.v1.ScanRequest;
import quoral.v1.ScanResponse;
import quoral.v1.WatchRequest;
import quoral.v1.WatchResponse;

/** Cancelling, closing and threads, which the conformance suite can't see. The test answers in place of a node. */
@Timeout(value = 60, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class FuturesTest {
  private final BlockingQueue<StreamObserver<PutResponse>> puts = new LinkedBlockingQueue<>();
  private final BlockingQueue<PutRequest> requests = new LinkedBlockingQueue<>();
  private final BlockingQueue<ScanRequest> scans = new LinkedBlockingQueue<>();
  private final CompletableFuture<Void> cancelled = new CompletableFuture<>();
  private final CompletableFuture<DeleteIfRequest> released = new CompletableFuture<>();
  private Server node;
  private Client client;
  private Keyspace keyspace;

  @BeforeEach
  void start() throws IOException {
    node = NettyServerBuilder.forAddress(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0))
        .addService(new ClusterGrpc.ClusterImplBase() {
          @Override
          public void identify(IdentifyRequest request, StreamObserver<IdentifyResponse> answer) {
            answer.onNext(IdentifyResponse.newBuilder().setClusterId("a").setFoundingId("b").build());
            answer.onCompleted();
          }

          @Override
          public void listKeyspaces(ListKeyspacesRequest request, StreamObserver<ListKeyspacesResponse> answer) {
            answer.onNext(ListKeyspacesResponse.getDefaultInstance());
            answer.onCompleted();
          }
        })
        .addService(new KvGrpc.KvImplBase() {
          @Override
          public void putIf(PutIfRequest request, StreamObserver<ConditionalResponse> answer) {
            requests.add(request.getPut());
          }

          @Override
          public void deleteIf(DeleteIfRequest request, StreamObserver<ConditionalResponse> answer) {
            released.complete(request);
          }

          @Override
          public void scan(ScanRequest request, StreamObserver<ScanResponse> answer) {
            ScanResponse.Builder page = ScanResponse.newBuilder().setSloppy(!request.hasSloppy());
            page.addEntriesBuilder().setKey(request.getKey()).addSiblingsBuilder();
            scans.add(request);
            answer.onNext(page.build());
          }

          @Override
          public void put(PutRequest request, StreamObserver<PutResponse> answer) {
            requests.add(request);
            puts.add(observed(answer));
          }
        })
        .addService(new FeedGrpc.FeedImplBase() {
          @Override
          public void watch(WatchRequest request, StreamObserver<WatchResponse> answer) {
            observed(answer).onNext(WatchResponse.getDefaultInstance());
          }
        })
        .build()
        .start();
    client = Client.builder("localhost:" + node.getPort()).timeout(Duration.ofHours(1)).build();
    keyspace = client.keyspace("default");
  }

  private <A> StreamObserver<A> observed(StreamObserver<A> answer) {
    ((ServerCallStreamObserver<A>) answer).setOnCancelHandler(() -> cancelled.complete(null));
    return answer;
  }

  @AfterEach
  void stop() {
    client.close();
    node.shutdownNow();
  }

  private static QuoralException errorOf(CompletableFuture<?> future) {
    return assertInstanceOf(QuoralException.class, future.handle((value, error) -> error).join());
  }

  private void answer() throws InterruptedException {
    StreamObserver<PutResponse> put = puts.take();
    put.onNext(PutResponse.newBuilder().setStamp(7).setClock(ClockReading.newBuilder().setProcess(9).setAtUs(1_000)).build());
    put.onCompleted();
  }

  @Test
  void onlyAFirstAttemptTellsTheClockOfTheNode() throws InterruptedException {
    CompletableFuture<Written> first = keyspace.put("a", "1");
    answer();
    first.join();
    assertFalse(requests.take().hasFirstSent());
    keyspace.put("a", "2");
    ClockReading told = requests.take().getFirstSent();
    assertEquals(9, told.getProcess());
    assertTrue(told.getAtUs() >= 1_000);
    puts.take().onError(Status.UNAVAILABLE.asRuntimeException());
    assertFalse(requests.take().hasFirstSent());
  }

  @Test
  void rowsAreNotDeletedByAGuessOfThePolicy() {
    assertEquals(Status.Code.UNAVAILABLE, errorOf(client.keyspace("unlisted").deleteAll(new Scan("a"))).code());
  }

  @Test
  void aPageSaysThatItIsSloppyAndACountAsksNoFallbacks() throws InterruptedException {
    assertTrue(keyspace.scanPages(new Scan("cart")).iterator().next().isSloppy());
    assertFalse(scans.take().hasSloppy());
    assertEquals(1, keyspace.count(new Scan("cart")).join());
    ScanRequest counted = scans.take();
    assertTrue(counted.hasSloppy() && !counted.getSloppy());
    assertFalse(keyspace.scanPages(new Scan("cart").strict()).iterator().next().isSloppy());
  }

  @Test
  void queriesAreChecked() {
    Query query = new Query("index");
    assertThrows(IllegalArgumentException.class, () -> query.end(Double.POSITIVE_INFINITY));
    assertThrows(IllegalArgumentException.class, () -> query.cursor(ByteString.EMPTY));
    query.start(-1e300).end(new BigDecimal("1e400"));
    assertEquals(0, keyspace.countQuery(query.limit(0)).join());
  }

  @Test
  void cancellingAFutureCancelsItsCall() throws InterruptedException {
    CompletableFuture<Written> put = keyspace.put("a", "1");
    puts.take();
    assertTrue(put.cancel(false));
    cancelled.join();
  }

  @Test
  void aLockThatIsCancelledDuringItsPutIsReleased() throws InterruptedException {
    CompletableFuture<Lock> lock = keyspace.lock(new LockRequest("a", Duration.ofHours(1)));
    PutRequest put = requests.take();
    lock.cancel(false);
    assertEquals(put.getValue(), released.join().getCondition().getValue());
  }

  @Test
  void aCallbackMayWaitForAnotherRequest() throws InterruptedException {
    CompletableFuture<Written> second = keyspace.put("a", "1").thenApply(first -> keyspace.put("a", "2").join());
    answer();
    answer();
    assertEquals(7, second.join().stamp());
  }

  @Test
  void closingFailsCallsAndSaysWhichMayHaveBeenApplied() throws InterruptedException {
    CompletableFuture<Written> sent = keyspace.put("a", "1");
    puts.take();
    client.close();
    assertEquals(Status.Code.CANCELLED, errorOf(sent).code());
    assertTrue(errorOf(sent).mayHaveApplied());
    assertFalse(errorOf(keyspace.put("a", "2")).mayHaveApplied());
  }

  @Test
  void closingInTheMiddleOfACallGivesTheSameError() {
    Operation operation = new Operation(client.nodes, "default", Client.TIMEOUT_MS);
    CompletableFuture<Void> begun = new CompletableFuture<>();
    CompletableFuture<Written> answer = new CompletableFuture<>();
    CompletableFuture<Written> sent = Retry.request(operation, 0, Retry.Kind.REPEATABLE_WRITE, attempt -> {
      begun.complete(null);
      return answer;
    });
    begun.join();
    client.close();
    answer.completeExceptionally(new RejectedExecutionException("event executor terminated"));
    assertEquals(Status.Code.CANCELLED, errorOf(sent).code());
    assertTrue(errorOf(sent).mayHaveApplied());
  }

  @Test
  void anotherThreadCanEndAWatch() {
    try (Results<Page> pages = keyspace.watch(Watch.all()).join()) {
      pages.iterator().next();
      CompletableFuture.runAsync(pages::close);
      assertFalse(pages.iterator().hasNext());
      cancelled.join();
    }
  }

  @Test
  void aLoopEndsAlthoughClosingHasFailedItsCall() {
    assertFalse(new Results<Page>(new Operation(null, "default", 1)) {
      @Override
      boolean fetch() {
        close();
        throw QuoralException.of("a:1", Status.CANCELLED.asRuntimeException(), false, false);
      }
    }.iterator().hasNext());
  }

  @Test
  void aGeneratedCallStaysOnItsThreadAndRemembersALostAnswer() throws IOException {
    Thread caller = Thread.currentThread();
    AtomicInteger attempts = new AtomicInteger();
    var refusal = com.google.rpc.Status.newBuilder()
        .setCode(Status.Code.NOT_FOUND.value())
        .addDetails(Any.pack(Failure.newBuilder().setApplied(Applied.NO).build()));
    try (Cluster cluster = new Cluster(List.of("localhost:" + node.getPort()))) {
      StatusRuntimeException error = assertThrows(StatusRuntimeException.class, () -> cluster.call(kv -> {
        assertSame(caller, Thread.currentThread());
        throw attempts.incrementAndGet() == 1
            ? Status.UNAVAILABLE.asRuntimeException()
            : StatusProto.toStatusRuntimeException(refusal.build());
      }));
      assertEquals(Status.Code.NOT_FOUND, error.getStatus().getCode());
      assertEquals(Applied.MAYBE, Cluster.detail(error).getApplied());
    }
  }
}
