package quoral;

import com.google.protobuf.ByteString;
import java.util.Objects;
import quoral.v1.Precondition;
import quoral.v1.TransactAction;

/**
 * A write that can have one condition, in a {@code cas} keyspace. If that does not hold, the write fails with a
 * {@link ConditionFailedException}.
 *
 * @param <S> the class of the request
 */
public abstract class Conditional<S> extends Request<Written, S> {
  Precondition condition;

  Conditional(ByteString key) {
    super(key);
  }

  /** Writes only if the key has a value with this stamp. */
  public S ifStamp(long stamp) {
    return require(Precondition.newBuilder().setStamp(stamp));
  }

  /** Writes only if the key has this value. */
  public S ifValue(String text) {
    return ifValue(Check.utf8("ifValue", text));
  }

  /** Writes only if the key has these bytes as its value. */
  public S ifValue(ByteString bytes) {
    return require(Precondition.newBuilder().setValue(Objects.requireNonNull(bytes, "ifValue")));
  }

  TransactAction.Builder actionWithCondition() {
    return condition == null ? TransactAction.newBuilder() : TransactAction.newBuilder().setCondition(condition);
  }

  S require(Precondition.Builder wanted) {
    boolean isAlone = condition == null || condition.getKindCase() == wanted.getKindCase();
    Check.that(isAlone, "a write takes only one of ifAbsent, ifStamp and ifValue");
    condition = wanted.build();
    return self();
  }
}
