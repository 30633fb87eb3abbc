package quoral;

import java.util.ArrayDeque;
import java.util.Iterator;
import java.util.NoSuchElementException;
import java.util.Queue;
import java.util.Spliterator;
import java.util.Spliterators;
import java.util.concurrent.CancellationException;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;

/**
 * The rows or pages of a scan, a query or a watch. They are fetched as you ask for them, so the iterator blocks, and
 * throws a {@link QuoralException} if that fails. One thread may iterate. Each element comes once, also with a new iterator.
 *
 * @param <T> the elements
 */
public abstract class Results<T> implements Iterable<T>, AutoCloseable {
  final Operation op;
  final Queue<T> fetched = new ArrayDeque<>();
  private final AtomicBoolean isClosed = new AtomicBoolean();

  Results(Operation op) {
    this.op = op;
  }

  /** Waits for more elements, and adds them to {@code fetched}. Returns false if there are no more. */
  abstract boolean fetch();

  @Override
  public Iterator<T> iterator() {
    return new Iterator<>() {
      @Override
      public boolean hasNext() {
        try {
          boolean hasMore = !isClosed.get();
          while (hasMore && fetched.isEmpty()) {
            hasMore = fetch();
          }
          return hasMore;
        } catch (CancellationException | QuoralException error) {
          // A call that `close` cancels may fail before the future that waits for it is cancelled.
          if (isClosed.get()) {
            return false;
          }
          throw error;
        }
      }

      @Override
      public T next() {
        if (fetched.isEmpty() && !hasNext()) {
          throw new NoSuchElementException();
        }
        return fetched.remove();
      }
    };
  }

  /** Returns the remaining elements as a stream. Closing it closes this object. */
  public Stream<T> stream() {
    return StreamSupport.stream(Spliterators.spliteratorUnknownSize(iterator(), Spliterator.ORDERED), false).onClose(this::close);
  }

  /** Cancels the call in progress. Any thread may call this, and a loop that waits then ends. */
  @Override
  public void close() {
    isClosed.set(true);
    op.cancel();
  }
}
