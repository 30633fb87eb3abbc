package quoral;

import com.google.protobuf.ByteString;
import quoral.v1.BatchItem;
import quoral.v1.GetRequest;
import quoral.v1.TransactKey;

/** Reads a row. An absent key is no error: its row has no values. */
public final class Get extends Request<Row, Get> {
  private final GetRequest.Builder request = GetRequest.newBuilder();

  /** Takes the partition key. */
  public Get(String key) {
    this(Check.utf8("key", key));
  }

  /** Takes a partition key of any bytes. */
  public Get(ByteString key) {
    super(key);
  }

  /** Sets how many replicas must answer, in place of the keyspace's r. */
  public Get r(int replicas) {
    request.setR(Check.replicas("r", replicas));
    return this;
  }

  /** Sets r by name. */
  public Get r(Level level) {
    request.setRLevel(level.message());
    return this;
  }

  TransactKey.Builder transactKey() {
    Check.that(!request.hasR() && !request.hasRLevel(), "a transaction does not take r");
    return TransactKey.newBuilder().setKey(key).setSort(sort);
  }

  @Override
  Item<Row> item() {
    GetRequest get = request.clone().setKey(key).setSort(sort).build();
    return new Item<>(this, BatchItem.newBuilder().setGet(get),
        answer -> new Row(key, get.getSort(), answer.getGet().getSiblingsList(), answer.getGet().getContext()));
  }
}
