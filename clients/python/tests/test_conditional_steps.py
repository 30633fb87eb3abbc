"""Tests conditional writes, transactions, `update` and locks without a network. Each test chooses answers and times."""

from __future__ import annotations

import pickle
import time
import unittest
from typing import Any

import quoral
from quoral import Add, Applied, ConditionFailed, Delete, DeleteIf, Put, PutIf, Touch, Unknown, _transactions
from quoral import _wire as wire
from quoral._core import Call, Core, Operation, Scan, Wait
from quoral._decide import FailedAttempt
from quoral._lease import Lease
from quoral._rows import AllRows
from quoral._update import Update
from quoral.v1 import cluster_pb2, failure_pb2, kv_pb2

REFUSED = FailedAttempt("UNAVAILABLE", "too few replicas", Applied.NO)
LOST = FailedAttempt("UNAVAILABLE", "connection reset", Applied.MAYBE)
#: An unknown outcome that is not retried.
IN_DOUBT = FailedAttempt("DATA_LOSS", "", Applied.MAYBE)
APPLIED = kv_pb2.ConditionalResponse(applied=True, stamp=9)
UNCHANGED = kv_pb2.ConditionalResponse(current=kv_pb2.Sibling(value=b"other", stamp=7))
STORED = kv_pb2.BatchResponse(statuses=[kv_pb2.BatchStatus(put=kv_pb2.PutResponse())])
WRITES: list[Any] = [
    Put("a", "v"),
    Delete("b"),
    PutIf("c", "v", if_absent=True),
    DeleteIf("d", if_stamp=1),
    Add("e"),
    Touch("f"),
]


def found(value: str) -> kv_pb2.GetResponse:
    return kv_pb2.GetResponse(found=True, siblings=[kv_pb2.Sibling(value=value.encode(), stamp=5)])


def listing(conflicts: str) -> cluster_pb2.ListKeyspacesResponse:
    return cluster_pb2.ListKeyspacesResponse(keyspaces=[cluster_pb2.KeyspaceInfo(name="s", conflicts=conflicts)])


def refused_item(message: str) -> kv_pb2.BatchResponse:
    error = kv_pb2.RequestError(code=3, message=message, failure=failure_pb2.Failure(applied=failure_pb2.NO))
    return kv_pb2.BatchResponse(statuses=[kv_pb2.BatchStatus(error=error)])


class Steps(unittest.TestCase):
    def setUp(self) -> None:
        self.now = 0.0
        self.core = Core(["a:1", "b:1", "c:1"], 5.0, lambda: self.now, lambda: 0.0)

    def play(self, op: Operation[Any], *answers: Any, takes: float = 0.0) -> Any:
        """Returns the result or the error, and leaves the requests in `sent`. An answer is for the latest call, a pair
        names its call by number, and None is silence. Each answer `takes` some seconds."""
        calls: list[Call] = []
        left = list(answers)
        ended = None
        try:
            while True:
                effect = op.send(ended)
                if isinstance(effect, Call):
                    calls.append(effect)
                is_pause = isinstance(effect, Wait) and effect.patience is not None and not isinstance(left[0], tuple)
                answer = None if is_pause else left.pop(0)
                number, answer = answer if isinstance(answer, tuple) else (-1, answer)
                self.now += (effect.patience or 0.0) if answer is None else takes
                ended = None if answer is None else (calls[number], answer)
        except (StopIteration, quoral.QuoralError) as end:
            self.assertEqual(left, [], end)
            self.sent: list[Any] = [call.request for call in calls]
            return end.value if isinstance(end, StopIteration) else end

    def test_an_answer_of_fallbacks_is_flagged_or_not_asked_for(self) -> None:
        scan = Scan(self.core, kv_pb2.ScanRequest(key=b"cart"), None)
        self.play(scan.next_page(5.0), kv_pb2.ScanResponse(sloppy=True))
        self.assertTrue(scan.is_sloppy)
        answers = listing("siblings"), kv_pb2.GetResponse(sloppy=True), kv_pb2.DeleteResponse()
        self.assertTrue(self.play(self.core.delete(Delete("cart", keyspace="s"), 5.0), *answers).sloppy)
        self.play(AllRows(self.core, "cart", "s", b"", None, None).run(), kv_pb2.ScanResponse())
        self.assertTrue(self.sent[0].HasField("sloppy") and not self.sent[0].sloppy)

    def test_an_empty_context_is_sent_in_a_form_that_covers_nothing(self) -> None:
        for request_id in ("auto", None):
            request = wire.delete_request(Delete("cart", context=b"", request_id=request_id))
            self.assertEqual((request.context, request.request_id[:2]), (b"", wire.TIMED_ID))
        self.assertEqual(wire.delete_request(Delete("cart", context=b"", request_id=bytes(16))).context, b"none")

    def test_a_keyspace_that_one_node_does_not_list_may_exist(self) -> None:
        error = self.play(self.core.has_feed("new", 5.0), listing("lww"), found("v"))
        self.assertIsInstance(error, quoral.Unavailable)

    def firsts(self) -> list[bool]:
        return [wire.inner(request).first_attempt for request in self.sent]


class AttemptsTest(Steps):
    def test_an_attempt_is_first_until_one_may_have_been_applied(self) -> None:
        for item in WRITES:
            send: Any = {Put: self.core.put, Delete: self.core.delete}.get(type(item), self.core.conditional)
            self.assertIsInstance(self.play(send(item, 5), REFUSED, LOST, REFUSED, IN_DOUBT), Unknown)
            self.assertEqual(self.firsts(), [True, True, False, False], item)
            (request_id,) = {wire.inner(request).request_id for request in self.sent}
            self.assertEqual((len(request_id), request_id[:2]), (16, b"\x51\xc5"))
            self.assertAlmostEqual(int.from_bytes(request_id[2:8], "big") / 1000, time.time(), delta=600)

    def test_a_chosen_id_is_never_first_and_a_write_without_one_is_not_repeated(self) -> None:
        self.play(self.core.conditional(Add("k", request_id=bytes(16)), 5), APPLIED)
        self.assertEqual(self.firsts(), [False])
        for no_id in (None, b""):
            self.assertIsInstance(self.play(self.core.conditional(Add("k", request_id=no_id), 5), LOST), Unknown)

    def test_after_a_hedge_the_first_attempt_is_believed_only_if_it_was_applied(self) -> None:
        not_a_number = FailedAttempt("INVALID_ARGUMENT", "not a number", Applied.NO)
        cases: list[tuple[list[Any], type]] = [
            ([(0, APPLIED)], quoral.Added),
            ([(0, UNCHANGED), (1, APPLIED)], quoral.Added),
            ([(0, not_a_number), (1, APPLIED)], quoral.Added),
            ([(0, UNCHANGED), (1, IN_DOUBT)], Unknown),
            ([(1, IN_DOUBT), (0, not_a_number)], Unknown),
            ([(1, IN_DOUBT), (0, UNCHANGED), (2, APPLIED)], quoral.Added),
            ([(1, UNCHANGED)], ConditionFailed),
        ]
        for answers, kind in cases:
            self.setUp()
            self.assertIsInstance(self.play(self.core.conditional(Add("k"), 5), None, *answers), kind)
            self.assertEqual(self.firsts(), [True] + [False] * (len(self.sent) - 1))

    def test_the_late_answer_of_a_hedged_read_is_not_taken_for_that_of_the_write(self) -> None:
        delete = self.core.delete(Delete("k", "s"), 5)
        answers = [listing("siblings"), None, found("v"), (1, found("v")), (3, kv_pb2.DeleteResponse(stamp=9))]
        self.assertEqual(self.play(delete, *answers).stamp, 9)

    def test_items_of_a_repeated_batch_are_not_first_and_their_errors_are_unknown(self) -> None:
        self.play(self.core.batch(WRITES, "default", 5), REFUSED, LOST, IN_DOUBT)
        firsts = [{wire.inner(item).first_attempt for item in batch.items} for batch in self.sent]
        self.assertEqual(firsts, [{True}, {True}, {False}])
        self.assertIsInstance(self.play(self.core.batch([Add("k")], "s", 5), LOST, refused_item(""))[0], Unknown)

    def test_a_batch_is_not_repeated_if_that_could_change_the_order_of_a_key(self) -> None:
        self.assertIsInstance(self.play(self.core.batch([Add("k", max=1), Put("k", "0", "s")], "s", 5), LOST), Unknown)

    def test_a_failed_condition_can_be_pickled(self) -> None:
        failed = self.play(self.core.put(WRITES[2], 5), UNCHANGED)
        self.assertEqual(pickle.loads(pickle.dumps(failed)).value, b"other")


class UpdateTest(Steps):
    def setUp(self) -> None:
        super().setUp()
        self.update = Update(self.core, Put("k", b"", "s"), None, 5, None)
        self.play(self.update.read(), found("old"))

    def test_it_goes_on_after_a_lost_race_but_not_after_an_unknown_outcome(self) -> None:
        self.assertIsNone(self.play(self.update.write("new"), listing("cas"), UNCHANGED))
        self.assertEqual((self.sent[1].condition.stamp, self.update.values), (5, [b"other"]))
        self.assertIsNone(self.play(self.update.write("new"), UNCHANGED, found("third")))
        self.assertEqual((self.sent[0].condition.stamp, self.update.values), (7, [b"third"]))
        self.assertIsInstance(self.play(self.update.write("new"), IN_DOUBT), Unknown)

    def test_it_ends_at_its_deadline(self) -> None:
        self.assertIsInstance(self.play(self.update.write("v"), listing("cas"), UNCHANGED, takes=2.5), ConditionFailed)

    def test_it_has_a_condition_if_the_policy_is_unknown(self) -> None:
        self.play(self.update.write("new"), cluster_pb2.ListKeyspacesResponse(), APPLIED)
        self.assertEqual(self.sent[1].condition.stamp, 5)


class AllRowsTest(Steps):
    def row(self, *values: bytes) -> kv_pb2.ScanResponse:
        siblings = [kv_pb2.Sibling(value=value) for value in values]
        return kv_pb2.ScanResponse(entries=[kv_pb2.ScanEntry(key=b"k", siblings=siblings, context=b"c")])

    def test_nothing_is_deleted_while_the_policy_is_unknown(self) -> None:
        none = cluster_pb2.ListKeyspacesResponse()
        error = self.play(AllRows(self.core, "k", "s", b"", None, 5).run(), none, none, self.row(b"v"))
        self.assertIsInstance(error, quoral.Unavailable)

    def test_large_siblings_get_several_batches(self) -> None:
        answers = listing("siblings"), self.row(*[bytes(13 << 20)] * 3), *[STORED] * 3
        self.assertEqual(self.play(AllRows(self.core, "k", "s", b"", 60, 5).run(), *answers), 1)

    def test_an_error_after_a_write_does_not_say_that_nothing_was_applied(self) -> None:
        answers = listing("siblings"), self.row(b"a", b"b"), STORED, refused_item("full; nothing was applied")
        error = self.play(AllRows(self.core, "k", "s", b"", 60, 5).run(), *answers)
        self.assertEqual((error.applied, "nothing" in error.message), (Applied.MAYBE, False))


class LeaseTest(Steps):
    def setUp(self) -> None:
        super().setUp()
        self.lease = Lease(self.core, "k", "s", b"", ttl=30, wait=0)

    def test_its_time_counts_from_the_start_of_the_last_successful_renewal(self) -> None:
        self.assertIsNone(self.play(self.lease.acquire(), APPLIED))
        self.now = 10
        self.play(self.lease.renew(), APPLIED, takes=4)
        self.play(self.lease.renew(), IN_DOUBT)
        self.now = 36.9
        self.assertIsNone(self.lease.loss())
        self.assertIsNone(self.play(self.lease.renew(), APPLIED, takes=0.2), "a late answer does not bring it back")
        self.assertIn("not renewed in time", self.play(self.lease.release(), APPLIED))

    def test_the_own_text_resolves_an_unknown_acquisition(self) -> None:
        self.assertEqual(self.play(self.lease.acquire(), IN_DOUBT), 0)
        self.assertIsNone(self.play(self.lease.acquire(), found(self.lease.owner), APPLIED))
        self.assertEqual((self.lease.token, self.lease.loss()), (5, None))
        self.assertEqual(self.sent[1].condition.value, self.lease.owner.encode())

    def test_an_acquisition_that_stays_unknown_says_so_and_is_released(self) -> None:
        self.play(self.lease.acquire(), IN_DOUBT)
        self.assertIsInstance(self.play(self.lease.acquire(), found("other")), Unknown)
        self.play(self.lease.release(), UNCHANGED)
        self.assertEqual(self.sent[0].condition.value, self.lease.owner.encode())


class TransactionsTest(Steps):
    HELD = FailedAttempt("UNAVAILABLE", "a transaction holds the key", Applied.NO)

    def transact(self, *answers: Any, action: Any = WRITES[0], request_id: Any = "auto", takes: float = 0.0) -> Any:
        return self.play(_transactions.write(self.core, [action], "s", request_id, self.now + 5), *answers, takes=takes)

    def test_a_held_key_is_tried_again_with_the_same_id(self) -> None:
        refused = self.transact(self.HELD, LOST, kv_pb2.TransactResponse(results=[kv_pb2.TransactResult(failed=True)]))
        self.assertEqual(pickle.loads(pickle.dumps(refused)).failed, [0])
        self.assertEqual(len({request.request_id for request in self.sent}), 1)

    def test_the_error_covers_all_attempts(self) -> None:
        self.assertIsInstance(self.transact(self.HELD, self.HELD, takes=3), quoral.Unavailable)
        self.assertIsInstance(self.transact(LOST, self.HELD, takes=3), Unknown)
        self.assertIsInstance(self.transact(LOST, request_id=None), Unknown)

    def test_mistakes_are_refused_before_anything_is_sent(self) -> None:
        self.assertIn("actions[0]: request_id", self.transact(action=Add("a", request_id=bytes(16))).message)
        with self.assertRaisesRegex(TypeError, "Touch"):
            self.transact(action=Touch("a"))
        with self.assertRaisesRegex(TypeError, "list of keys"):
            self.play(_transactions.read(self.core, "key", "s", 5))
