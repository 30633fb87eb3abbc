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
#: A busy machine delays several probes in a row. So the distance is unknown until there are this many round trips, and
#: so many of the shortest one would fill `SAMPLED_MIN` seconds.
SAMPLES_MIN = 3
SAMPLED_MIN = 0.2
#: Seconds between two probes of an endpoint that has a distance.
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
        count, shortest = len(self._latest), min(self._latest)
        self.distance = shortest if count >= SAMPLES_MIN and count * shortest >= SAMPLED_MIN else None


def is_far(distance: float, nearest: float) -> bool:
    """The margin lets the nodes of one distant data centre share the load."""
    return distance >= 1.5 * nearest + NEAR
