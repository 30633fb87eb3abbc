package quoral;

import io.grpc.Deadline;
import io.grpc.StatusRuntimeException;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import quoral.v1.ClockReading;

/**
 * The attempts of one request. This is the only loop that sends a request again.
 *
 * <ol>
 *   <li>Each attempt has all of the remaining time. When the latest one stalls, a hedge goes to another node, and the first
 *       answer wins. No attempt or pause lasts beyond the deadline. Once a node has refused the request, no retry begins
 *       just before the deadline: its timeout would hide the reason.
 *   <li>While an attempt may have been applied, or still can be, no later one is the first, and the final error says so.
 *   <li>Only the very first attempt has {@code first_sent}. Unless the node refuses it, no other one follows for 75 ms.
 *   <li>"Not applied" does not count from an attempt that a later one has overtaken, because that one may still be applied.
 *   <li>The result is never completed under the lock, because its callbacks may block.
 * </ol>
 */
final class Retry<A> {
  /** What a second attempt can do to the data. */
  enum Kind { READ, REPEATABLE_WRITE, SINGLE_WRITE }

  private static final long ALONE_NANOS = TimeUnit.MILLISECONDS.toNanos(75);
  /** After a refusal, a retry needs this much time, or a tenth of the request's time if that is less. */
  private static final long ANSWER_NANOS = TimeUnit.MILLISECONDS.toNanos(100);

  private final Operation operation;
  private final Nodes nodes;
  private final Deadline deadline;
  private final int hash;
  private final Kind kind;
  private final Function<Attempt, CompletableFuture<A>> send;
  private final CompletableFuture<A> result = new CompletableFuture<>();
  private final long began = System.nanoTime();
  /** The attempts in progress, the latest one last. */
  private final List<Attempt> running = new ArrayList<>(2);
  private final List<Node> tried = new ArrayList<>(0);
  private Attempt latest;
  private Attempt winner;
  private long noHedgeBefore;
  private int failures;
  /** Whether an attempt that has ended may have been applied. */
  private boolean isInDoubt;
  private QuoralException reported;

  private Retry(Operation operation, int hash, Kind kind, Function<Attempt, CompletableFuture<A>> send) {
    this.operation = operation;
    this.nodes = operation.nodes;
    this.deadline = operation.deadline;
    this.hash = hash;
    this.kind = kind;
    this.send = send;
  }

  /** The hash chooses the first node. {@code send} fails with gRPC's exception, and the result with a QuoralException. */
  static <A> CompletableFuture<A> request(
      Operation operation, int hash, Kind kind, Function<Attempt, CompletableFuture<A>> send) {
    Retry<A> retry = new Retry<>(operation, hash, kind, send);
    operation.nodes.countRequest();
    operation.track(retry.result).whenComplete((answer, error) -> retry.abandonAllBut(null));
    retry.next(false);
    return retry.result;
  }

  /** A random pause in nanoseconds. Its bound doubles with each round, from {@code firstMs} to {@code lastMs}. */
  static long pause(long firstMs, long lastMs, int round) {
    long bound = Math.min(lastMs, firstMs << Math.min(round, 16));
    return ThreadLocalRandom.current().nextLong(TimeUnit.MILLISECONDS.toNanos(bound));
  }

  static long pauseAfter(QuoralException error, int earlierFailures) {
    long alone = earlierFailures == 0 && error.mayHaveApplied() ? ALONE_NANOS : 0;
    return Math.max(pause(50, 1_000, earlierFailures), Math.max(alone, error.retryDelayNanos()));
  }

  /** Goes on while no attempt is in progress. */
  private void next(boolean hasWaited) {
    Runnable then;
    synchronized (this) {
      then = choose(hasWaited);
    }
    then.run();
  }

  /** This and the other methods that return a Runnable run under the lock. The Runnable must run after it is released. */
  private Runnable choose(boolean hasWaited) {
    if (result.isDone()) {
      return () -> {};
    }
    if (nodes.isClosed.get()) {
      return fail(QuoralException.closed(isInDoubt));
    }
    boolean isTooLate = isTooLateAfter(0);
    if (isTooLate && !hasWaited) {
      return fail(reported == null ? QuoralException.late() : reported);
    }
    Node node = isTooLate ? null : nodes.pick(hash, tried);
    if (node != null) {
      return start(node);
    }
    if (!hasWaited) {
      return () -> nodes.anyUp(deadline).whenComplete((up, error) -> {
        if (error == null) {
          next(true);
        } else {
          result.completeExceptionally(error);
        }
      });
    }
    return pauseOrFail(nodes.problem(), nodes.directory.isUntrusted(), null);
  }

  private Runnable start(Node node) {
    long now = System.nanoTime();
    // Only the pause after the first failure lasts 75 ms, and finding no node counts as a failure.
    boolean isAlone = latest == null && failures == 0;
    Optional<ClockReading> firstSent = isAlone && kind != Kind.READ ? node.clockAt(began) : Optional.empty();
    long ageMs = TimeUnit.NANOSECONDS.toMillis(now - began);
    Attempt attempt = new Attempt(this, operation, node, deadline, !mayHaveApplied(), ageMs, firstSent);
    latest = attempt;
    running.add(attempt);
    noHedgeBefore = now + ALONE_NANOS;
    // A function that throws must end the attempt like one whose future fails.
    CompletableFuture<A> answer = CompletableFuture.completedFuture(attempt).thenCompose(send);
    return () -> answer.whenComplete((value, error) -> ended(attempt, value, error));
  }

  /** Sends a hedge, if the attempt is the latest one in progress and another node is up. */
  void stalled(Attempt attempt, boolean isSure) {
    Runnable then;
    synchronized (this) {
      boolean isOpen = !result.isDone() && winner == null && kind != Kind.SINGLE_WRITE && !deadline.isExpired();
      if (!isOpen || running.isEmpty() || !attempt.equals(running.get(running.size() - 1)) || System.nanoTime() < noHedgeBefore) {
        return;
      }
      Node node = nodes.pickUp(hash, running.stream().map(Attempt::node).toList());
      if (node == null || !isSure && !nodes.spendHedge()) {
        return;
      }
      nodes.events.retry(attempt.node().address, "no answer yet, so it also goes to " + node.address);
      then = start(node);
    }
    then.run();
  }

  /** Decides whether an answer counts. If it does, all other attempts are cancelled. */
  synchronized boolean claim(Attempt attempt, boolean saysNotApplied) {
    if (!running.contains(attempt) || saysNotApplied && kind != Kind.READ && !attempt.equals(latest)) {
      return false;
    }
    winner = attempt;
    abandonAllBut(attempt);
    return true;
  }

  private synchronized void abandonAllBut(Attempt kept) {
    for (int index = running.size() - 1; index >= 0; index--) {
      if (!running.get(index).equals(kept)) {
        isInDoubt |= kind != Kind.READ;
        nodes.threads.execute(running.remove(index)::abandon);
      }
    }
  }

  private boolean mayHaveApplied() {
    return isInDoubt || kind != Kind.READ && !running.isEmpty();
  }

  private void ended(Attempt attempt, A value, Throwable error) {
    attempt.end();
    Runnable then;
    synchronized (this) {
      if (!running.remove(attempt)) {
        return;
      }
      if (error == null) {
        then = () -> result.complete(value);
      } else if (Operation.unwrap(error) instanceof StatusRuntimeException status) {
        // The caller has cancelled nothing, so CANCELLED must not become its error.
        then = failed(attempt, attempt.wasAbandoned() ? Node.SILENT.asRuntimeException() : status);
      } else if (nodes.isClosed.get()) {
        // gRPC throws other exceptions if its threads end in the middle of a call.
        then = fail(QuoralException.closed(kind != Kind.READ));
      } else {
        then = () -> result.completeExceptionally(error);
      }
    }
    then.run();
  }

  private Runnable failed(Attempt attempt, StatusRuntimeException status) {
    Node node = attempt.node();
    QuoralException error = QuoralException.of(node.address, status, kind != Kind.READ, isInDoubt);
    isInDoubt = error.mayHaveApplied();
    winner = null;
    if (nodes.isClosed.get()) {
      return fail(QuoralException.closed(mayHaveApplied()));
    }
    if (error.isTransient()) {
      node.failed(error);
      tried.add(node);
    }
    if (running.isEmpty() || !error.isTransient() && attempt.equals(latest)) {
      return pauseOrFail(error, kind == Kind.SINGLE_WRITE && isInDoubt, node);
    }
    noHedgeBefore = System.nanoTime() + note(error);
    return () -> {};
  }

  /** The node is null if none could be asked. */
  private Runnable pauseOrFail(QuoralException error, boolean isFinal, Node node) {
    if (!error.isTransient()) {
      return fail(error);
    }
    long pause = note(error);
    if (isFinal || isTooLateAfter(pause)) {
      return fail(reported);
    }
    if (node != null) {
      nodes.events.retry(node.address, error.summary());
    }
    return () -> nodes.threads.sleep(pause).thenRun(() -> next(false));
  }

  private boolean isTooLateAfter(long pause) {
    long left = Operation.left(deadline);
    boolean wasRefused = reported != null && reported.isAnswer();
    long forAnswer = wasRefused ? Math.min(ANSWER_NANOS, (left + System.nanoTime() - began) / 10) : 0;
    return pause >= left - forAnswer;
  }

  /** Returns the pause before the next attempt. */
  private long note(QuoralException error) {
    reported = reported == null || error.saysAsMuchAs(reported) ? error : reported;
    failures++;
    return pauseAfter(error, failures - 1);
  }

  private Runnable fail(QuoralException error) {
    QuoralException whole = QuoralException.ofCall(error, mayHaveApplied());
    return () -> result.completeExceptionally(whole);
  }
}
