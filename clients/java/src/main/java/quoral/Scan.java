package quoral;

import com.google.protobuf.ByteString;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import quoral.v1.KvGrpc;
import quoral.v1.ScanRequest;
import quoral.v1.ScanResponse;

/** Chooses rows: those of one partition key in the order of their sort keys, or those of the whole keyspace. */
public final class Scan {
  final ScanRequest.Builder request = ScanRequest.newBuilder().setLimit(Long.MAX_VALUE);

  private Scan() {}

  /** Takes the partition key, which must not be empty. */
  public Scan(String key) {
    this(Check.utf8("key", key));
  }

  /** Takes a partition key of any bytes. */
  public Scan(ByteString key) {
    Check.that(!Objects.requireNonNull(key, "key").isEmpty(), "key is empty, must have at least 1 byte");
    request.setKey(key);
  }

  /** Chooses the whole keyspace. */
  public static Scan all() {
    return new Scan();
  }

  /** Takes only sort keys that begin with this. */
  public Scan prefix(String text) {
    return prefix(Check.utf8("prefix", text));
  }

  /** Sets a prefix of any bytes. */
  public Scan prefix(ByteString bytes) {
    request.setPrefix(bytes);
    return this;
  }

  /** Sets the least sort key, which is included. */
  public Scan start(String text) {
    return start(Check.utf8("start", text));
  }

  /** Sets a start of any bytes. */
  public Scan start(ByteString bytes) {
    request.setStart(bytes);
    return this;
  }

  /** Takes only sort keys that are less than this. */
  public Scan end(String text) {
    return end(Check.utf8("end", text));
  }

  /** Sets an end of any bytes. */
  public Scan end(ByteString bytes) {
    request.setEnd(bytes);
    return this;
  }

  /** Takes at most this many rows. */
  public Scan limit(long rows) {
    Check.that(rows >= 0, "limit is " + rows + ", must not be negative");
    request.setLimit(rows);
    return this;
  }

  /** Goes from the last sort key to the first. This needs a partition key. */
  public Scan reverse() {
    request.setReverse(true);
    return this;
  }

  /** Sets how many replicas must answer, in place of the keyspace's r. */
  public Scan r(int replicas) {
    request.setR(Check.replicas("r", replicas));
    return this;
  }

  /** Sets r by name. */
  public Scan r(Level level) {
    request.setRLevel(level.message());
    return this;
  }

  /** Asks no fallbacks, even in a sloppy keyspace. The scan then fails if too few home replicas answer. */
  public Scan strict() {
    request.setSloppy(false);
    return this;
  }

  /** The rows for a call that returns only their number. It asks no fallbacks, because a number can't say that rows may be missing. */
  Results<Row> strictRows(Operation op) {
    Reader<Row> reader = new Reader<>(op, this, ScanPage::rows);
    reader.request.setSloppy(false);
    return reader;
  }

  /** A page is the first message of a stream. The function makes the elements of a page. */
  static final class Reader<T> extends Paged<T> {
    private final ScanRequest.Builder request;
    private final Function<ScanPage, List<T>> elements;

    Reader(Operation op, Scan scan, Function<ScanPage, List<T>> elements) {
      super(op, scan.request.getKey(), scan.request.getLimit());
      request = scan.request.clone().setKeyspace(op.keyspace);
      this.elements = elements;
    }

    @Override
    Progress readPage(long limit) {
      request.setLimit(limit);
      ScanResponse page = read(this::firstAnswer);
      request.setCursor(page.getCursor());
      fetched.addAll(elements.apply(new ScanPage(page)));
      return new Progress(page.getEntriesCount(), page.getCursor());
    }

    private CompletableFuture<ScanResponse> firstAnswer(Attempt at) {
      var call = at.node().start(KvGrpc.getScanMethod(), request.setTimeoutMs(at.timeoutMs()).build(), at.deadline());
      return at.firstAnswer(call).whenComplete((page, error) -> call.cancel());
    }
  }
}
