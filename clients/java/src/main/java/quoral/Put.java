package quoral;

import com.google.protobuf.ByteString;
import java.time.Duration;
import java.util.Objects;
import quoral.v1.BatchItem;
import quoral.v1.Precondition;
import quoral.v1.PutIfRequest;
import quoral.v1.PutRequest;
import quoral.v1.TransactAction;
import quoral.v1.TransactPut;

/** Writes a value. */
public final class Put extends Conditional<Put> {
  private final PutRequest.Builder request = PutRequest.newBuilder();
  private boolean keepsTtl;

  /** Takes the partition key and the value. */
  public Put(String key, String value) {
    this(Check.utf8("key", key), Check.utf8("value", value));
  }

  /** Takes a partition key and a value of any bytes. */
  public Put(ByteString key, ByteString value) {
    super(key);
    request.setValue(Objects.requireNonNull(value, "value"));
  }

  /** Sets the time to live, in place of the keyspace's. It must be at least 1 ms. */
  public Put ttl(Duration ttl) {
    request.setTtlMs(Check.millis("ttl", ttl));
    return this;
  }

  /** Lets the new value expire when the old one would have. This needs a condition. */
  public Put keepTtl() {
    keepsTtl = true;
    return this;
  }

  /** Writes only if the key has no value. */
  public Put ifAbsent() {
    return require(Precondition.newBuilder().setAbsent(true));
  }

  /** Replaces the values of the answer that had this context. Without one, a {@code siblings} key gets a sibling. */
  public Put context(ByteString context) {
    request.setContext(Objects.requireNonNull(context, "context"));
    return this;
  }

  /** Sets how many replicas must acknowledge the write, in place of the keyspace's w. */
  public Put w(int replicas) {
    request.setW(Check.replicas("w", replicas));
    return this;
  }

  /** Sets w by name. */
  public Put w(Level level) {
    request.setWLevel(level.message());
    return this;
  }

  private void checkKeepTtl() {
    Check.that(condition != null || !keepsTtl, "keepTtl needs one of ifAbsent, ifStamp and ifValue");
  }

  @Override
  TransactAction.Builder action() {
    checkKeepTtl();
    Check.that(!request.hasW() && !request.hasWLevel() && request.getContext().isEmpty(), "a transaction takes neither w nor context");
    var put = TransactPut.newBuilder().setValue(request.getValue()).setTtlMs(request.getTtlMs()).setKeepTtl(keepsTtl);
    return actionWithCondition().setPut(put);
  }

  @Override
  Item<Written> item() {
    checkKeepTtl();
    PutRequest.Builder put = request.clone().setKey(key).setSort(sort).setRequestId(Item.newId());
    BatchItem.Builder item = BatchItem.newBuilder();
    if (condition == null) {
      item.setPut(put);
    } else {
      item.setPutIf(PutIfRequest.newBuilder().setPut(put).setCondition(condition).setKeepTtl(keepsTtl));
    }
    return new Item<>(this, item, Written::new);
  }
}
