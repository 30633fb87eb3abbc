package quoral;

import com.google.protobuf.ByteString;
import java.util.List;
import java.util.Optional;
import quoral.v1.ScanEntry;
import quoral.v1.Sibling;

/** What a key holds, from a get, a scan, a query or a watch. */
public final class Row {
  private final ByteString key;
  private final ByteString sort;
  private final List<Sibling> siblings;
  private final ByteString context;

  Row(ByteString key, ByteString sort, List<Sibling> siblings, ByteString context) {
    this.key = key;
    this.sort = sort;
    this.siblings = siblings;
    this.context = context;
  }

  Row(ScanEntry entry) {
    this(entry.getKey(), entry.getSort(), entry.getSiblingsList(), entry.getContext());
  }

  /** Returns the partition key. */
  public ByteString key() {
    return key;
  }

  /** Returns the sort key, which may be empty. */
  public ByteString sort() {
    return sort;
  }

  /** Returns no value if the key is absent, and more than one only in a {@code siblings} keyspace. */
  public List<Value> values() {
    return siblings.stream().map(Value::new).toList();
  }

  /**
   * Returns the only value, or nothing if the key is absent.
   *
   * @throws IllegalStateException if the key has siblings
   */
  public Optional<Value> value() {
    if (siblings.size() > 1) {
      throw new IllegalStateException("the key has " + siblings.size() + " siblings: use values() or update()");
    }
    return siblings.isEmpty() ? Optional.empty() : Optional.of(new Value(siblings.get(0)));
  }

  /** Returns the context with which a write replaces these values. */
  public ByteString context() {
    return context;
  }

  @Override
  public String toString() {
    return key.toStringUtf8() + (sort.isEmpty() ? "" : "/" + sort.toStringUtf8()) + "=" + values();
  }
}
