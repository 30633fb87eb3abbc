package quoral;

import io.grpc.Deadline;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import quoral.v1.BatchResponse;
import quoral.v1.ClockReading;
import quoral.v1.ConditionalResponse;

/** One attempt of a request, on one node. It tells {@link Retry} when it stalls, and when it has an answer. */
final class Attempt implements Pulse.Waiter {
  /** This much leaves in one burst, even on a slow link. */
  private static final long SMALL_BYTES = 4_096;
  /** The slowest link on which a message of moderate size is not sent twice has 32 KB/s. */
  private static final long NANOS_PER_BYTE = 31_250;
  private static final Status OVERTAKEN = Status.DEADLINE_EXCEEDED.withDescription("the answer came after a later attempt was sent");

  /** The call that carries an attempt. */
  interface Carrier {
    long requestBytes();

    /** Whether the answer has begun to arrive. */
    boolean isAnswering();

    void cancel();
  }

  private final Retry<?> retry;
  private final Operation operation;
  private final Node node;
  private final Deadline deadline;
  private final boolean isFirst;
  private final long ageMs;
  private final Optional<ClockReading> firstSent;
  private final long since = System.nanoTime();
  private final long allowedNanos;
  private final AtomicReference<Carrier> carrier = new AtomicReference<>();
  private boolean isAbandoned;
  private boolean isOver;

  Attempt(Retry<?> retry, Operation operation, Node node, Deadline deadline, boolean isFirst, long ageMs,
      Optional<ClockReading> firstSent) {
    this.retry = retry;
    this.operation = operation;
    this.node = node;
    this.deadline = deadline;
    this.isFirst = isFirst;
    this.ageMs = ageMs;
    this.firstSent = firstSent;
    allowedNanos = Operation.left(deadline);
  }

  Operation operation() {
    return operation;
  }

  Node node() {
    return node;
  }

  Deadline deadline() {
    return deadline;
  }

  /** Whether no earlier attempt can take effect. */
  boolean isFirst() {
    return isFirst;
  }

  /** The time from the start of the request to that of this attempt. */
  long ageMs() {
    return ageMs;
  }

  Optional<ClockReading> firstSent() {
    return firstSent;
  }

  /** The node gets less time than the call, so that it can still say why it has failed. */
  long timeoutMs() {
    return Math.max(1, TimeUnit.NANOSECONDS.toMillis(allowedNanos) * 9 / 10);
  }

  <Q, R> CompletableFuture<R> call(MethodDescriptor<Q, R> method, Q request) {
    return firstAnswer(node.start(method, request, deadline));
  }

  /** The future succeeds for at most one of the attempts in progress, so what follows it needs no lock. */
  <R> CompletableFuture<R> firstAnswer(Call<R> call) {
    carriedBy(call);
    return call.next().thenApply(answer -> {
      node.pulse.answeredAfter(System.nanoTime() - since);
      if (!retry.claim(this, saysNotApplied(answer))) {
        throw OVERTAKEN.asRuntimeException();
      }
      return answer;
    });
  }

  private static boolean saysNotApplied(Object answer) {
    if (answer instanceof BatchResponse batch) {
      return batch.getStatusesList().stream()
          .anyMatch(item -> item.hasError() || item.hasConditional() && saysNotApplied(item.getConditional()));
    }
    return answer instanceof ConditionalResponse conditional && !conditional.getApplied();
  }

  synchronized void carriedBy(Carrier call) {
    carrier.set(call);
    if (isAbandoned) {
      call.cancel();
    } else if (!isOver) {
      node.pulse.add(this);
    }
  }

  synchronized void end() {
    isOver = true;
    node.pulse.remove(this);
  }

  synchronized void abandon() {
    isAbandoned = true;
    end();
    if (carrier.get() != null) {
      carrier.get().cancel();
    }
  }

  synchronized boolean wasAbandoned() {
    return isAbandoned;
  }

  @Override
  public long since() {
    return since;
  }

  /** The size of an answer is not known before it is whole. Some time must be left for another node. */
  @Override
  public long graceNanos() {
    long most = Math.min(Pulse.GRACE_NANOS, allowedNanos / 3);
    long ofRequest = Math.max(0, carrier.get().requestBytes() - SMALL_BYTES) * NANOS_PER_BYTE;
    return carrier.get().isAnswering() ? most : Math.min(most, ofRequest);
  }

  /** A node whose disk or peers hang still answers probes. */
  @Override
  public boolean isOverdue(long now) {
    return now - since > allowedNanos / 2 && graceNanos() == 0;
  }

  @Override
  public void stalled(boolean isSure) {
    retry.stalled(this, isSure);
  }
}
