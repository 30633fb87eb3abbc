package quoral;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.Any;
import com.google.rpc.RetryInfo;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.protobuf.StatusProto;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.ResourceBundle;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import quoral.v1.AddRequest;
import quoral.v1.Applied;
import quoral.v1.ClockReading;
import quoral.v1.ConditionalResponse;
import quoral.v1.Failure;
import quoral.v1.KvGrpc;

/** Hedges, discovery and events, in orders that the conformance suite can't force. Its logger always throws. */
@Timeout(value = 120, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class FailoverTest {
  private static final Duration LONG = Duration.ofHours(1);

  private final BlockingQueue<FakeNode.Asked> adds = new LinkedBlockingQueue<>();
  private final BlockingQueue<String> events = new LinkedBlockingQueue<>();
  private FakeNode one;
  private FakeNode two;
  private Nodes nodes;
  private Keyspace keyspace;

  @BeforeEach
  void start() throws IOException {
    one = new FakeNode("own", adds);
    two = new FakeNode("own", adds);
    one.members.addAll(List.of(one.address(), two.address(), "not an address"));
    two.members.addAll(one.members);
    nodes = Nodes.of(List.of(one.address()), new Credentials(false, null, null, null), true, new Throwing());
    keyspace = new Keyspace(nodes, "default", LONG.toMillis());
  }

  @AfterEach
  void stop() {
    nodes.close();
    one.close();
    two.close();
  }

  private void awaitBoth() {
    nodes.directory.tryAll().join();
    while (nodes.directory.all().stream().filter(Node::isUp).count() < 2) {
      nodes.threads.sleep(Duration.ofMillis(10).toNanos()).join();
    }
  }

  private void awaitEvent(String text) throws InterruptedException {
    String event = events.take();
    while (!event.contains(text)) {
      event = events.take();
    }
  }

  @Test
  void aSilentNodeGetsAHedgeAndItsLateAnswerStillWins() throws InterruptedException {
    awaitBoth();
    CompletableFuture<Long> sum = keyspace.add(new Add("a", 1));
    FakeNode.Asked first = adds.take();
    first.node().hang();
    FakeNode.Asked hedge = adds.take();
    assertNotSame(first.node(), hedge.node());
    assertTrue(first.request().getFirstAttempt());
    assertFalse(hedge.request().getFirstAttempt());
    assertEquals(first.request().getRequestId(), hedge.request().getRequestId());
    assertTrue(first.request().getTimeoutMs() > LONG.toMillis() * 3 / 4);
    first.answer(true, 7);
    assertEquals(7, sum.join());
    first.node().wake();
    awaitEvent(first.node().address() + " is back");
  }

  @Test
  void aFarNodeIsAskedOnlyWhileTheNearOneHangs() throws InterruptedException {
    two.distanceMs.set(300);
    awaitBoth();
    while (nodes.directory.all().stream().anyMatch(node -> !node.isUp() || node.roundTrips.distanceNanos() == RoundTrips.UNKNOWN)) {
      nodes.threads.sleep(Duration.ofMillis(10).toNanos()).join();
    }
    assertTrue(IntStream.range(0, 64).allMatch(hash -> nodes.pickUp(hash, List.of()).address.equals(one.address())));
    CompletableFuture<Long> sum = keyspace.add(new Add("a", 1));
    adds.take().node().hang();
    FakeNode.Asked hedge = adds.take();
    assertSame(two, hedge.node());
    hedge.answer(true, 7);
    assertEquals(7, sum.join());
  }

  @Test
  void aTransactionIsSentAgainAfterAHeldKeyWithTheSameId() {
    assertEquals(List.of(), keyspace.transact(new Transaction().with(new Add("a", 1))).join());
  }

  @RepeatedTest(20)
  void givenNamesBehindOneProxyStayApart() throws IOException {
    String port = one.address().substring(one.address().lastIndexOf(':'));
    List<String> names = List.of("localhost" + port, "LOCALHOST" + port);
    Nodes proxied = Nodes.of(names, new Credentials(false, null, null, null), false, new Throwing());
    try {
      // Look up the second name before the first. The lookup of the first name then replaces the connection of the second.
      proxied.directory.given.get(1).lookUp(0, proxied).join();
      proxied.directory.tryAll().join();
      assertEquals(2, proxied.directory.all().stream().filter(Node::isUp).count());
    } finally {
      proxied.close();
    }
  }

  @Test
  void aLateRefusalDoesNotCountBesideAHedge() throws InterruptedException {
    awaitBoth();
    CompletableFuture<Long> sum = keyspace.add(new Add("a", 1));
    FakeNode.Asked first = adds.take();
    first.node().hang();
    FakeNode.Asked hedge = adds.take();
    first.answer(false, 0);
    first.node().wake();
    awaitEvent(first.node().address() + " is back");
    hedge.answer(true, 7);
    assertEquals(7, sum.join());
  }

  @Test
  void aGeneratedCallLeavesASilentNode() throws IOException, InterruptedException {
    try (Cluster cluster = new Cluster(List.of(one.address(), two.address()), false)) {
      var sum = CompletableFuture.supplyAsync(() -> cluster.call(LONG, kv -> kv.add(AddRequest.getDefaultInstance())), nodes.threads);
      adds.take().node().hang();
      adds.take().answer(true, 7);
      assertEquals(7, sum.join().getNumber());
    }
  }

  @Test
  void aGeneratedCallThatNobodyAnswersIsLateAndNotCancelled() throws IOException {
    try (Cluster cluster = new Cluster(List.of(one.address(), two.address()), false)) {
      cluster.call(LONG, kv -> kv);
      var error = assertThrows(StatusRuntimeException.class,
          () -> cluster.call(Duration.ofSeconds(2), kv -> kv.add(AddRequest.getDefaultInstance())));
      assertEquals(Status.Code.DEADLINE_EXCEEDED, error.getStatus().getCode());
    }
  }

  /** The first repetition proves nothing, because loading classes takes longer than the 90 ms below. */
  @RepeatedTest(3)
  void noRetryBeginsJustBeforeTheDeadline() {
    awaitBoth();
    Operation write = new Operation(nodes, "default", LONG.toMillis());
    CompletableFuture<Void> result = Retry.request(write, 0, Retry.Kind.REPEATABLE_WRITE, at -> {
      // The node asks for a retry 90 ms before the deadline. If the client waits for that, the test times out.
      Duration pause = Duration.ofNanos(Operation.left(write.deadline)).minusMillis(90);
      var delay = com.google.protobuf.Duration.newBuilder().setSeconds(pause.getSeconds()).setNanos(pause.getNano());
      var busy = com.google.rpc.Status.newBuilder()
          .setCode(Status.Code.RESOURCE_EXHAUSTED.value())
          .addDetails(Any.pack(Failure.newBuilder().setApplied(Applied.NO).build()))
          .addDetails(Any.pack(RetryInfo.newBuilder().setRetryDelay(delay).build()));
      return CompletableFuture.failedFuture(StatusProto.toStatusRuntimeException(busy.build()));
    });
    var error = (QuoralException) assertThrows(CompletionException.class, result::join).getCause();
    assertEquals(Status.Code.RESOURCE_EXHAUSTED, error.code());
    assertFalse(error.mayHaveApplied());
  }

  @Test
  void generatedCallsTakeTheTargetsOfGrpc() throws IOException {
    try (Cluster cluster = new Cluster(List.of("dns:///" + one.address()), false)) {
      assertNotNull(cluster.call(LONG, kv -> kv));
    }
    assertEquals("db:443", Cluster.hostAndPort("db", true));
    assertEquals("[::1]:80", Cluster.hostAndPort("dns:/[::1]", false));
    assertEquals("dns:7400", Cluster.hostAndPort("dns:7400", true));
  }

  @Test
  void aCallLeavesARetiredNodeThatHangs() throws InterruptedException {
    awaitBoth();
    CompletableFuture<Long> sum = Retry.request(new Operation(nodes, "default", LONG.toMillis()), 0, Retry.Kind.READ, at -> {
      var answer = at.call(KvGrpc.getAddMethod(), AddRequest.getDefaultInstance());
      if (nodes.directory.all().stream().noneMatch(Node::isRetired)) {
        at.node().retire();
      }
      return answer.thenApply(ConditionalResponse::getNumber);
    });
    FakeNode.Asked first = adds.take();
    FakeNode.Asked hedge = adds.take();
    assertNotSame(first.node(), hedge.node());
    hedge.answer(true, 7);
    assertEquals(7, sum.join());
  }

  @Test
  void aWriteThatHasFoundNoNodeDoesNotSayWhenItWasFirstSent() {
    awaitBoth();
    for (Node node : nodes.directory.all()) {
      node.heard(ClockReading.newBuilder().setProcess(1).build(), node);
    }
    // A probe that is still on its way would bring its node back.
    while (nodes.directory.all().stream().anyMatch(node -> node.probedAt().isPresent())) {
      nodes.threads.sleep(Duration.ofMillis(10).toNanos()).join();
    }
    one.refusals.release(4);
    two.refusals.release(Integer.MAX_VALUE);
    nodes.directory.all().forEach(node -> node.failed(new QuoralException(Status.Code.UNAVAILABLE, "down", false, null)));
    Operation write = new Operation(nodes, "default", LONG.toMillis());
    Attempt first = Retry.request(write, 0, Retry.Kind.REPEATABLE_WRITE, CompletableFuture::completedFuture).join();
    assertTrue(first.isFirst());
    assertTrue(first.firstSent().isEmpty());
  }

  @Test
  void aMemberOfAnotherClusterIsNotUsedAndAFormerMemberIsDropped() throws IOException, InterruptedException {
    try (FakeNode stranger = new FakeNode("other", adds)) {
      one.members.add(stranger.address());
      two.members.add(stranger.address());
      awaitBoth();
      awaitEvent(stranger.address() + " is down");
      one.members.removeAll(List.of(stranger.address(), two.address()));
      two.close();
      while (nodes.directory.all().size() > 1) {
        CompletableFuture<Long> sum = keyspace.add(new Add("key" + System.nanoTime(), 1));
        FakeNode.Asked asked = adds.take();
        assertSame(one, asked.node());
        asked.answer(true, 1);
        sum.join();
      }
    }
  }

  @Test
  void hedgesHaveABudget() {
    assertEquals(100, IntStream.range(0, 1_000).filter(hedge -> nodes.spendHedge()).count());
    IntStream.range(0, 30).forEach(request -> nodes.countRequest());
    assertEquals(3, IntStream.range(0, 1_000).filter(hedge -> nodes.spendHedge()).count());
  }

  @Test
  void theJarHasTheLicences() {
    assertNotNull(Client.class.getResource("/META-INF/LICENSE-MIT"));
    assertNotNull(Client.class.getResource("/META-INF/LICENSE-APACHE"));
  }

  private final class Throwing implements System.Logger {
    @Override
    public String getName() {
      return "throwing";
    }

    @Override
    public boolean isLoggable(Level level) {
      return true;
    }

    @Override
    public void log(Level level, ResourceBundle bundle, String message, Throwable thrown) {
      events.add(message);
      throw new IllegalStateException("a broken logger", thrown);
    }

    @Override
    public void log(Level level, ResourceBundle bundle, String format, Object... parameters) {
      log(level, bundle, format, (Throwable) null);
    }
  }
}
