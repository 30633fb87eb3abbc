package quoral;

import java.util.ArrayDeque;
import java.util.Collections;
import java.util.Deque;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

/**
 * How far away a node is. All libraries follow "Staying near" in proto/README.md. The distance is the shortest of the latest
 * round trips of probes. Queues and stalls only add to a round trip, so a busy node does not seem far away.
 *
 * <ol>
 *   <li>After one round trip below 4 ms the distance is zero for good. So in one data centre the probes end, and no load can
 *       change the routing later.
 *   <li>A node whose distance is unknown is not far, and makes no other one far.
 * </ol>
 */
final class RoundTrips {
  static final long UNKNOWN = Long.MAX_VALUE;

  /** A shorter round trip counts as none, as it does between the nodes. */
  private static final long NEAR_NANOS = TimeUnit.MILLISECONDS.toNanos(4);
  /** So many of the latest round trips count. */
  private static final int WINDOW = 60;
  /**
   * A busy machine can delay many probes in a row, but not evenly. So the distance is unknown unless this many round trips are
   * at most a quarter longer than the shortest one, and their number times the shortest one reaches {@link #SAMPLED_MIN_NANOS}.
   */
  private static final int SAMPLES_MIN = 3;
  private static final long SAMPLED_MIN_NANOS = TimeUnit.MILLISECONDS.toNanos(200);

  private final Deque<Long> latest = new ArrayDeque<>();
  private final AtomicLong distance = new AtomicLong(UNKNOWN);

  synchronized void add(long nanos) {
    if (nanos < NEAR_NANOS || distance.get() == 0) {
      distance.set(0);
      return;
    }
    if (latest.size() == WINDOW) {
      latest.removeFirst();
    }
    latest.addLast(nanos);
    long shortest = Collections.min(latest);
    long count = latest.stream().filter(trip -> trip <= shortest + shortest / 4).count();
    distance.set(count >= SAMPLES_MIN && count * shortest >= SAMPLED_MIN_NANOS ? shortest : UNKNOWN);
  }

  /** Whether the next probe follows without a pause. */
  synchronized boolean isHurried() {
    return distance.get() == UNKNOWN && latest.size() < WINDOW;
  }

  long distanceNanos() {
    return distance.get();
  }

  /** The margin lets the nodes of one distant data centre share the load. */
  static boolean isFar(long distanceNanos, long nearestNanos) {
    long nearest = Math.max(nearestNanos, NEAR_NANOS);
    return distanceNanos != UNKNOWN && distanceNanos - NEAR_NANOS - nearest / 2 >= nearest;
  }
}
