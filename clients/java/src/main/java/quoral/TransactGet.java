package quoral;

import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import quoral.v1.KvGrpc;
import quoral.v1.TransactGetRequest;
import quoral.v1.TransactValue;

/** Reads 1 to 100 different rows of {@code cas} keyspaces at one instant. */
public final class TransactGet {
  private final TransactGetRequest.Builder request = TransactGetRequest.newBuilder();

  /** Adds a row. */
  public TransactGet with(Get get) {
    return with("", get);
  }

  /** Adds a row of another keyspace than that of the call. */
  public TransactGet with(String keyspace, Get get) {
    Check.that(request.getKeysCount() < Transaction.KEYS_MAX, "a transaction takes at most " + Transaction.KEYS_MAX + " keys");
    request.addKeys(get.transactKey().setKeyspace(Check.text("keyspace", keyspace)));
    return this;
  }

  CompletableFuture<List<Optional<Value>>> send(Operation op) {
    Check.that(request.getKeysCount() > 0, "a transaction needs at least 1 key");
    TransactGetRequest message = request.clone().setKeyspace(op.keyspace).build();
    return Retry.request(op, message.getKeys(0).getKey().hashCode(), Retry.Kind.READ,
        at -> at.call(KvGrpc.getTransactGetMethod(), message.toBuilder().setTimeoutMs(at.timeoutMs()).build()))
        .thenApply(answer -> answer.getValuesList().stream().map(TransactGet::valueOf).toList());
  }

  private static Optional<Value> valueOf(TransactValue value) {
    return value.hasCurrent() ? Optional.of(new Value(value.getCurrent())) : Optional.empty();
  }
}
