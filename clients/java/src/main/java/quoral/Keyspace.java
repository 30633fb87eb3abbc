package quoral;

import io.grpc.MethodDescriptor;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import quoral.v1.CreateIndexRequest;
import quoral.v1.DropIndexRequest;
import quoral.v1.IndexInfo;
import quoral.v1.IndexesGrpc;
import quoral.v1.KvGrpc;
import quoral.v1.ListIndexesRequest;
import quoral.v1.ListIndexesResponse;

/**
 * The calls on one keyspace. Threads can share it.
 *
 * <p>No call blocks. A bad argument is thrown at once, and a future fails with a {@link QuoralException}. Callbacks never
 * run on a thread of the network, and may block. Cancelling the future that a call has returned cancels its request, but
 * a write may still be applied.
 */
public final class Keyspace {
  private final Nodes nodes;
  private final String name;
  private final long timeoutMs;

  Keyspace(Nodes nodes, String name, long timeoutMs) {
    this.nodes = nodes;
    this.name = name;
    this.timeoutMs = timeoutMs;
  }

  /** Returns a handle whose requests have this timeout, be it longer or shorter. In a scan or a query it counts for each page. */
  public Keyspace withTimeout(Duration timeout) {
    return new Keyspace(nodes, name, Check.millis("timeout", timeout));
  }

  /** Reads the row without a sort key. */
  public CompletableFuture<Row> get(String key) {
    return get(new Get(key));
  }

  /** Reads a row. */
  public CompletableFuture<Row> get(Get get) {
    return send(get);
  }

  /** Writes the row without a sort key. */
  public CompletableFuture<Written> put(String key, String value) {
    return put(new Put(key, value));
  }

  /** Writes a row. */
  public CompletableFuture<Written> put(Put put) {
    return send(put);
  }

  /** Deletes the row without a sort key. */
  public CompletableFuture<Written> delete(String key) {
    return delete(new Delete(key));
  }

  /** Deletes a row. */
  public CompletableFuture<Written> delete(Delete delete) {
    return send(delete);
  }

  /** Replaces the values of a row with the result of a function. If the function throws, the future fails with that. */
  public CompletableFuture<Written> update(Update update) {
    return run(update::run);
  }

  /** Adds to a number, and returns the sum. */
  public CompletableFuture<Long> add(Add add) {
    return send(add);
  }

  /** Gives a value more time. If the key is absent, it fails with a {@link ConditionFailedException}. */
  public CompletableFuture<Written> touch(Touch touch) {
    return send(touch);
  }

  /** Gives a value more time and returns it, in one step. The result is empty if the key is absent. */
  public CompletableFuture<Optional<Value>> getAndTouch(Touch touch) {
    Item<Written> item = touch.item();
    return run(op -> Retry.request(op, item.key().hashCode(), Retry.Kind.REPEATABLE_WRITE,
        at -> at.call(KvGrpc.getGetAndTouchMethod(), item.message(name, at).getTouch())).thenApply(answer -> {
          if (answer.hasCurrent() && !answer.getApplied()) {
            throw new ConditionFailedException(answer);
          }
          return answer.hasCurrent() ? Optional.of(new Value(answer.getCurrent())) : Optional.empty();
        }));
  }

  /** Sends up to 1 000 requests in one message. This is no transaction: check each outcome. They have the same order. */
  public <R> CompletableFuture<List<Outcome<R>>> batch(List<? extends Request<? extends R, ?>> requests) {
    List<Item<R>> items = requests.stream().map(request -> Item.<R>widen(request.item())).toList();
    return Batch.run(operation(), items);
  }

  /**
   * Changes several rows together or not at all, and returns the results in the order of the actions. It fails with a
   * {@link TransactionRefusedException} if a condition does not hold, and with {@code UNAVAILABLE} if others hold a key for too long.
   */
  public CompletableFuture<List<ActionResult>> transact(Transaction transaction) {
    return run(transaction::send);
  }

  /** Reads several rows at one instant. The values have the same order, and that of an absent key is empty. */
  public CompletableFuture<List<Optional<Value>>> transactGet(TransactGet gets) {
    return run(gets::send);
  }

  /** Reads rows page by page, from the first use of the iterator on. A scan is no snapshot. */
  public Results<Row> scan(Scan scan) {
    return new Scan.Reader<>(operation(), scan, ScanPage::rows);
  }

  /** Like {@link #scan}, but returns pages, which say whether a sloppy quorum has answered. */
  public Results<ScanPage> scanPages(Scan scan) {
    return new Scan.Reader<>(operation(), scan, List::of);
  }

  /** Counts rows by reading them. */
  public CompletableFuture<Long> count(Scan scan) {
    return countRows(scan.strictRows(operation()));
  }

  /**
   * Deletes rows of one partition key, and returns their number. Newer writes survive, except in {@code lww}. It is not
   * atomic: the first failed row ends it, and it can be run again. After a write, its error says "may have been applied".
   */
  public CompletableFuture<Long> deleteAll(Scan scan) {
    return new Sweep(operation()).run(scan, null);
  }

  /**
   * Gives rows of one partition key a time to live, and returns their number. It is not atomic, and can be run again.
   * Except in {@code cas} it puts each value again, so in {@code lww} it overwrites a write or delete after its scan.
   */
  public CompletableFuture<Long> expireAll(Scan scan, Duration ttl) {
    Check.millis("ttl", ttl);
    return new Sweep(operation()).run(scan, ttl);
  }

  /**
   * Declares an index, unless the keyspace has it. Fails with {@code ABORTED} if another index has its name. The nodes
   * build it in the background, and until enough of them have finished, queries fail with {@code UNAVAILABLE}.
   */
  public CompletableFuture<Void> createIndex(NewIndex index) {
    var request = CreateIndexRequest.newBuilder().setKeyspace(name).setIndex(index.definition).build();
    return callIndexes(Retry.Kind.REPEATABLE_WRITE, IndexesGrpc.getCreateIndexMethod(), request, answer -> null);
  }

  /** Lists the indexes of the keyspace. */
  public CompletableFuture<List<IndexInfo>> indexes() {
    return listIndexes(false);
  }

  /** Lists the indexes, and how far each node has built them. This needs the right {@code monitor}. */
  public CompletableFuture<List<IndexInfo>> indexesWithBuilds() {
    return listIndexes(true);
  }

  /** Removes an index, or fails with {@code NOT_FOUND}. The rows stay. */
  public CompletableFuture<Void> dropIndex(String index) {
    var request = DropIndexRequest.newBuilder().setKeyspace(name).setName(Check.text("index", index)).build();
    return callIndexes(Retry.Kind.SINGLE_WRITE, IndexesGrpc.getDropIndexMethod(), request, answer -> null);
  }

  /** Finds rows through an index, and reads them like {@link #scan}. */
  public Results<QueryRow> query(Query query) {
    return new Query.Reader<>(operation(), query, QueryPage::rows);
  }

  /** Like {@link #query}, but gives pages, whose cursors let a later query go on. */
  public Results<QueryPage> queryPages(Query query) {
    return new Query.Reader<>(operation(), query, List::of);
  }

  /** Counts the rows of a query by reading them. */
  public CompletableFuture<Long> countQuery(Query query) {
    return countRows(query(query));
  }

  /** Waits until the lock is free, and takes it. Close the result to release it. */
  public CompletableFuture<Lock> lock(LockRequest request) {
    return new Lock(operation(), request).acquire(operation(), request.waitNanos);
  }

  /** Opens a watch. When a node dies or stands still, another one goes on. Close the result to end it. */
  public CompletableFuture<Results<Page>> watch(Watch watch) {
    return run(op -> new Watcher(op, watch).begin());
  }

  private static CompletableFuture<Long> countRows(Results<?> rows) {
    return rows.op.runBlocking(() -> rows.stream().count());
  }

  private CompletableFuture<List<IndexInfo>> listIndexes(boolean builds) {
    var request = ListIndexesRequest.newBuilder().setKeyspace(name).setBuilds(builds).build();
    return callIndexes(Retry.Kind.READ, IndexesGrpc.getListIndexesMethod(), request, ListIndexesResponse::getIndexesList);
  }

  private <Q, A, R> CompletableFuture<R> callIndexes(
      Retry.Kind kind, MethodDescriptor<Q, A> method, Q request, Function<A, R> result) {
    return run(op -> Retry.request(op, name.hashCode(), kind, at -> at.call(method, request)).thenApply(result));
  }

  private <R> CompletableFuture<R> send(Request<R, ?> request) {
    return run(request.item()::send);
  }

  private <R> CompletableFuture<R> run(Function<Operation, CompletableFuture<R>> steps) {
    Operation op = operation();
    return op.run(steps.apply(op));
  }

  private Operation operation() {
    return new Operation(nodes, name, timeoutMs);
  }
}
