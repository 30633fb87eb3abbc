package quoral;

import com.google.protobuf.ByteString;
import quoral.v1.Precondition;
import quoral.v1.TransactAction;
import quoral.v1.TransactCheck;

/** Makes a {@link Transaction} depend on a row that it does not change. It needs exactly one condition. */
public final class ConditionCheck extends Conditional<ConditionCheck> {
  /** Takes the partition key. */
  public ConditionCheck(String key) {
    this(Check.utf8("key", key));
  }

  /** Takes a partition key of any bytes. */
  public ConditionCheck(ByteString key) {
    super(key);
  }

  /** Requires that the key has no value. */
  public ConditionCheck ifAbsent() {
    return require(Precondition.newBuilder().setAbsent(true));
  }

  @Override
  TransactAction.Builder action() {
    Check.that(condition != null, "a check needs a condition: ifAbsent, ifStamp or ifValue");
    return actionWithCondition().setCheck(TransactCheck.getDefaultInstance());
  }

  @Override
  Item<Written> item() {
    throw new IllegalArgumentException("only a transaction takes a ConditionCheck");
  }
}
