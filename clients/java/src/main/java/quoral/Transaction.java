package quoral;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Predicate;
import java.util.stream.IntStream;
import quoral.v1.KvGrpc;
import quoral.v1.TransactRequest;
import quoral.v1.TransactResponse;
import quoral.v1.TransactResult;

/**
 * Actions on 1 to 100 different rows of {@code cas} keyspaces, which take effect together or not at all. Each call of
 * {@link Keyspace#transact} sends them as a new transaction.
 */
public final class Transaction {
  static final int KEYS_MAX = 100;

  private final TransactRequest.Builder request = TransactRequest.newBuilder();

  /** Adds a copy of a {@link Put}, {@link Delete}, {@link Add} or {@link ConditionCheck}. */
  public Transaction with(Request<?, ?> action) {
    return with("", action);
  }

  /** Adds an action in another keyspace than that of the call. */
  public Transaction with(String keyspace, Request<?, ?> action) {
    Check.that(request.getActionsCount() < KEYS_MAX, "a transaction takes at most " + KEYS_MAX + " actions");
    request.addActions(action.action().setKeyspace(Check.text("keyspace", keyspace)).setKey(action.key).setSort(action.sort));
    return this;
  }

  /** The cluster remembers the answer to a request id, also a refusal, so the answer of any attempt counts. */
  CompletableFuture<List<ActionResult>> send(Operation op) {
    Check.that(request.getActionsCount() > 0, "a transaction needs at least 1 action");
    TransactRequest message = request.clone().setKeyspace(op.keyspace).setRequestId(Item.newId()).build();
    return Retry.request(op, message.getActions(0).getKey().hashCode(), Retry.Kind.REPEATABLE_WRITE,
        at -> at.call(KvGrpc.getTransactMethod(), message.toBuilder().setTimeoutMs(at.timeoutMs()).build()))
        .thenApply(Transaction::results);
  }

  private static List<ActionResult> results(TransactResponse answer) {
    if (!answer.getApplied()) {
      throw new TransactionRefusedException(positions(answer, TransactResult::getFailed), positions(answer, TransactResult::getUnjudged));
    }
    return answer.getResultsList().stream().map(ActionResult::new).toList();
  }

  private static List<Integer> positions(TransactResponse answer, Predicate<TransactResult> isWanted) {
    return IntStream.range(0, answer.getResultsCount()).filter(index -> isWanted.test(answer.getResults(index))).boxed().toList();
  }
}
