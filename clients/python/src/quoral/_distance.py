"""How far away an endpoint is. No I/O happens here. All libraries follow "Staying near" in proto/README.md.

The distance is the shortest of the latest round trips of probes, in seconds. Queues and stalls only add to a round
trip, so a busy node does not seem far away.

1. After one round trip below `NEAR` the distance is zero for good. So in one data centre the probes end, and no load
   can change the routing later.
2. An endpoint whose distance is unknown is not far, and makes no other one far.
"""

from __future__ import annotations

from collections import deque

#: A shorter round trip counts as none, as it does between the nodes.
NEAR = 0.004
#: So many of the latest round trips count.
WINDOW = 60
#: A busy machine can delay many probes in a row, but not evenly. So the distance is unknown unless this many round
#: trips are at most a quarter longer than the shortest one, and their number times the shortest one reaches
#: `SAMPLED_MIN` seconds.
SAMPLES_MIN = 3
SAMPLED_MIN = 0.2
#: Seconds between two probes of an endpoint that has a distance, or a full window.
MEASURE_EVERY = 1.0


class RoundTrips:
    """The round trips to one endpoint."""

    def __init__(self) -> None:
        #: None while it is unknown.
        self.distance: float | None = None
        self._latest: deque[float] = deque(maxlen=WINDOW)

    def add(self, took: float) -> None:
        if took < NEAR or self.distance == 0:
            self.distance = 0.0
            return
        self._latest.append(took)
        shortest = min(self._latest)
        count = sum(trip <= 1.25 * shortest for trip in self._latest)
        self.distance = shortest if count >= SAMPLES_MIN and count * shortest >= SAMPLED_MIN else None

    def pause(self) -> float | None:
        """Seconds before the next probe, or None if no more are needed."""
        if self.distance == 0:
            return None
        return 0.0 if self.distance is None and len(self._latest) < WINDOW else MEASURE_EVERY


def is_far(distance: float, nearest: float) -> bool:
    """The margin lets the nodes of one distant data centre share the load."""
    return distance >= 1.5 * max(nearest, NEAR) + NEAR
