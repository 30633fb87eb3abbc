package quoral;

import io.grpc.Status;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Iterator;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/** Deletes the rows of a partition key, or gives them a time to live, page by page. */
final class Sweep {
  /** An overloaded node lowers its limit of requests, and all writes of a batch go to the same few replicas. */
  private static final int BATCH_ITEMS = 100;
  private static final int BATCH_BYTES = 4 << 20;

  private final Operation op;
  private long applied;
  private boolean mayHaveWritten;

  Sweep(Operation op) {
    this.op = op;
  }

  /** Returns the number of rows. A ttl of null deletes them. */
  CompletableFuture<Long> run(Scan scan, Duration ttl) {
    Check.that(!scan.request.getKey().isEmpty(), "the scan is of the whole keyspace, must have a partition key");
    Results<Row> rows = scan.strictRows(op);
    return op.runBlocking(() -> {
      try {
        long count = 0;
        while (rows.fetch()) {
          count += write(List.copyOf(rows.fetched), ttl);
          rows.fetched.clear();
        }
        return count;
      } catch (QuoralException error) {
        throw QuoralException.ofCall(error, mayHaveWritten);
      }
    });
  }

  private long write(List<Row> rows, Duration ttl) {
    // A guess could delete a newer value of a cas keyspace, or bring a deleted one back.
    boolean isCas = Conflicts.CAS == op.await(op.nodes.policies.of(op.restart())).orElseThrow(() ->
        new QuoralException(Status.Code.UNAVAILABLE, "the policy of the keyspace " + op.keyspace + " is not known", false, null));
    List<Item<Written>> copies = new ArrayList<>();
    List<Item<Written>> writes = new ArrayList<>();
    for (Row row : rows) {
      if (ttl == null) {
        Delete delete = new Delete(row.key()).sort(row.sort());
        writes.add((isCas ? delete.ifStamp(row.values().get(0).stamp()) : delete.context(row.context())).item());
      } else if (isCas) {
        writes.add(new Touch(row.key()).sort(row.sort()).ttl(ttl).item());
      } else {
        List<Put> puts = row.values().stream().map(value -> new Put(row.key(), value.bytes()).sort(row.sort()).ttl(ttl)).toList();
        puts.subList(1, puts.size()).forEach(put -> copies.add(put.item()));
        writes.add(puts.get(0).context(row.context()).item());
      }
    }
    // A put with the context replaces all siblings, so it is sent only after the copies of the others have succeeded.
    send(copies);
    return send(writes);
  }

  private long send(List<Item<Written>> items) {
    applied = 0;
    int sent = 0;
    while (sent < items.size()) {
      List<Item<Written>> open = nextBatch(items.subList(sent, items.size()));
      sent += open.size();
      op.await(Retry.request(op.restart(), open.get(0).key().hashCode(), Retry.Kind.REPEATABLE_WRITE, at -> {
        mayHaveWritten |= !at.isFirst();
        return Batch.attempt(at, open).thenAccept(outcomes -> settle(outcomes, open));
      }));
    }
    return applied;
  }

  /**
   * Leaves in {@code open} the items that another attempt can help, and fails this attempt if there are any. A busy node
   * refuses a part of so many writes to one partition key, and their order does not matter.
   */
  void settle(List<Outcome<Written>> outcomes, List<Item<Written>> open) {
    mayHaveWritten |= outcomes.stream().anyMatch(outcome -> outcome.error().map(QuoralException::mayHaveApplied).orElse(true));
    Iterator<Item<Written>> items = open.iterator();
    Status reason = Status.OK;
    for (Outcome<Written> outcome : outcomes) {
      items.next();
      QuoralException error = outcome.error().orElse(null);
      if (error != null && error.isTransient()) {
        reason = error.code().toStatus().withDescription("not all rows were written").withCause(error);
        continue;
      }
      items.remove();
      // A failed condition is a newer write or delete, which stays. `get` throws any other error.
      if (!(error instanceof ConditionFailedException)) {
        outcome.get();
        applied++;
      }
    }
    if (!open.isEmpty()) {
      throw reason.asRuntimeException();
    }
  }

  /** Returns the first of the items, and as many more as fit into a batch. */
  static List<Item<Written>> nextBatch(List<Item<Written>> items) {
    List<Item<Written>> batch = new ArrayList<>();
    long bytes = 0;
    for (Item<Written> item : items) {
      bytes += item.message().getSerializedSize();
      if (batch.size() == BATCH_ITEMS || bytes > BATCH_BYTES && !batch.isEmpty()) {
        break;
      }
      batch.add(item);
    }
    return batch;
  }
}
