package quoral;

import com.google.protobuf.ByteString;
import java.nio.ByteBuffer;
import java.security.SecureRandom;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import quoral.v1.BatchItem;
import quoral.v1.BatchStatus;
import quoral.v1.DeleteRequest;
import quoral.v1.KvGrpc;
import quoral.v1.PutRequest;

/**
 * A request with its request id, ready to be sent alone or in a batch. Both ways use the messages of a batch.
 * {@code lacksContext} marks a delete whose key the client must read first in a {@code siblings} keyspace.
 */
record Item<R>(ByteString key, ByteString sort, BatchItem message, boolean lacksContext, Function<BatchStatus, R> decoder) {
  private static final SecureRandom RANDOM = new SecureRandom();

  Item(Keyed<?> row, BatchItem.Builder message, Function<BatchStatus, R> decoder) {
    this(row.key, row.sort, message.build(), false, decoder);
  }

  /** Makes a timed id, as proto/README.md describes it. */
  static ByteString newId() {
    byte[] random = new byte[8];
    RANDOM.nextBytes(random);
    return ByteString.copyFrom(ByteBuffer.allocate(16).putLong(0x51C5L << 48 | System.currentTimeMillis()).put(random).flip());
  }

  static <R> Item<R> widen(Item<? extends R> item) {
    return new Item<>(item.key, item.sort, item.message, item.lacksContext, item.decoder::apply);
  }

  Item<Row> get() {
    return new Get(key).sort(sort).item();
  }

  Item<R> withContext(ByteString context) {
    BatchItem delete = message.toBuilder().setDelete(message.getDelete().toBuilder().setContext(context)).build();
    return new Item<>(key, sort, delete, false, decoder);
  }

  /** Returns the message for one attempt. */
  BatchItem.Builder message(String keyspace, Attempt at) {
    BatchItem.Builder item = message.toBuilder();
    switch (message.getRequestCase()) {
      case PUT -> markPut(item.getPutBuilder(), keyspace, at);
      case PUT_IF -> markPut(item.getPutIfBuilder().getPutBuilder(), keyspace, at);
      case DELETE -> markDelete(item.getDeleteBuilder(), keyspace, at);
      case DELETE_IF -> markDelete(item.getDeleteIfBuilder().getDeleteBuilder(), keyspace, at);
      case ADD -> item.getAddBuilder().setKeyspace(keyspace).setTimeoutMs(at.timeoutMs()).setFirstAttempt(at.isFirst());
      case TOUCH -> item.getTouchBuilder().setKeyspace(keyspace).setTimeoutMs(at.timeoutMs()).setFirstAttempt(at.isFirst());
      default -> item.getGetBuilder().setKeyspace(keyspace).setTimeoutMs(at.timeoutMs());
    }
    return item;
  }

  private static void markPut(PutRequest.Builder put, String keyspace, Attempt at) {
    put.setKeyspace(keyspace).setTimeoutMs(at.timeoutMs()).setFirstAttempt(at.isFirst()).setAgeMs(at.ageMs());
  }

  private static void markDelete(DeleteRequest.Builder delete, String keyspace, Attempt at) {
    delete.setKeyspace(keyspace).setTimeoutMs(at.timeoutMs()).setFirstAttempt(at.isFirst()).setAgeMs(at.ageMs());
  }

  /** Sends the item alone. A delete that lacks a context gets one first. */
  CompletableFuture<R> send(Operation op) {
    if (!lacksContext) {
      return sendAsItIs(op);
    }
    return op.nodes.policies.deletesNeedContext(op).thenCompose(isNeeded -> isNeeded
        ? get().send(op).thenCompose(row -> withContext(row.context()).send(op))
        : sendAsItIs(op));
  }

  private CompletableFuture<R> sendAsItIs(Operation op) {
    return Retry.request(op, key.hashCode(), message.hasGet() ? Retry.Kind.READ : Retry.Kind.REPEATABLE_WRITE, this::attempt)
        .thenApply(answer -> outcome(answer.build(), false).get());
  }

  private CompletableFuture<BatchStatus.Builder> attempt(Attempt at) {
    BatchItem.Builder item = message(at.operation().keyspace, at);
    BatchStatus.Builder answer = BatchStatus.newBuilder();
    return switch (item.getRequestCase()) {
      case PUT -> {
        at.firstSent().ifPresent(item.getPutBuilder()::setFirstSent);
        yield at.call(KvGrpc.getPutMethod(), item.getPut()).thenApply(put -> answer.setPut(at.node().heard(put.getClock(), put)));
      }
      case DELETE -> {
        at.firstSent().ifPresent(item.getDeleteBuilder()::setFirstSent);
        yield at.call(KvGrpc.getDeleteMethod(), item.getDelete())
            .thenApply(delete -> answer.setDelete(at.node().heard(delete.getClock(), delete)));
      }
      case PUT_IF -> at.call(KvGrpc.getPutIfMethod(), item.getPutIf()).thenApply(answer::setConditional);
      case DELETE_IF -> at.call(KvGrpc.getDeleteIfMethod(), item.getDeleteIf()).thenApply(answer::setConditional);
      case ADD -> at.call(KvGrpc.getAddMethod(), item.getAdd()).thenApply(answer::setConditional);
      case TOUCH -> at.call(KvGrpc.getTouchMethod(), item.getTouch()).thenApply(answer::setConditional);
      default -> at.call(KvGrpc.getGetMethod(), item.getGet()).thenApply(answer::setGet);
    };
  }

  /** {@code isRepeat} says that an earlier attempt may have applied the item. */
  Outcome<R> outcome(BatchStatus answer, boolean isRepeat) {
    if (answer.hasConditional() && !answer.getConditional().getApplied()) {
      return new Outcome<>(null, new ConditionFailedException(answer.getConditional()));
    }
    return answer.hasError()
        ? new Outcome<>(null, QuoralException.of(answer.getError(), !message.hasGet(), isRepeat))
        : new Outcome<>(decoder.apply(answer), null);
  }
}
