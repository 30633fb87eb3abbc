package quoral;

import com.google.protobuf.ByteString;
import java.util.List;
import java.util.Objects;
import java.util.function.Function;
import quoral.v1.IndexesGrpc;
import quoral.v1.QueryRequest;
import quoral.v1.QueryResponse;

/** Chooses rows by the field of an index, in the order of their terms. A term must meet all conditions. */
public final class Query {
  private final QueryRequest.Builder request = QueryRequest.newBuilder().setLimit(Long.MAX_VALUE);

  /** Takes the name of the index. */
  public Query(String index) {
    request.setIndex(Check.text("index", index));
  }

  /** Sets the partition key. Only an index per key takes one, and needs it. */
  public Query key(String text) {
    return key(Check.utf8("key", text));
  }

  /** Sets a partition key of any bytes. */
  public Query key(ByteString bytes) {
    request.setKey(bytes);
    return this;
  }

  /** Takes only this term. */
  public Query eq(String term) {
    request.setEq(Check.text("eq", term));
    return this;
  }

  /** The same for a number, which must be finite. */
  public Query eq(Number term) {
    return eq(decimal("eq", term));
  }

  /** Sets the least term, which is included. */
  public Query start(String term) {
    request.setStart(Check.text("start", term));
    return this;
  }

  /** The same for a number, which must be finite. */
  public Query start(Number term) {
    return start(decimal("start", term));
  }

  /** Takes only terms that are less than this. */
  public Query end(String term) {
    request.setEnd(Check.text("end", term));
    return this;
  }

  /** The same for a number, which must be finite. */
  public Query end(Number term) {
    return end(decimal("end", term));
  }

  /** Takes only text that begins with this. */
  public Query prefix(String text) {
    request.setPrefix(Check.text("prefix", text));
    return this;
  }

  /** Takes at most this many rows. */
  public Query limit(long rows) {
    Check.that(rows >= 0, "limit is " + rows + ", must not be negative");
    request.setLimit(rows);
    return this;
  }

  /** Goes from the last term to the first. */
  public Query reverse() {
    request.setReverse(true);
    return this;
  }

  /** Goes on after the page that had this cursor. The key, the conditions and the direction must be the same. */
  public Query cursor(ByteString cursor) {
    // The empty cursor of a last page would begin the query again.
    Check.that(!Objects.requireNonNull(cursor, "cursor").isEmpty(), "cursor is empty, must be that of a page before the last");
    request.setCursor(cursor);
    return this;
  }

  /** Sets how many replicas must answer, in place of the keyspace's r. */
  public Query r(int replicas) {
    request.setR(Check.replicas("r", replicas));
    return this;
  }

  /** Sets r by name. */
  public Query r(Level level) {
    request.setRLevel(level.message());
    return this;
  }

  /** A {@code long} or a {@code BigDecimal} keeps all its digits. */
  private static String decimal(String name, Number number) {
    String text = Objects.requireNonNull(number, name).toString();
    Check.that(text.matches("-?\\d+(\\.\\d+)?(E[-+]?\\d+)?"), name + " is " + text + ", must be a finite number");
    return text;
  }

  /** The function makes the elements of a page. */
  static final class Reader<T> extends Paged<T> {
    private final QueryRequest.Builder request;
    private final Function<QueryPage, List<T>> elements;

    Reader(Operation op, Query query, Function<QueryPage, List<T>> elements) {
      super(op, query.request.getKey(), query.request.getLimit());
      request = query.request.clone().setKeyspace(op.keyspace);
      this.elements = elements;
    }

    @Override
    Progress readPage(long limit) {
      request.setLimit(limit);
      QueryResponse page = read(at -> at.call(IndexesGrpc.getQueryMethod(), request.setTimeoutMs(at.timeoutMs()).build()));
      request.setCursor(page.getCursor());
      fetched.addAll(elements.apply(new QueryPage(page)));
      return new Progress(page.getRowsCount(), page.getCursor());
    }
  }
}
