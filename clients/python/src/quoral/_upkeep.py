"""Decides which names are looked up and which nodes are probed in the background. `_monitor.py` does it.

A probe is a call of `Identify` on a connection of its own, so it does not wait behind a large message.

1. An endpoint that is down gets requests again only after it has answered a probe, or if no other one is left.
2. An endpoint that only the cluster has named gets no request before it has answered a probe. The address that a node
   has inside the cluster may not work from here.
3. A node for which a request waits is a suspect. It counts as down if it does not answer a probe while another node,
   a witness, does. So neither a slow link nor an overloaded cluster makes nodes count as down.
4. Probes also measure distances (`_distance.py`). That begins with the first routing table, and a far suspect gets more
   time for its answer.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from ._decide import HEDGE_AFTER, Endpoints
from ._directory import Directory
from ._distance import RoundTrips

#: Seconds between two rounds of lookups and probes after a node has gone down.
ROUND_MIN = 0.5
#: The rounds become rarer as the trouble gets older, because some addresses never work: the time between them is this
#: share of its age, up to `ROUND_MAX` seconds.
ROUND_SHARE = 1 / 60
ROUND_MAX = 5.0
#: Seconds between two lookups while all endpoints work.
LOOKUP_EVERY = 30.0
#: Seconds after which witnesses are probed, if a suspect has not answered its own probe.
WITNESS_AFTER = 0.05
WITNESSES = 3
#: A suspect has this many seconds for its answer, and `WITNESS_FACTOR` times its distance and the witness's time.
SUSPECT_PATIENCE = 0.1
WITNESS_FACTOR = 3


@dataclass
class _Suspicion:
    since: float
    #: When the witnesses were probed.
    witnesses_at: float | None = None
    #: When the suspect counts as down. It is set when the first witness answers.
    down_at: float | None = None


@dataclass(frozen=True)
class Work:
    """What the monitor must begin now."""

    lookups: list[str]
    probes: list[int]


class Upkeep:
    """The caller holds a lock."""

    def __init__(self, directory: Directory, endpoints: Endpoints) -> None:
        self._directory = directory
        self._endpoints = endpoints
        #: The given names whose first lookup has not ended.
        self.unresolved = set(directory.to_look_up())
        #: When `work` must be called next.
        self.due_at = -math.inf if self.unresolved else math.inf
        #: Endpoints that have been added later, and have not answered yet.
        self.unproved: set[int] = set()
        self._round_at = -math.inf
        #: When the newest of the endpoints that wait for a probe has begun to.
        self._trouble_at = -math.inf
        self._troubled: set[int] = set()
        self._looked_up: set[str] = set()
        self._suspects: dict[int, _Suspicion] = {}
        self._looking_up: set[str] = set()
        self._probing: set[int] = set()
        self._round_trips: dict[int, RoundTrips] = {}
        #: When each endpoint gets its next probe for the sake of its distance.
        self._measure_at: dict[int, float] = {}

    def after_fork(self) -> None:
        """Forgets the work of the parent's threads."""
        self._suspects, self._looking_up, self._probing = {}, set(), set()
        self._round_at = self.due_at = -math.inf

    def set_members(self, names: Iterable[str], now: float) -> None:
        before = self._directory.endpoints()
        self._directory.set_members(names)
        self._follow_directory(before, now, is_first=False)
        for endpoint in self._endpoints.up_besides([]):
            self._plan_measuring(endpoint, now)

    def found(self, name: str, addresses: Sequence[str], now: float) -> None:
        """Takes the result of a lookup, which is empty if that has failed."""
        before = self._directory.endpoints()
        self._directory.found(name, addresses)
        self._follow_directory(before, now, is_first=name in self.unresolved)
        self.unresolved.discard(name)
        self._looking_up.discard(name)

    def _follow_directory(self, before: set[int], now: float, is_first: bool) -> None:
        current = self._directory.endpoints()
        if not is_first:
            self.unproved |= current - before
        self.unproved &= current
        for endpoint in sorted(self._directory.given().difference(self._endpoints.usable)):
            self._endpoints.add(endpoint)
            if endpoint in self.unproved:
                self._endpoints.lose(endpoint, now)
        self._endpoints.keep_only(current)
        self._round_trips = {endpoint: trips for endpoint, trips in self._round_trips.items() if endpoint in current}
        self._measure_at = {endpoint: at for endpoint, at in self._measure_at.items() if endpoint in current}

    def suspect(self, endpoint: int, now: float) -> bool:
        """Notes that a request waits for this endpoint. Returns whether there is new work."""
        is_quiet = now >= self._endpoints.answered_at(endpoint) + HEDGE_AFTER
        up = self._endpoints.up_besides([])
        if not is_quiet or endpoint in self._suspects or endpoint not in up or len(up) < 2:
            return False
        self._suspects[endpoint] = _Suspicion(now)
        return True

    def forget_probe(self, endpoint: int) -> None:
        self._probing.discard(endpoint)
        self._suspects.pop(endpoint, None)

    def probed(self, endpoint: int, works: bool, now: float, took: float = 0.0) -> None:
        """`took` is the probe's time. It may have begun before the witnesses were asked."""
        self.forget_probe(endpoint)
        if endpoint not in self._directory.endpoints():
            return
        if not works:
            self._endpoints.lose(endpoint, now)
            return
        self.unproved.discard(endpoint)
        self._endpoints.add(endpoint)
        self._endpoints.down.pop(endpoint, None)
        for suspect, suspicion in self._suspects.items():
            if suspicion.witnesses_at is not None and suspicion.down_at is None:
                usual = max(now - suspicion.witnesses_at, took) + self._endpoints.distances.get(suspect, 0.0)
                suspicion.down_at = suspicion.since + SUSPECT_PATIENCE + WITNESS_FACTOR * usual

    def measured(self, endpoint: int, took: float, now: float) -> None:
        """Takes the seconds that a probe has taken, after `probed`."""
        if endpoint not in self._endpoints.usable:
            return
        trips = self._round_trips.setdefault(endpoint, RoundTrips())
        trips.add(took)
        if trips.distance is None:
            self._endpoints.distances.pop(endpoint, None)
        else:
            self._endpoints.distances[endpoint] = trips.distance
        self._plan_measuring(endpoint, now)

    def _plan_measuring(self, endpoint: int, now: float) -> None:
        pause = self._round_trips.get(endpoint, RoundTrips()).pause()
        if pause is None:
            self._measure_at.pop(endpoint, None)
        else:
            self._measure_at[endpoint] = now + pause

    def work(self, now: float) -> Work:
        """The caller must report the end of each lookup and probe, and then call this again."""
        probes = self._judge_suspects(now)
        probes.update(endpoint for endpoint, at in self._measure_at.items() if at <= now)
        self._measure_at = {endpoint: at for endpoint, at in self._measure_at.items() if at > now}
        troubled = self.unproved.union(self._endpoints.down)
        names = self._directory.to_look_up()
        lookups = [name for name in names if name not in self._looked_up]
        if not troubled <= self._troubled:
            self._trouble_at = now
        probes |= troubled - self._troubled
        self._troubled = troubled
        self._looked_up = set(names)
        pause = min(ROUND_MAX, max(ROUND_MIN, (now - self._trouble_at) * ROUND_SHARE)) if troubled else LOOKUP_EVERY
        if now >= self._round_at + pause:
            self._round_at = now
            probes |= troubled
            lookups = names
        next_round = self._round_at + pause if troubled or names else math.inf
        self.due_at = min([next_round, *self._times_of_suspects(), *self._measure_at.values()])
        work = Work([name for name in lookups if name not in self._looking_up], sorted(probes - self._probing))
        self._looking_up.update(work.lookups)
        self._probing.update(work.probes)
        return work

    def _judge_suspects(self, now: float) -> set[int]:
        """Returns the suspects and witnesses to probe."""
        probes = set()
        for endpoint, suspicion in list(self._suspects.items()):
            if self._endpoints.answered_at(endpoint) > suspicion.since:
                del self._suspects[endpoint]
            elif suspicion.down_at is not None and now >= suspicion.down_at:
                del self._suspects[endpoint]
                self._endpoints.lose(endpoint, now)
            else:
                probes.add(endpoint)
                if suspicion.witnesses_at is None and now >= suspicion.since + WITNESS_AFTER:
                    suspicion.witnesses_at = now
                    probes.update(self._endpoints.up_besides([endpoint])[:WITNESSES])
        return probes

    def _times_of_suspects(self) -> Iterable[float]:
        for suspicion in self._suspects.values():
            if suspicion.witnesses_at is None:
                yield suspicion.since + WITNESS_AFTER
            elif suspicion.down_at is not None:
                yield suspicion.down_at
