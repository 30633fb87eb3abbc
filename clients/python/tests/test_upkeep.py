"""Tests names, probes and suspects without a network."""

from __future__ import annotations

import logging
import threading
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import grpc
from test_decide import BUSY, DONE, LOST, REFUSED, SILENT, After, Scripted

from quoral import Applied, QuoralError
from quoral import _upkeep as upkeep
from quoral._core import Core
from quoral._credentials import Credentials
from quoral._decide import HEDGE_AFTER, LARGE_BYTES, LONG_SILENCE, Endpoints, FailedAttempt
from quoral._directory import Directory, host_and_port
from quoral._distance import MEASURE_EVERY, WINDOW, RoundTrips
from quoral._forks import GUARD
from quoral._monitor import Monitor
from quoral._upkeep import Upkeep
from quoral.conditional import PutIf
from quoral.types import Put
from quoral.v1 import cluster_pb2, kv_pb2


class UpkeepTest(unittest.TestCase):
    def begin(self, *given: str) -> None:
        self.directory = Directory(given)
        self.endpoints = Endpoints(len(given))
        self.upkeep = Upkeep(self.directory, self.endpoints)

    def up(self) -> list[str]:
        return [self.directory.addresses[endpoint] for endpoint in self.endpoints.up_besides([])]

    def answer_probes(self, now: float) -> None:
        for endpoint in self.upkeep.work(now).probes:
            self.upkeep.probed(endpoint, True, now)

    def test_given_names_behind_one_proxy_stay_apart(self) -> None:
        directory = Directory(["n1:1", "n2:1"])
        directory.found("n2:1", ["10.0.0.1:1"])
        directory.found("n1:1", ["10.0.0.1:1"])
        self.assertEqual({directory.names[endpoint] for endpoint in directory.given()}, {"n1:1", "n2:1"})
        directory.found("n2:1", ["10.0.0.1:1", "10.0.0.2:1"])
        addresses = {directory.addresses[endpoint] for endpoint in directory.given()}
        self.assertEqual(addresses, {"10.0.0.1:1", "10.0.0.2:1"}, "a name for all nodes is no proxy")

    def test_only_names_with_a_port_are_looked_up(self) -> None:
        self.assertEqual(host_and_port("n-1.db:7400"), ("n-1.db", 7400))
        for other in "10.0.0.1:7400", "[::1]:7400", "dns:///db:7400", "unix:/run/db", "db", "db:99999":
            self.assertIsNone(host_and_port(other), other)

    def test_a_name_is_followed_to_its_addresses(self) -> None:
        self.begin("db:1")
        self.assertEqual(self.upkeep.work(0.0).lookups, ["db:1"])
        self.upkeep.found("db:1", ["10.0.0.1:1", "10.0.0.2:1"], 0.0)
        self.assertEqual(self.up(), ["10.0.0.1:1", "10.0.0.2:1"])
        self.assertEqual(self.upkeep.work(1.0).lookups, [])
        self.endpoints.lose(1, 1.0)
        self.assertEqual(self.upkeep.work(1.0).lookups, ["db:1"], "a node is down")
        self.upkeep.found("db:1", [], 1.0)
        self.assertEqual(self.endpoints.count, 2, "a failed lookup keeps the addresses")
        self.assertEqual(self.upkeep.work(1.0 + upkeep.ROUND_MIN).lookups, ["db:1"])
        self.upkeep.found("db:1", ["10.0.0.3:1", "10.0.0.2:1"], 2.0)
        self.assertEqual(self.up(), ["10.0.0.2:1"])
        self.answer_probes(2.0)
        self.assertEqual(self.up(), ["10.0.0.2:1", "10.0.0.3:1"])
        self.assertEqual(set(self.directory.names), {"db:1"})

    def test_a_name_that_only_grpc_can_look_up_stays_an_endpoint(self) -> None:
        self.begin("db:1")
        self.upkeep.found("db:1", [], 0.0)
        self.assertEqual(self.up(), ["db:1"])

    def test_names_with_the_same_address_share_an_endpoint(self) -> None:
        self.begin("10.0.0.1:1")
        self.upkeep.set_members(["n1:1", "n2:1"], 0.0)
        self.upkeep.found("n1:1", ["10.0.0.1:1"], 0.0)
        self.upkeep.found("n2:1", ["10.0.0.2:1"], 0.0)
        self.assertEqual((self.directory.by_name["n1:1"], self.endpoints.usable), ([0], [0]))
        self.answer_probes(0.0)
        self.assertEqual(self.up(), ["10.0.0.1:1", "10.0.0.2:1"])
        self.upkeep.set_members(["n1:1"], 1.0)
        self.assertEqual(self.up(), ["10.0.0.1:1"])

    def test_a_suspect_is_down_only_if_a_witness_answers_much_sooner(self) -> None:
        for witness_takes, is_down in (0.001, True), (0.4, False), (None, False):
            self.begin("10.0.0.1:1", "10.0.0.2:1")
            self.assertTrue(self.upkeep.suspect(0, 0.0))
            self.assertEqual(self.upkeep.work(0.0).probes, [0])
            self.assertEqual(self.upkeep.work(self.upkeep.due_at).probes, [1])
            if witness_takes:
                self.upkeep.probed(1, True, upkeep.WITNESS_AFTER + witness_takes)
            self.upkeep.work(0.5)
            self.assertEqual(0 in self.endpoints.down, is_down, witness_takes)
            self.upkeep.probed(0, True, 0.6)
            self.assertFalse(self.endpoints.down)


class DistanceTest(unittest.TestCase):
    def begin(self, *round_trips: float) -> None:
        """Lets the client learn one node for each round trip, and answers its probes until it pauses."""
        addresses = [f"10.0.0.{number}:1" for number in range(len(round_trips))]
        self.core = Core(addresses[:1], 5.0, lambda: 0.0)
        self.endpoints, self.upkeep = self.core._endpoints, self.core.upkeep
        self.upkeep.set_members(addresses, 0.0)
        while probes := self.upkeep.work(0.0).probes:
            for endpoint in probes:
                self.core.probed(endpoint, cluster_pb2.IdentifyResponse(cluster_id="shop"), round_trips[endpoint])

    def picked(self, *tried: int, homes: tuple[int, ...] = ()) -> set[int]:
        return {self.endpoints.pick(0.0, set(tried), homes) for _ in range(6)}

    def test_a_far_node_is_asked_only_if_the_nearer_ones_have_failed(self) -> None:
        self.begin(0.15, 0.08, 0.001)
        self.assertEqual([self.picked(), self.picked(homes=(0, 1)), self.picked(2)], [{2}, {2}, {1}])
        self.endpoints.lose(2, 0.0)
        self.endpoints.failed(1, 0.0)
        self.assertEqual(self.picked(), {0})

    def test_the_nodes_of_one_data_centre_take_turns_from_any_distance(self) -> None:
        for round_trips, probed_again in ((0.0001, 0.0039, 0.002), []), ((0.030, 0.036, 0.031), [0, 1, 2]):
            self.begin(*round_trips)
            self.assertEqual((self.picked(), self.picked(homes=(1,))), ({0, 1, 2}, {1}))
            self.assertEqual(self.upkeep.work(MEASURE_EVERY).probes, probed_again)

    def test_a_busy_time_adds_no_distance_but_a_new_route_does(self) -> None:
        trips = RoundTrips()
        steps = (19, 0.01, None), (2, 0.01, 0.01), (WINDOW - 21, 0.08, 0.01), (21, 0.08, 0.08), (1, 0.003, 0)
        for count, took, distance in *steps, (99, 1, 0):
            for _ in range(count):
                trips.add(took)
            self.assertEqual(trips.distance, distance, (count, took))

    def test_uneven_round_trips_show_no_distance(self) -> None:
        trips = RoundTrips()
        for step in range(100):
            trips.add((8 + step % 40) / 1000)
            self.assertIsNone(trips.distance)
        self.assertEqual(trips.pause(), MEASURE_EVERY)

    def test_a_far_suspect_has_time_for_its_answer(self) -> None:
        self.begin(0.22, 0.001)
        self.upkeep.suspect(0, 0.0)
        self.upkeep.work(upkeep.WITNESS_AFTER)
        self.upkeep.probed(1, True, upkeep.WITNESS_AFTER + 0.001)
        for now, is_down in (0.5, False), (0.9, True):
            self.upkeep.work(now)
            self.assertEqual(0 in self.endpoints.down, is_down, now)

    def test_a_slow_probe_that_began_early_is_a_slow_witness(self) -> None:
        self.begin(0.001, 0.001)
        self.upkeep.suspect(0, 0.0)
        self.upkeep.work(upkeep.WITNESS_AFTER)
        self.upkeep.probed(1, True, upkeep.WITNESS_AFTER + 0.001, took=0.2)
        self.upkeep.work(0.5)
        self.assertNotIn(0, self.endpoints.down)

    def test_one_quick_answer_does_not_make_the_other_nodes_far(self) -> None:
        self.begin(0.0042, 0.0039, 0.0042)
        self.assertEqual(self.picked(), {0, 1, 2})

    def test_a_far_node_leaves_time_for_a_hedge(self) -> None:
        script = Scripted([SILENT, DONE], endpoints=2)
        script.core._endpoints.distances.update({0: 60.0, 1: 0.0})
        script.put()
        self.assertEqual(script.asked, [1, 0])

    def test_a_hedge_waits_for_two_more_round_trips_to_the_farthest_node(self) -> None:
        script = Scripted([SILENT, DONE], endpoints=2)
        script.core._endpoints.distances.update({0: 0.08, 1: 0.0})
        script.put()
        self.assertEqual(script.asked, [1, 0])
        self.assertAlmostEqual(script.asked_at[1] - script.asked_at[0], HEDGE_AFTER + 0.16)


class AddressesTest(unittest.TestCase):
    def test_a_mistake_with_tls_ends_a_request_although_another_address_of_the_name_is_closed(self) -> None:
        untrusted = FailedAttempt("UNAVAILABLE", "not trusted", Applied.NO, sent=False, is_tls_mistake=True)
        script = Scripted([REFUSED, untrusted, DONE], endpoints=1)
        script.core.upkeep.unresolved.add("n0")
        script.core.upkeep.found("n0", ["[::1]:1", "127.0.0.1:1"], script.now)
        with self.assertRaisesRegex(QuoralError, "not trusted"):
            script.put()
        # Another name may lead to a node that is restarting.
        Scripted([REFUSED, untrusted, DONE], endpoints=2).put()


@mock.patch("quoral._monitor.PROBE_TIMEOUT", 120)
class ProbeTest(unittest.TestCase):
    def serve(self, **methods: Callable[..., bytes]) -> tuple[str, grpc.Channel]:
        handlers = {name: grpc.unary_unary_rpc_method_handler(method) for name, method in methods.items()}
        service = grpc.method_handlers_generic_handler("quoral.v1.Cluster", handlers)
        server = grpc.server(ThreadPoolExecutor(1), [service])
        address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        server.start()
        self.addCleanup(server.stop, None)
        channel = grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)])
        self.addCleanup(channel.close)
        return address, channel

    def test_a_member_is_used_only_after_it_has_told_its_cluster(self) -> None:
        def identify(*_: object) -> bytes:
            return cluster_pb2.IdentifyResponse(cluster_id="shop").SerializeToString()

        # The second server is no node.
        for (address, channel), usable in (self.serve(Identify=identify), [0, 1]), (self.serve(), [0]):
            core = Core(["given"], 5.0)
            core.upkeep.set_members([address], 0.0)
            Monitor(core, Credentials())._probe(1, channel)
            self.assertEqual(core._endpoints.usable, usable)

    def test_a_fork_ends_a_probe_and_does_not_blame_its_node(self) -> None:
        is_asked, may_answer = threading.Event(), threading.Event()

        def hang(*_: object) -> bytes:
            is_asked.set()
            may_answer.wait()
            return b""

        address, channel = self.serve(Identify=hang)
        self.addCleanup(may_answer.set)
        core = Core([address], 5.0)
        probe = threading.Thread(target=Monitor(core, Credentials())._probe, args=(0, channel), daemon=True)
        probe.start()
        self.assertTrue(is_asked.wait(60))
        GUARD.pause()
        self.addCleanup(GUARD.resume)
        probe.join(30)
        self.assertEqual((probe.is_alive(), core.down()), (False, set()))


class SlowRequestsTest(unittest.TestCase):
    def lose_suspects(self, script: Scripted) -> None:
        """Lets each node count as down as soon as it is a suspect."""
        script.core.upkeep.suspect = lambda endpoint, now: script.core._endpoints.lose(endpoint, now)

    def test_a_large_put_is_sent_again_only_after_its_node_is_down(self) -> None:
        large = Put("k", "v" * 2 * LARGE_BYTES)
        script = Scripted([After(4.0, DONE)])
        script.run(script.core.put(large, script.now + 5))
        self.assertEqual(len(script.asked), 1)
        script = Scripted([SILENT, DONE])
        self.lose_suspects(script)
        script.run(script.core.put(large, script.now + 5))
        self.assertAlmostEqual(script.asked_at[1], 100 + HEDGE_AFTER + LONG_SILENCE, delta=1.1 * HEDGE_AFTER)

    def test_a_batch_leaves_a_node_that_is_up_but_stuck_after_half_of_its_time(self) -> None:
        script = Scripted([SILENT, kv_pb2.BatchResponse()])
        script.run(script.core.batch([], "default", script.now + 5))
        self.assertAlmostEqual(script.asked_at[1], 102.5, delta=1.1 * HEDGE_AFTER)

    def test_a_failed_condition_in_a_batch_is_not_believed_while_its_hedge_can_take_effect(self) -> None:
        def answer(applied: bool) -> kv_pb2.BatchResponse:
            return kv_pb2.BatchResponse(statuses=[{"conditional": {"applied": applied}}])

        script = Scripted([After(0.2, answer(False)), After(0.2, answer(True))])
        self.lose_suspects(script)
        [outcome] = script.run(script.core.batch([PutIf("k", "v", if_absent=True)], "default", script.now + 5))
        self.assertNotIsInstance(outcome, Exception)

    def test_a_batch_whose_answer_was_set_aside_counts_as_applied(self) -> None:
        items = [Put("a", "v"), PutIf("b", "v", if_absent=True)]
        answer = kv_pb2.BatchResponse(statuses=[{"put": {}}, {"conditional": {"applied": False}}])
        script = Scripted([After(0.2, answer), After(0.2, BUSY), BUSY])
        self.lose_suspects(script)
        with self.assertRaises(QuoralError) as raised:
            script.run(script.core.batch(items, "default", script.now + 5))
        self.assertIs(raised.exception.applied, Applied.MAYBE)
        self.assertEqual([call.items[0].put.first_attempt for call in script.calls[:3]], [True, False, False])

    def test_a_handler_that_raises_fails_no_request(self) -> None:
        logger, broken = logging.getLogger("quoral"), logging.Handler()
        with self.assertLogs(logger, logging.DEBUG) as logged:
            # The base class raises NotImplementedError.
            logger.addHandler(broken)
            script = Scripted([LOST, DONE])
            script.put()
        self.assertIn(f"node n{script.asked[0]}: UNAVAILABLE", logged.output[0])


if __name__ == "__main__":
    unittest.main()
