package quoral;

import com.google.protobuf.MessageLite;
import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.ConnectivityState;
import io.grpc.Context;
import io.grpc.Deadline;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.netty.shaded.io.netty.util.NetUtil;
import java.net.InetSocketAddress;
import java.util.Arrays;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import quoral.v1.ClockReading;
import quoral.v1.ClusterGrpc;
import quoral.v1.IdentifyRequest;
import quoral.v1.IdentifyResponse;

/**
 * One address. It gets requests only after it has answered a probe, which is {@code Identify}, on its present connection.
 * That keeps the client in its cluster, and a failure to connect then surely has applied nothing.
 */
final class Node {
  static final Status SILENT = Status.DEADLINE_EXCEEDED.withDescription("the node has not answered in time");

  private static final long RECENT_NANOS = TimeUnit.MINUTES.toNanos(1);

  /** A SILENT node has answered on its present connection, so it may get requests if no node is UP. */
  private enum State { NEW, UP, SILENT, DOWN }

  /** The node's clock, and the {@code System.nanoTime} at which it came. */
  private record Clock(ClockReading reading, long heardAt) {}

  private record Impatient(CompletableFuture<?> answer, long since, long graceNanos) implements Pulse.Waiter {
    @Override
    public void stalled(boolean isSure) {
      answer.completeExceptionally(SILENT.asRuntimeException());
    }
  }

  /** How messages name the node. */
  final String address;
  final InetSocketAddress socketAddress;
  final Endpoint endpoint;
  final Network.Link link;
  final Pulse pulse;
  final RoundTrips roundTrips = new RoundTrips();
  private final Nodes nodes;
  private final long seed;
  private final AtomicReference<State> state = new AtomicReference<>(State.NEW);
  private final AtomicReference<Clock> clock = new AtomicReference<>();
  private CompletableFuture<Void> probe = CompletableFuture.completedFuture(null);
  private boolean isProbing;
  private long probedAt = System.nanoTime();
  /** When the node was made, or was last up. */
  private long changedAt = System.nanoTime();
  private boolean hasBeenUp;
  private boolean isConnected;
  private boolean isCut;
  private StatusRuntimeException probeError;

  Node(InetSocketAddress socketAddress, String alias, Endpoint endpoint, Nodes nodes) {
    this.socketAddress = socketAddress;
    this.endpoint = endpoint;
    this.nodes = nodes;
    String numeric = NetUtil.toSocketAddressString(socketAddress.getAddress().getHostAddress(), socketAddress.getPort());
    address = endpoint.isLiteral() ? endpoint.name : endpoint.name + " (" + numeric + ")";
    int host = Arrays.hashCode(socketAddress.getAddress().getAddress()) + alias.hashCode();
    seed = (long) host << 16 | socketAddress.getPort();
    link = nodes.network.link(socketAddress, endpoint.name);
    pulse = new Pulse(this, nodes);
  }

  /** A key goes to the node with the highest rank, so clients agree on it even if they know different other nodes. */
  long rank(int hash) {
    // This is the mixing function of SplitMix64.
    long mixed = seed + hash * 0x9E3779B97F4A7C15L;
    mixed = (mixed ^ mixed >>> 30) * 0xBF58476D1CE4E5B9L;
    mixed = (mixed ^ mixed >>> 27) * 0x94D049BB133111EBL;
    return mixed ^ mixed >>> 31;
  }

  /** Begins a call. A deadline of null means none. */
  <Q, A> Call<A> start(MethodDescriptor<Q, A> method, Q request, Deadline deadline) {
    // In a gRPC server, the caller's context would cancel calls that outlive its request, or that others wait for.
    Context callers = Context.ROOT.attach();
    try {
      ClientCall<Q, A> grpc = link.channel.newCall(method, CallOptions.DEFAULT.withDeadline(deadline));
      Call<A> call = new Call<>(grpc, ((MessageLite) request).getSerializedSize(), nodes.threads);
      grpc.start(call, nodes.metadata());
      grpc.sendMessage(request);
      grpc.halfClose();
      return call;
    } finally {
      Context.ROOT.detach(callers);
    }
  }

  /** Reads the next answer of a call, but fails if this node falls silent while another one is up. */
  <A> CompletableFuture<A> unlessSilent(Call<A> call, long graceNanos) {
    CompletableFuture<A> answer = call.next();
    Pulse.Waiter waiter = new Impatient(answer, System.nanoTime(), graceNanos);
    pulse.add(waiter);
    return answer.whenComplete((message, error) -> pulse.remove(waiter));
  }

  /** Notes the clock of an answer, and passes the answer on. */
  <A> A heard(ClockReading reading, A answer) {
    clock.set(reading.getProcess() == 0 ? null : new Clock(reading, System.nanoTime()));
    return answer;
  }

  /** What the node's clock showed at this {@code System.nanoTime}, or a little less. It must have come in the last 10 s. */
  Optional<ClockReading> clockAt(long time) {
    return Optional.ofNullable(clock.get())
        .filter(last -> System.nanoTime() - last.heardAt() < TimeUnit.SECONDS.toNanos(10))
        .map(last -> last.reading().toBuilder()
            .setAtUs(Math.max(0, last.reading().getAtUs() + (time - last.heardAt()) / 1_000)).build());
  }

  boolean isUp() {
    return state.get() == State.UP && isReady();
  }

  boolean isSilent() {
    return state.get() == State.SILENT && isReady();
  }

  /** gRPC knows a little earlier than {@link #disconnected} that the connection has ended. */
  private boolean isReady() {
    return link.channel.getState(false) == ConnectivityState.READY;
  }

  boolean hasFailed() {
    return state.get() == State.DOWN || state.get() == State.SILENT;
  }

  /** Whether the node is expected to come up. An address that has not answered in its first minute may never do so. */
  synchronized boolean isMissed() {
    return !isUp() && (hasBeenUp || System.nanoTime() - changedAt < RECENT_NANOS);
  }

  synchronized boolean hasJustFailed() {
    return hasFailed() && hasBeenUp && System.nanoTime() - changedAt < RECENT_NANOS;
  }

  /** Why the last probe has failed. */
  synchronized Optional<QuoralException> problem() {
    return Optional.ofNullable(probeError).map(error -> QuoralException.of(address, error, false, false));
  }

  /** A call has failed, and another node may help. */
  void failed(QuoralException error) {
    if (error.code() == Status.Code.DEADLINE_EXCEEDED && !error.isAnswer()) {
      // The call may have had too little time for any node.
      probe();
    } else if (error.code() != Status.Code.RESOURCE_EXHAUSTED && error.code() != Status.Code.CANCELLED) {
      become(State.DOWN, error.summary());
    }
  }

  synchronized void silent() {
    if (isUp()) {
      become(State.SILENT, "it does not answer");
    }
  }

  synchronized void cut() {
    isCut = true;
    link.cut();
  }

  /** Lets the calls in progress end, and then closes the connection. */
  void retire() {
    link.channel.shutdown();
  }

  boolean isRetired() {
    return link.channel.isShutdown();
  }

  private synchronized void become(State next, String reason) {
    boolean hadFailed = hasFailed();
    if (state.getAndSet(next) == State.UP) {
      changedAt = System.nanoTime();
    }
    if (isRetired() || hadFailed == hasFailed()) {
      return;
    }
    if (hadFailed) {
      nodes.events.back(address);
    } else {
      nodes.events.down(address, reason);
    }
  }

  /** The {@code System.nanoTime} at which the probe in progress has begun. */
  synchronized OptionalLong probedAt() {
    return isProbing ? OptionalLong.of(probedAt) : OptionalLong.empty();
  }

  /** The future never fails. */
  synchronized CompletableFuture<Void> lastProbe() {
    return probe;
  }

  synchronized void probeEvery(long nanos) {
    if (System.nanoTime() - probedAt > nanos) {
      probe();
    }
  }

  /** Begins a probe, unless one is in progress. It has much time, because it may wait behind a large message. */
  synchronized void probe() {
    if (!isProbing && !isRetired()) {
      isProbing = true;
      isCut = false;
      probedAt = System.nanoTime();
      // The first call loads classes, which must not hold up the timer or a request.
      probe = CompletableFuture.supplyAsync(() -> askForIds(Deadline.after(1, TimeUnit.MINUTES)), nodes.threads)
          .thenCompose(ids -> ids)
          .thenAccept(ids -> nodes.join(ids, endpoint.isGiven))
          .handleAsync((joined, error) -> probed(error), nodes.threads);
      pulse.wake();
    }
  }

  /** Notes the round trip of only the call. On a busy machine, the waits for threads around it would make a near node seem far. */
  private CompletableFuture<IdentifyResponse> askForIds(Deadline deadline) {
    long began = System.nanoTime();
    return start(ClusterGrpc.getIdentifyMethod(), IdentifyRequest.getDefaultInstance(), deadline).next().thenApply(answer -> {
      roundTrips.add(System.nanoTime() - began);
      return answer;
    });
  }

  private Void probed(Throwable error) {
    if (error == null) {
      answered();
      nodes.cameUp();
    } else {
      refused(Operation.unwrap(error));
    }
    return null;
  }

  private synchronized void answered() {
    isProbing = false;
    probeError = null;
    hasBeenUp = true;
    become(State.UP, "");
    if (isConnected) {
      pulse.answeredAfter(System.nanoTime() - probedAt);
      if (roundTrips.isHurried()) {
        probe();
      }
    } else {
      isConnected = true;
      link.channel.notifyWhenStateChanged(ConnectivityState.READY, () -> nodes.threads.execute(this::disconnected));
      // This probe has also waited for the connection. The next one measures the round trip.
      pulse.forgetRoundTrip();
      probe();
    }
  }

  private synchronized void disconnected() {
    isConnected = false;
    become(State.DOWN, "the connection has ended");
  }

  private void refused(Throwable error) {
    // The next probe connects anew. Otherwise gRPC would wait up to two minutes between its attempts.
    link.channel.enterIdle();
    synchronized (this) {
      isProbing = false;
      probeError = error instanceof StatusRuntimeException status ? status : Status.fromThrowable(error).asRuntimeException();
      if (isCut) {
        probeError = SILENT.asRuntimeException();
      }
      become(State.DOWN, problem().orElseThrow().summary());
    }
  }
}
