package quoral;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import org.junit.jupiter.api.Test;

/** The rule for distances, without a network. */
class RoundTripsTest {
  private static final long MS = 1_000_000;

  private final RoundTrips trips = new RoundTrips();

  private long after(int count, long nanos) {
    for (int done = 0; done < count; done++) {
      trips.add(nanos);
    }
    return trips.distanceNanos();
  }

  @Test
  void aBusyTimeAddsNoDistanceButANewRouteDoes() {
    assertEquals(RoundTrips.UNKNOWN, after(19, 10 * MS));
    assertEquals(10 * MS, after(1, 10 * MS));
    assertEquals(10 * MS, after(40, 80 * MS));
    assertEquals(80 * MS, after(20, 80 * MS));
    assertEquals(0, after(1, 3 * MS));
    assertEquals(0, after(120, 50 * MS));
  }

  @Test
  void unevenRoundTripsShowNoDistance() {
    for (int step = 0; step < 100; step++) {
      assertEquals(RoundTrips.UNKNOWN, after(1, (8 + step % 40) * MS));
    }
    assertFalse(trips.isHurried());
  }

  @Test
  void aSimilarOrUnknownDistanceIsNotFar() {
    assertFalse(RoundTrips.isFar(36 * MS, 30 * MS));
    assertFalse(RoundTrips.isFar(RoundTrips.UNKNOWN, 0));
    assertFalse(RoundTrips.isFar(5 * MS, 0));
    assertTrue(RoundTrips.isFar(36 * MS, 12 * MS));
  }
}
