package quoral;

import com.google.protobuf.ByteString;
import java.util.Objects;
import quoral.v1.BatchItem;
import quoral.v1.DeleteIfRequest;
import quoral.v1.DeleteRequest;
import quoral.v1.Precondition;
import quoral.v1.TransactAction;
import quoral.v1.TransactDelete;

/** Deletes a row. Without a context, a {@code siblings} key is read first, and the values found are deleted. */
public final class Delete extends Conditional<Delete> {
  private final DeleteRequest.Builder request = DeleteRequest.newBuilder();
  private boolean hasContext;

  /** Takes the partition key. */
  public Delete(String key) {
    this(Check.utf8("key", key));
  }

  /** Takes a partition key of any bytes. */
  public Delete(ByteString key) {
    super(key);
  }

  /** Writes the tombstone only if the key has no value. */
  public Delete ifAbsent() {
    return require(Precondition.newBuilder().setAbsent(true));
  }

  /** Deletes the values of the answer that had this context. */
  public Delete context(ByteString context) {
    request.setContext(Objects.requireNonNull(context, "context"));
    hasContext = true;
    return this;
  }

  /** Sets how many replicas must acknowledge the delete, in place of the keyspace's w. */
  public Delete w(int replicas) {
    request.setW(Check.replicas("w", replicas));
    return this;
  }

  /** Sets w by name. */
  public Delete w(Level level) {
    request.setWLevel(level.message());
    return this;
  }

  @Override
  TransactAction.Builder action() {
    Check.that(!request.hasW() && !request.hasWLevel() && !hasContext, "a transaction takes neither w nor context");
    return actionWithCondition().setDelete(TransactDelete.getDefaultInstance());
  }

  @Override
  Item<Written> item() {
    DeleteRequest.Builder delete = request.clone().setKey(key).setSort(sort).setRequestId(Item.newId());
    BatchItem.Builder item = BatchItem.newBuilder();
    if (condition == null) {
      item.setDelete(delete);
    } else {
      item.setDeleteIf(DeleteIfRequest.newBuilder().setDelete(delete).setCondition(condition));
    }
    return new Item<>(key, sort, item.build(), condition == null && !hasContext, Written::new);
  }
}
