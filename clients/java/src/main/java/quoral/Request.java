package quoral;

import com.google.protobuf.ByteString;
import quoral.v1.TransactAction;

/**
 * A request that can also be an item of a batch, or an action of a {@link Transaction}.
 *
 * @param <R> its result
 * @param <S> the class of the request
 */
public abstract class Request<R, S> extends Keyed<S> {
  Request(ByteString key) {
    super(key);
  }

  /** Each call makes a new request id. */
  abstract Item<R> item();

  /** Returns the message for a transaction, still without the key. */
  TransactAction.Builder action() {
    throw new IllegalArgumentException("an action must be a Put, a Delete, an Add or a ConditionCheck");
  }
}
