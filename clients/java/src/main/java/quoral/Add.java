package quoral;

import com.google.protobuf.ByteString;
import java.time.Duration;
import quoral.v1.AddRequest;
import quoral.v1.BatchItem;
import quoral.v1.TransactAction;
import quoral.v1.TransactAdd;

/** Adds to the decimal number of a {@code cas} key, and returns the sum. An absent key counts as 0. */
public final class Add extends Request<Long, Add> {
  private final AddRequest.Builder request = AddRequest.newBuilder();

  /** Takes the partition key and the amount, which may be negative. */
  public Add(String key, long amount) {
    this(Check.utf8("key", key), amount);
  }

  /** Takes a partition key of any bytes. */
  public Add(ByteString key, long amount) {
    super(key);
    request.setAmount(amount);
  }

  /** Fails with a {@link ConditionFailedException} if the sum would be less. */
  public Add min(long least) {
    request.setMin(least);
    return this;
  }

  /** Fails with a {@link ConditionFailedException} if the sum would be greater. */
  public Add max(long most) {
    request.setMax(most);
    return this;
  }

  /** Sets the time to live if the key is absent. A number that is there keeps its time of expiry. */
  public Add ttl(Duration ttl) {
    request.setTtlMs(Check.millis("ttl", ttl));
    return this;
  }

  @Override
  TransactAction.Builder action() {
    TransactAdd.Builder add = TransactAdd.newBuilder().setAmount(request.getAmount()).setTtlMs(request.getTtlMs());
    if (request.hasMin()) {
      add.setMin(request.getMin());
    }
    if (request.hasMax()) {
      add.setMax(request.getMax());
    }
    return TransactAction.newBuilder().setAdd(add);
  }

  @Override
  Item<Long> item() {
    AddRequest.Builder add = request.clone().setKey(key).setSort(sort).setRequestId(Item.newId());
    return new Item<>(this, BatchItem.newBuilder().setAdd(add), answer -> answer.getConditional().getNumber());
  }
}
