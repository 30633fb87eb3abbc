"""Tests the retries without a network: when a request is sent again, and to which endpoint."""

from __future__ import annotations

import unittest
from dataclasses import dataclass
from typing import Any, Callable, List, Optional, Set, Tuple
from unittest import mock

from quoral import Applied, InvalidArgument, NotFound, Overloaded, Unavailable, Unknown, types
from quoral import _decide as decide
from quoral import _wire as wire
from quoral._core import Call, Core, Token, parse
from quoral._decide import Attempts, Budget, Endpoints, FailedAttempt
from quoral.errors import Details
from quoral.v1 import cluster_pb2, kv_pb2

NO = Applied.NO
MAYBE = Applied.MAYBE
REFUSED = FailedAttempt("UNAVAILABLE", "failed to connect to all addresses", NO, sent=False)
TOO_FEW = FailedAttempt("UNAVAILABLE", "too few replicas", NO)
LOST = FailedAttempt("UNAVAILABLE", "connection reset", MAYBE)
TOLD = FailedAttempt("UNAVAILABLE", "too few replicas", NO, Details(required=2))
STOPPING = FailedAttempt("UNAVAILABLE", "this node is stopping", NO, Details())
SILENT = FailedAttempt("DEADLINE_EXCEEDED", "", MAYBE)
BUSY = FailedAttempt("RESOURCE_EXHAUSTED", "busy", NO, retry_after=0.1)


def attempts(
    repeatable: bool = True, reads: bool = False, endpoints: int = 3, deadline: float = 10.0
) -> Attempts:
    return Attempts(0.0, deadline, reads=reads, repeatable=repeatable, endpoints=endpoints)


def is_retried_without_budget(
    request: Attempts, endpoint: int, failure: FailedAttempt, endpoints: Endpoints
) -> bool:
    budget = Budget(0.0)
    while budget.take(0.0):
        pass
    endpoints.failed(endpoint, 0.0)
    return request.failed(0.0, endpoint, failure, 0.5, budget, endpoints) is not None


class BudgetTest(unittest.TestCase):
    def test_it_runs_out_and_fills_again(self) -> None:
        budget = Budget(0.0)
        self.assertEqual(sum(budget.take(0.0) for _ in range(100)), int(decide.BUDGET_MAX))
        for _ in range(11):
            budget.request(0.0)
        self.assertEqual([budget.take(0.0) for _ in range(2)], [True, False])
        self.assertEqual([budget.take(3.0) for _ in range(4)], [True, True, True, False])
        self.assertEqual(
            sum(budget.take(1e9) for _ in range(100)), int(decide.BUDGET_MAX), "it has a maximum"
        )

    def test_hedges_leave_half_of_it_for_retries(self) -> None:
        budget = Budget(0.0)
        half = int(decide.BUDGET_MAX) // 2
        self.assertEqual(sum(budget.take_for_hedge(0.0) for _ in range(100)), half)
        self.assertEqual(sum(budget.take(0.0) for _ in range(100)), half)

    def test_a_clock_that_goes_back_adds_nothing(self) -> None:
        budget = Budget(100.0)
        for _ in range(100):
            budget.take(100.0)
        self.assertFalse(budget.take(0.0))
        self.assertFalse(budget.take(100.0))


class EndpointsTest(unittest.TestCase):
    def test_endpoints_take_turns(self) -> None:
        endpoints = Endpoints(3)
        self.assertEqual([endpoints.pick(0.0, set()) for _ in range(4)], [0, 1, 2, 0])

    def test_a_failed_endpoint_is_a_last_resort_for_a_while(self) -> None:
        endpoints = Endpoints(3)
        endpoints.failed(1, 0.0)
        self.assertNotIn(1, [endpoints.pick(0.5, set()) for _ in range(6)])
        self.assertIn(1, [endpoints.pick(1.0, set()) for _ in range(3)])
        endpoints.failed(1, 1.0)
        self.assertNotIn(
            1,
            [endpoints.pick(2.5, set()) for _ in range(6)],
            "it is avoided for longer after the second failure",
        )
        endpoints.answered(1, 0.0)
        self.assertIn(1, [endpoints.pick(2.5, set()) for _ in range(3)])

    def test_requests_that_fail_together_count_as_one_failure(self) -> None:
        endpoints = Endpoints(1)
        for _ in range(100):
            endpoints.failed(0, 0.0)
        self.assertTrue(endpoints.has_healthy(decide.AVOID_FIRST, set()))

    def test_if_all_failed_the_first_to_recover_is_used(self) -> None:
        endpoints = Endpoints(2)
        endpoints.failed(0, 0.1)
        endpoints.failed(1, 0.0)
        self.assertEqual(endpoints.pick(0.2, set()), 1)
        self.assertEqual(
            endpoints.pick(0.2, {1}), 0, "an endpoint that this request has not tried comes first"
        )
        self.assertEqual(Endpoints(1).pick(0.0, {0}), 0)

    def test_there_must_be_an_endpoint(self) -> None:
        with self.assertRaises(ValueError):
            Endpoints(0)


class AttemptsTest(unittest.TestCase):
    def after(
        self, request: Attempts, failure: FailedAttempt, now: float = 0.0, chance: float = 0.5
    ) -> Optional[float]:
        return request.failed(now, 0, failure, chance, Budget(now), Endpoints(3))

    def test_which_failures_are_retried(self) -> None:
        for failure, without_id, with_id in [
            (REFUSED, True, True),
            (TOO_FEW, True, True),
            (BUSY, True, True),
            (LOST, False, True),
            (SILENT, False, True),
            (FailedAttempt("INTERNAL", "disk", NO), True, True),
            (FailedAttempt("INVALID_ARGUMENT", "", NO), False, False),
            (FailedAttempt("NOT_FOUND", "", NO), False, False),
            (FailedAttempt("UNIMPLEMENTED", "", NO), False, False),
            (FailedAttempt("FAILED_PRECONDITION", "", NO), False, False),
        ]:
            self.assertEqual(self.after(attempts(repeatable=False), failure) is not None, without_id, failure)
            self.assertEqual(self.after(attempts(repeatable=True), failure) is not None, with_id, failure)
            self.assertEqual(self.after(attempts(False, reads=True), failure) is not None, with_id, failure)

    def test_the_wait_is_random_and_grows(self) -> None:
        request = attempts(deadline=1e6)
        self.assertEqual(self.after(request, TOO_FEW, chance=0.0), 0.0)
        waits = [self.after(request, TOO_FEW, chance=1.0) for _ in range(8)]
        self.assertEqual(waits, [0.1, 0.2, 0.4, 0.8, 1.6, 2.0, 2.0, 2.0])

    def test_the_delay_of_a_node_is_respected(self) -> None:
        self.assertEqual(self.after(attempts(), BUSY, chance=0.0), 0.1)
        self.assertIsNone(
            self.after(attempts(deadline=0.1), BUSY, chance=0.0), "the delay ends after the deadline"
        )

    def test_no_retry_begins_just_before_the_deadline(self) -> None:
        for deadline, now, is_retried in [(10.0, 9.8, True), (10.0, 9.95, False), (0.1, 0.08, True), (0.1, 0.095, False)]:
            wait = self.after(attempts(deadline=deadline), TOLD, now=now, chance=0.0)
            self.assertEqual(wait is not None, is_retried, (deadline, now))
            wait = self.after(attempts(deadline=deadline), REFUSED, now=now, chance=0.0)
            self.assertIsNotNone(wait, "no node has given a reason that a timeout could hide")

    def test_the_budget_stops_retries_that_load_the_cluster(self) -> None:
        for failure in (TOLD, BUSY):
            self.assertFalse(is_retried_without_budget(attempts(), 0, failure, Endpoints(3)), failure)
        self.assertTrue(
            is_retried_without_budget(attempts(), 0, REFUSED, Endpoints(3)),
            "an attempt that was not sent costs nothing",
        )

    def test_a_request_leaves_a_node_that_has_gone_away_once_without_the_budget(self) -> None:
        for failure in (LOST, SILENT, STOPPING):
            request, endpoints = attempts(), Endpoints(3)
            self.assertTrue(is_retried_without_budget(request, 0, failure, endpoints))
            self.assertFalse(is_retried_without_budget(request, 1, failure, endpoints), "the second time")
            self.assertFalse(is_retried_without_budget(attempts(), 2, failure, endpoints), "all have failed")
            self.assertFalse(is_retried_without_budget(attempts(endpoints=1), 0, failure, Endpoints(1)))

    def test_a_request_that_may_have_been_applied_stays_so(self) -> None:
        request = attempts()
        self.assertIs(request.applied(), NO)
        self.after(request, TOO_FEW)
        self.assertIs(request.applied(), NO)
        self.after(request, LOST)
        self.after(request, TOO_FEW)
        self.assertIs(request.applied(), MAYBE)
        reading = attempts(reads=True)
        self.after(reading, LOST)
        self.assertIs(reading.applied(), NO, "a read changes nothing")

    def test_the_most_informative_failure_is_reported(self) -> None:
        told = FailedAttempt("UNAVAILABLE", "too few", NO, Details(required=2))
        unsure = FailedAttempt("DEADLINE_EXCEEDED", "too few in time", MAYBE, Details(required=2, received=1))
        final = FailedAttempt("INVALID_ARGUMENT", "key", NO, Details())
        for failures, failure_to_report in [
            ([told, REFUSED], told),
            ([REFUSED, told, REFUSED], told),
            ([REFUSED], REFUSED),
            ([LOST, told], LOST),
            ([unsure, SILENT, told], unsure),
            ([told, final], final),
        ]:
            request = attempts()
            for failure in failures:
                self.after(request, failure)
            self.assertIs(request.failure_to_report(), failure_to_report, failures)

    def test_all_endpoints_are_tried_before_one_is_tried_again(self) -> None:
        request = attempts()
        seen: List[Set[int]] = []
        for endpoint in (2, 0, 1):
            request.failed(0.0, endpoint, TOO_FEW, 0.5, Budget(0.0), Endpoints(3))
            seen.append(set(request.tried))
        self.assertEqual(seen, [{2}, {0, 2}, set()])


@dataclass(frozen=True)
class After:
    """An outcome that comes after this many seconds."""

    seconds: float
    outcome: Any


class Scripted:
    """Carries out operations with given outcomes and a simulated clock. `takes` is the time of an attempt."""

    def __init__(
        self, outcomes: List[Any], endpoints: int = 3, takes: float = 0.01, timeout: float = 5.0
    ) -> None:
        self.now = 100.0
        self.core = Core([f"n{n}" for n in range(endpoints)], timeout, lambda: self.now, lambda: 0.5)
        self.outcomes = outcomes
        self.takes = takes
        self.calls: List[Any] = []
        self.asked: List[int] = []
        self.asked_at: List[float] = []
        #: The endpoints whose calls were in progress when the last operation returned.
        self.cancelled: List[int] = []

    def run(self, op: Any) -> Any:
        #: When each call ends, and how.
        in_progress: List[Tuple[float, Call, Any]] = []
        ended = None
        try:
            while True:
                effect = op.send(ended)
                if isinstance(effect, Call):
                    in_progress.append(self.begin(effect))
                next_end = min((call[0] for call in in_progress), default=float("inf"))
                if effect.patience is not None and next_end > self.now + effect.patience:
                    self.now += effect.patience
                    ended = None
                    continue
                self.now = max(self.now, next_end)
                first = next(call for call in in_progress if call[0] == next_end)
                in_progress.remove(first)
                ended = first[1:]
        except StopIteration as done:
            self.cancelled = [call.endpoint for _, call, _ in in_progress]
            return done.value

    def begin(self, call: Call) -> Tuple[float, Call, Any]:
        copy = type(call.request)()
        copy.CopyFrom(call.request)
        self.calls.append(copy)
        self.asked.append(call.endpoint)
        self.asked_at.append(self.now)
        outcome = self.outcomes.pop(0) if len(self.outcomes) > 1 else self.outcomes[0]
        if isinstance(outcome, After):
            return self.now + outcome.seconds, call, outcome.outcome
        return self.now + (call.timeout if outcome is SILENT else self.takes), call, outcome

    def put(self, **fields: Any) -> Any:
        item = types.Put("k", "v", "default", **fields)
        return self.run(self.core.put(item, self.core.deadline(None)))


DONE = kv_pb2.PutResponse(w=2, acks=2)


class FailoverTest(unittest.TestCase):
    def test_more_requests_leave_a_dead_node_than_the_budget_pays_for(self) -> None:
        script = Scripted([])
        puts = [script.core.put(types.Put("k", "v"), script.now + 5) for _ in range(300)]
        calls = [put.send(None) for put in puts]
        lost = [(put, call) for put, call in zip(puts, calls) if call.endpoint == 0]
        self.assertGreater(len(lost), decide.BUDGET_MAX)
        for put, call in lost:
            put.send((call, LOST))
            self.assertNotEqual(put.send(None).endpoint, 0, "after a pause the put goes to another node")

    def test_a_pause_that_ends_too_late_leaves_the_reason_of_the_node(self) -> None:
        script = Scripted([])
        put = script.core.put(types.Put("k", "v"), script.now + 5)
        put.send((put.send(None), TOLD))
        script.now += 4.95
        with self.assertRaises(Unavailable) as raised:
            put.send(None)
        self.assertEqual(raised.exception.required, 2)


class HedgeTest(unittest.TestCase):
    def test_a_second_node_answers_for_a_silent_one(self) -> None:
        script = Scripted([SILENT, DONE])
        self.assertEqual(script.put().acks, 2)
        silent, other = script.asked
        self.assertNotEqual(silent, other)
        self.assertEqual(script.asked_at[1], script.asked_at[0] + decide.HEDGE_AFTER)
        self.assertEqual(script.cancelled, [silent])
        self.assertEqual(script.calls[0].request_id, script.calls[1].request_id)
        script.outcomes = [kv_pb2.GetResponse()]
        for _ in range(6):
            script.run(script.core.get(types.Get("k"), script.now + 5))
        self.assertNotIn(silent, script.asked[2:], "requests avoid the silent node")
        script.now += decide.AVOID_MAX
        for _ in range(3):
            script.run(script.core.get(types.Get("k"), script.now + 5))
        self.assertNotIn(silent, script.asked[8:], "time alone does not bring it back")
        script.core.probed(silent, cluster_pb2.IdentifyResponse())
        for _ in range(3):
            script.run(script.core.get(types.Get("k"), script.now + 5))
        self.assertIn(silent, script.asked[11:], "it has answered a probe")

    def test_a_slow_node_may_still_answer_first(self) -> None:
        script = Scripted([After(0.2, DONE), After(0.2, DONE)])
        script.put()
        slow, other = script.asked
        self.assertEqual(script.cancelled, [other])
        script.outcomes = [DONE]
        for _ in range(3):
            script.put()
        self.assertEqual(set(script.asked[2:]), {0, 1, 2}, "nobody is avoided")

    def test_only_requests_that_are_safe_to_repeat_are_hedged(self) -> None:
        cases: List[Tuple[Callable[[Core, float], Any], Any, bool]] = [
            (lambda core, end: core.get(types.Get("k"), end), kv_pb2.GetResponse(), True),
            (lambda core, end: core.delete(types.Delete("k"), end), kv_pb2.DeleteResponse(), True),
            (lambda core, end: core.put(types.Put("k", "v", request_id=b"0" * 16), end), DONE, True),
            (lambda core, end: core.put(types.Put("k", "v", request_id=None), end), DONE, False),
            (lambda core, end: core.get(types.Get("k"), end, Token(b"")), kv_pb2.GetResponse(), False),
            (lambda core, end: core.put(types.Put("k", "v"), end, Token(b"")), DONE, False),
            (lambda core, end: core.batch([], "default", end), kv_pb2.BatchResponse(), False),
            (lambda core, end: core.keyspaces(end), cluster_pb2.ListKeyspacesResponse(), False),
        ]
        for make, answer, hedged in cases:
            script = Scripted([After(0.5, answer)])
            script.run(make(script.core, script.now + 5))
            self.assertEqual(len(script.asked) > 1, hedged)

    def test_when_the_second_node_fails_a_third_one_is_asked(self) -> None:
        for failure in (BUSY, TOO_FEW, REFUSED, LOST):
            script = Scripted([SILENT, failure, DONE])
            script.put()
            self.assertEqual(len(set(script.asked)), 3)
            self.assertEqual(script.cancelled, script.asked[:1], "the first call goes on all the time")
            self.assertLess(script.now, 100.5)

    def test_two_nodes_at_most_are_asked_at_the_same_time(self) -> None:
        script = Scripted([After(2.5, LOST), SILENT, DONE])
        script.put()
        self.assertGreaterEqual(
            script.asked_at[2], 102.5, "the third one is asked when the first call has ended"
        )

    def test_the_first_node_can_answer_after_the_second_one_failed(self) -> None:
        script = Scripted([After(0.1, DONE), TOO_FEW], endpoints=2)
        script.put()
        self.assertEqual((len(script.asked), script.cancelled), (2, []))
        final = FailedAttempt("NOT_FOUND", "no keyspace", NO)
        script = Scripted([SILENT, final])
        with self.assertRaises(NotFound):
            script.run(script.core.get(types.Get("k"), script.now + 5))
        self.assertLess(script.now, 100.2, "no other node can help")

    def test_a_write_does_not_fail_while_the_first_node_may_apply_it(self) -> None:
        final = FailedAttempt("NOT_FOUND", "no keyspace", NO)
        self.assertEqual(Scripted([After(0.2, DONE), final]).put().acks, 2)
        with self.assertRaises(NotFound):
            Scripted([After(0.2, final), final]).put()
        with self.assertRaises(Unknown):
            Scripted([SILENT, final]).put()

    def test_a_write_stays_in_doubt_if_its_time_ends_just_after_a_hedge_was_allowed(self) -> None:
        # The clock jumps to the deadline when the client has decided to ask a second node.
        script = Scripted([SILENT])
        take_for_hedge = script.core._budget.take_for_hedge

        def take_slowly(now: float) -> bool:
            script.now += 5.0
            return take_for_hedge(now)

        with mock.patch.object(script.core._budget, "take_for_hedge", take_slowly), self.assertRaises(Unknown):
            script.put()
        self.assertEqual(len(script.asked), 1)

    def test_no_hedge_begins_just_before_the_deadline(self) -> None:
        script = Scripted([SILENT, DONE], timeout=decide.HEDGE_AFTER + 0.01)
        with self.assertRaises(Unknown):
            script.put()
        self.assertEqual(len(script.asked), 1)

    def test_hedges_take_from_the_budget_of_retries(self) -> None:
        script = Scripted([After(0.1, DONE)])
        for _ in range(300):
            script.put()
        # 300 puts of 0.1 s bring 30 retries each for their number and their time.
        self.assertLessEqual(len(script.asked), 300 + 20 + 30 + 31)
        self.assertGreater(len(script.asked), 300 + 20)

    def test_leaving_the_only_silent_node_needs_no_budget(self) -> None:
        endpoints, budget = Endpoints(3), Budget(1.0)
        while budget.take(1.0):
            pass
        attempts = decide.Attempts(0.0, 5.0, reads=True, repeatable=False, endpoints=3, hedged=True)
        attempts.in_progress.append(0)
        self.assertFalse(attempts.may_hedge(1.0, endpoints, budget), "all nodes are silent")
        endpoints.answered(1, 0.99)
        self.assertTrue(attempts.may_hedge(1.0, endpoints, budget))
        endpoints.answered(0, 0.99)
        self.assertFalse(attempts.may_hedge(1.0, endpoints, budget), "the node answers other requests")

    def test_a_request_leaves_a_node_that_falls_silent_after_it_was_sent(self) -> None:
        script = Scripted([SILENT, DONE])
        while script.core._budget.take(script.now):
            pass
        # Node 2 gets the put. It answers one more request after 20 ms, and node 1 one after 30 ms.
        script.core._endpoints.answered(2, script.now + 0.02)
        script.core._endpoints.answered(1, script.now + 0.03)
        script.put()
        self.assertEqual(script.asked, [2, 0])
        self.assertAlmostEqual(script.asked_at[1], 100.02 + decide.HEDGE_AFTER, delta=0.002)

    def test_without_another_healthy_node_there_is_no_hedge(self) -> None:
        script = Scripted([After(0.2, DONE)], endpoints=1)
        script.put()
        self.assertEqual(script.asked, [0])
        script = Scripted([REFUSED, After(0.2, DONE)], endpoints=2)
        script.put()
        self.assertEqual(len(script.asked), 2)


class FirstSentTest(unittest.TestCase):
    """The rules of proto/README.md, under "Request ids"."""

    def learn(self, script: Scripted) -> None:
        """Lets the client hear the clock of each node. All clocks show 7 s now."""
        outcomes = script.outcomes
        script.outcomes = [kv_pb2.PutResponse(clock=kv_pb2.ClockReading(process=9, at_us=7_000_000))]
        takes, script.takes = script.takes, 0.0
        for _ in range(3):
            script.put()
        script.outcomes, script.takes = outcomes, takes
        self.assertFalse(any(call.HasField("first_sent") for call in script.calls))
        script.calls.clear()
        script.asked_at.clear()

    def test_the_first_attempt_says_when_the_write_began(self) -> None:
        script = Scripted([DONE])
        self.learn(script)
        script.now += 2.5
        script.put()
        sent = script.calls[0].first_sent
        self.assertEqual((sent.process, sent.at_us), (9, 9_500_000))
        script.run(script.core.delete(types.Delete("k"), script.now + 5))
        self.assertTrue(script.calls[1].HasField("first_sent"))

    def test_each_attempt_tells_the_age_of_an_id_that_nobody_else_knows(self) -> None:
        script = Scripted([LOST, DONE], takes=0.25)
        script.put()
        first, second, *_ = script.calls
        self.assertEqual((first.HasField("age_ms"), first.age_ms), (True, 0))
        self.assertAlmostEqual(second.age_ms, (script.asked_at[1] - script.asked_at[0]) * 1000, delta=1)
        script.calls.clear()
        script.put(request_id=b"0" * 16)
        self.assertEqual({call.HasField("age_ms") for call in script.calls}, {False})

    def test_it_is_left_out_if_the_clock_or_the_id_may_be_wrong(self) -> None:
        script = Scripted([DONE])
        self.learn(script)
        script.put(request_id=b"0" * 16)
        script.put(request_id=None)
        script.now += decide.CLOCK_LIFETIME + 0.1
        script.put()
        self.assertFalse(any(call.HasField("first_sent") for call in script.calls))

    def test_later_attempts_leave_it_out_and_keep_their_distance(self) -> None:
        for outcome, soon in [(SILENT, False), (LOST, False), (REFUSED, True), (TOLD, True)]:
            script = Scripted([outcome, DONE], takes=0.001)
            self.learn(script)
            script.put()
            self.assertEqual([call.HasField("first_sent") for call in script.calls], [True, False], outcome)
            distance = script.asked_at[1] - script.asked_at[0]
            self.assertEqual(distance < decide.ALONE - 1e-9, soon, outcome)

    def test_a_new_connection_may_lead_to_another_node(self) -> None:
        endpoints = Endpoints(1)
        endpoints.note_clock(0, 9, 5_000_000, 50.0)
        self.assertEqual(endpoints.clock_at(0, 50.25), (9, 5_250_000))
        endpoints.failed(0, 51.0)
        self.assertIsNone(endpoints.clock_at(0, 51.0))


class OperationsTest(unittest.TestCase):
    def test_all_attempts_of_a_put_have_the_same_request_id(self) -> None:
        script = Scripted([LOST, BUSY, DONE])
        self.assertEqual(script.put().acks, 2)
        self.assertEqual(len({call.request_id for call in script.calls}), 1)
        self.assertEqual(len(script.calls[0].request_id), 16)
        self.assertEqual(len(set(script.asked)), 3, "each attempt asks a different node")
        other = Scripted([DONE])
        other.put()
        self.assertNotEqual(other.calls[0].request_id, script.calls[0].request_id)

    def test_without_a_request_id_a_lost_put_is_not_retried(self) -> None:
        script = Scripted([LOST, DONE])
        with self.assertRaises(Unknown) as raised:
            script.put(request_id=None)
        self.assertIs(raised.exception.applied, MAYBE)
        self.assertEqual(len(script.calls), 1)
        self.assertEqual(script.calls[0].request_id, b"")

    def test_the_deadline_holds_when_every_attempt_fails(self) -> None:
        for outcome, error in [
            (SILENT, Unknown),
            (REFUSED, Unavailable),
            (TOO_FEW, Unavailable),
            (BUSY, Overloaded),
        ]:
            script = Scripted([outcome])
            with self.assertRaises(error):
                script.put()
            self.assertLessEqual(script.now, 105.0 + 0.011, outcome)
            self.assertGreater(len(script.calls), 1 if outcome is SILENT else 2, outcome)

    def test_a_node_gets_less_time_than_the_attempt(self) -> None:
        script = Scripted([SILENT])
        with self.assertRaises(Unknown):
            script.put()
        self.assertEqual(script.calls[0].timeout_ms, 4500)
        ends = [at + call.timeout_ms / 1000 for at, call in zip(script.asked_at, script.calls)]
        self.assertLess(max(ends), 105.0)

    def test_retries_are_limited(self) -> None:
        script = Scripted([TOO_FEW], takes=0.0)
        for _ in range(100):
            with self.assertRaises(Unavailable):
                item = types.Put("k", "v")
                script.run(script.core.put(item, script.now + 0.2))
        self.assertLess(
            len(script.calls),
            100 + 20 + 10 + 30,
            "the number of retries is limited by the number of requests",
        )

    def test_errors_have_their_details(self) -> None:
        with self.assertRaises(NotFound) as raised:
            Scripted([FailedAttempt("NOT_FOUND", "no keyspace", NO)]).put()
        self.assertEqual(raised.exception.keyspace, "default")
        with self.assertRaises(Overloaded) as busy:
            Scripted([FailedAttempt("RESOURCE_EXHAUSTED", "busy", NO, retry_after=60.0)]).put()
        self.assertEqual(busy.exception.retry_after, 60.0)
        script = Scripted([FailedAttempt("UNAVAILABLE", "", NO)])
        with self.assertRaises(Unavailable) as none:
            script.run(script.core.put(types.Put("k", "v"), script.now))
        self.assertIs(none.exception.applied, NO)
        self.assertEqual(script.calls, [], "no node is asked after the deadline")

    def test_a_session_carries_its_token(self) -> None:
        script = Scripted([LOST, kv_pb2.PutResponse(session=b"one")])
        token = Token(b"")
        script.run(script.core.put(types.Put("k", "v"), script.now + 5, token))
        self.assertTrue(all(call.HasField("session") and call.session == b"" for call in script.calls))
        script.outcomes = [kv_pb2.GetResponse(session=b"two")]
        script.run(script.core.get(types.Get("k"), script.now + 5, token))
        self.assertEqual((script.calls[-1].session, token.token), (b"one", b"two"))

    def test_the_errors_of_other_ports_name_the_port_for_clients(self) -> None:
        of_http = "failed to connect to all addresses; connection attempt timed out before receiving SETTINGS frame"
        for code, message in ("UNIMPLEMENTED", ""), ("UNAVAILABLE", of_http):
            self.assertIn("listen.client", wire.failed_call(code, message, None).message)
        self.assertNotIn("listen.client", wire.failed_call("UNAVAILABLE", REFUSED.message, None).message)

    def test_endpoints_are_parsed(self) -> None:
        self.assertEqual(parse("a:1, b:2,"), ["a:1", "b:2"])
        self.assertEqual(parse(["a:1", "b:2"]), ["a:1", "b:2"])
        self.assertEqual(parse("http://a:1,b:2"), ["http://a:1", "b:2"])
        for wrong in "a:65536", "http://a:1":
            self.assertRaisesRegex(InvalidArgument, "must be host:port", parse, wrong)


if __name__ == "__main__":
    unittest.main()
