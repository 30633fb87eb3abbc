"""Keeps a client in the cluster that it has reached first. No I/O happens here.

Addresses are reused: when a node has left, a node of another cluster may get its address. docs/protocol.md has the
rules against this, under "Staying in one cluster".

1. Each call names the cluster, so that a node of another one refuses it.
2. Before an endpoint gets its first request, it is asked for its cluster. That is how the client learns its own one.
3. A proxy may drop the name of rule 1, and gRPC reconnects without telling. So an endpoint is asked again whenever
   another node may be behind it: after its connection has failed, and after `TRUSTED_FOR` without an answer.
4. Founding ids are compared only if both sides have one. The client adopts the first one that it sees.
"""

from __future__ import annotations

import dataclasses
import math
from typing import Any

from . import _wire as wire
from ._decide import FailedAttempt
from .errors import Applied

#: Seconds after its last answer for which an endpoint is not asked for its cluster again.
TRUSTED_FOR = 5.0
#: A node that has no founding id yet is asked again after this many seconds. Otherwise a client that was started
#: together with its cluster would never learn that id.
ASK_AGAIN_AFTER = 1.0
#: For this many seconds other requests wait for the answer to a question. Its own request may have been cancelled.
QUESTION_AWAITED = 1.0
#: The codes of a proxy that does not allow a method.
FORBIDDEN = frozenset({"UNIMPLEMENTED", "PERMISSION_DENIED", "UNAUTHENTICATED"})

Metadata = tuple[tuple[str, str], ...]


class KnownCluster:
    """The client's cluster, and the endpoints that are known to belong to it. The caller holds a lock."""

    def __init__(self) -> None:
        #: What each call carries. It is empty until a node has told its cluster.
        self.metadata: Metadata = ()
        self._cluster_id = ""
        self._founding_id = ""
        #: When each endpoint that has passed the check last answered.
        self._answered_at: dict[int, float] = {}
        #: When each of these endpoints is asked again, however often it answers.
        self._ask_at: dict[int, float] = {}
        #: When each question was asked that has no answer yet.
        self._open: dict[int, float] = {}

    def question(self, endpoint: int, now: float) -> wire.Method | None:
        """The method to call before the endpoint gets a request, or None if it may get the request now. The
        caller must call it."""
        if now < self._answered_at.get(endpoint, -math.inf) + TRUSTED_FOR and now < self._ask_at[endpoint]:
            return None
        self._open[endpoint] = now
        return wire.IDENTIFY

    def being_asked(self, now: float) -> set[int]:
        """The endpoints for whose answer to a question some request waits."""
        return {endpoint for endpoint, at in self._open.items() if now < at + QUESTION_AWAITED}

    def check(self, endpoint: int, address: str, answer: Any, now: float) -> FailedAttempt | None:
        """Takes the answer to a `question`. Returns a failure if the request must go to another endpoint."""
        self._open.pop(endpoint, None)
        ask_at = math.inf
        if not isinstance(answer, FailedAttempt):
            if self.is_other(answer.cluster_id, answer.founding_id):
                other, own = _name(answer.cluster_id, answer.founding_id), _name(self._cluster_id, self._founding_id)
                message = (
                    f"{address}: this node belongs to cluster {other}, but the client belongs to cluster {own}; "
                    "nothing was sent"
                )
                return wire.other_cluster(message)
            self._remember(answer.cluster_id, answer.founding_id)
            if not answer.founding_id:
                ask_at = now + ASK_AGAIN_AFTER
        elif answer.code not in FORBIDDEN or (answer.code == "UNAUTHENTICATED" and answer.details):
            # A node that refuses the login would refuse the request too. Only the answers of nodes have details.
            return dataclasses.replace(answer, applied=Applied.NO)
        # A proxy that does not allow the question passes too, because the client can't tell its cluster.
        self._answered_at[endpoint] = now
        self._ask_at[endpoint] = ask_at
        return None

    def is_other(self, cluster_id: str, founding_id: str = "") -> bool:
        """Whether these ids surely belong to another cluster."""
        return _differ(self._cluster_id, cluster_id) or _differ(self._founding_id, founding_id)

    def _remember(self, cluster_id: str, founding_id: str) -> None:
        if cluster_id and not self._founding_id:
            self._cluster_id = cluster_id
            self._founding_id = founding_id
            self.metadata = ((wire.CLUSTER_KEY, _name(cluster_id, founding_id)),)

    def answered(self, endpoint: int, now: float) -> None:
        """Notes that the endpoint has answered a request. That makes no endpoint pass the check."""
        if endpoint in self._answered_at:
            self._answered_at[endpoint] = now

    def doubt(self, endpoint: int) -> None:
        """Has the endpoint asked again before its next request."""
        self._answered_at.pop(endpoint, None)


def _differ(own: str, other: str) -> bool:
    return bool(own and other) and own != other


def _name(cluster_id: str, founding_id: str) -> str:
    return f"{cluster_id}/{founding_id}" if founding_id else cluster_id
