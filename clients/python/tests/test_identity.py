"""Tests that a client stays in its cluster when a node of another one gets an address that it knows."""

from __future__ import annotations

import asyncio
import shutil
import unittest
from dataclasses import dataclass, field
from typing import Any

import quoral
from cluster import Cluster
from quoral import Applied, Put, aio
from quoral import _wire as wire
from quoral._core import Call, Core, Wait
from quoral._decide import FailedAttempt
from quoral._identity import ASK_AGAIN_AFTER, QUESTION_AWAITED, TRUSTED_FOR, KnownCluster
from quoral._route import REFRESH_EVERY
from quoral.v1 import cluster_pb2


@dataclass
class Node:
    """A fake node that serves every call, whichever cluster the call names."""

    cluster_id: str
    founding_id: str = "1"
    #: Seconds until each answer.
    delay: float = 0.001
    #: The addresses that `Status` reports.
    members: list[str] = field(default_factory=list)
    puts: list[Call] = field(default_factory=list)

    def answer(self, call: Call) -> Any:
        if call.method is wire.IDENTIFY:
            return cluster_pb2.IdentifyResponse(cluster_id=self.cluster_id, founding_id=self.founding_id)
        if call.method is wire.LAYOUT:
            return cluster_pb2.LayoutResponse(cluster_id=self.cluster_id)
        if call.method is wire.STATUS:
            nodes = [cluster_pb2.NodeStatus(node_id=at, client_address=at, state="alive") for at in self.members]
            return cluster_pb2.StatusResponse(cluster_id=self.cluster_id, nodes=nodes)
        if call.method is wire.PUT:
            self.puts.append(call)
        return call.method.response()


class Network:
    """Carries out operations on fake nodes, with a simulated clock. The client is given all their addresses."""

    def __init__(self, **nodes: Node) -> None:
        self.now = 0.0
        self.nodes: dict[str, Node] = nodes
        self.core = Core(list(nodes), 5.0, lambda: self.now, lambda: 0.25, known_cluster=KnownCluster())

    def put(self, times: int = 1) -> None:
        for _ in range(times):
            self.run(self.core.put(Put("k", "v"), self.now + 5.0))

    def run(self, op: Any) -> None:
        in_progress: list[tuple[float, Call, Any]] = []
        ended = None
        try:
            while True:
                effect = op.send(ended)
                if isinstance(effect, Call):
                    node = self.nodes.get(self.core.names[effect.endpoint])
                    if node is None:
                        refused = FailedAttempt("UNAVAILABLE", "refused", Applied.NO, sent=False)
                        in_progress.append((self.now, effect, refused))
                    else:
                        in_progress.append((self.now + node.delay, effect, node.answer(effect)))
                in_progress.sort(key=lambda call: call[0])
                if effect.patience is not None and (not in_progress or in_progress[0][0] > self.now + effect.patience):
                    self.now += effect.patience
                    ended = None
                else:
                    self.now, ended = in_progress[0][0], in_progress.pop(0)[1:]
        except StopIteration:
            pass


class FakeNodesTest(unittest.TestCase):
    def test_endpoints_of_two_clusters_lead_into_one_of_them(self) -> None:
        for a, b in [(Node("shop"), Node("staging")), (Node("shop", "1"), Node("shop", "2"))]:
            Network(a=a, b=b).put(10)
            self.assertEqual({len(a.puts), len(b.puts)}, {10, 0})

    def test_a_node_without_a_founding_id_belongs_to_any_founding(self) -> None:
        a, b = Node("shop", "1"), Node("shop", "")
        Network(a=a, b=b).put(10)
        self.assertEqual((len(a.puts), len(b.puts)), (5, 5))
        self.assertEqual(b.puts[-1].metadata, (("quoral-cluster", "shop/1"),))

    def test_a_founding_id_that_comes_later_is_learnt(self) -> None:
        node = Node("shop", "")
        network = Network(a=node)
        network.put()
        node.founding_id = "1"
        network.now += ASK_AGAIN_AFTER
        network.put()
        self.assertEqual([call.metadata[0][1] for call in node.puts], ["shop", "shop/1"])

    def test_an_endpoint_is_checked_again_after_a_failure_and_after_a_pause(self) -> None:
        for notices_failure in (True, False):
            network = Network(a=Node("shop"), b=Node("shop"))
            network.put(2)
            del network.nodes["b"]
            if notices_failure:
                network.put(2)
                network.now += 1.0
                network.core.upkeep.probed(1, True, network.now)
            else:
                network.now += TRUSTED_FOR
            stranger = network.nodes["b"] = Node("staging")
            network.put(4)
            del network.nodes["a"]
            with self.assertRaisesRegex(quoral.OtherCluster, "b: .* staging/1, .* shop/1"):
                network.put()
            self.assertEqual(stranger.puts, [])

    def test_a_slow_check_is_hedged_and_the_write_is_sent_once(self) -> None:
        # The client begins with b. That one answers while a has the write in hand.
        slow, fast = Node("shop", "1", delay=0.13), Node("shop", "1", delay=0.04)
        network = Network(a=fast, b=slow)
        network.put()
        self.assertGreater(network.now, slow.delay)
        self.assertEqual((len(slow.puts), len(fast.puts)), (0, 1))

    def test_requests_at_the_same_time_ask_an_endpoint_once(self) -> None:
        node = Node("shop", "1")
        core = Network(a=node).core
        first, second = core.put(Put("k", "v"), 5.0), core.put(Put("k", "v"), 5.0)
        question = next(first)
        assert isinstance(question, Call)
        self.assertIsInstance(next(second), Wait)
        for effect in (first.send((question, node.answer(question))), second.send(None)):
            assert isinstance(effect, Call)
            self.assertIs(effect.method, wire.PUT)

    def test_a_request_does_not_wait_for_ever_for_the_questions_of_others(self) -> None:
        network = Network(a=Node("shop", "1"))
        waiting = None
        effect = None
        for _ in range(3):
            # On a busy event loop another request can come first each time.
            self.assertIsInstance(next(network.core.put(Put("k", "v"), 60.0)), Call)
            waiting = waiting or network.core.put(Put("k", "v"), 60.0)
            effect = waiting.send(None)
            if isinstance(effect, Call):
                break
            network.now += QUESTION_AWAITED
        assert isinstance(effect, Call)
        self.assertEqual((effect.method, network.now), (wire.IDENTIFY, QUESTION_AWAITED))

    def test_a_node_that_has_left_is_not_used_any_more(self) -> None:
        members = ["a", "b"]
        network = Network(a=Node("shop", "1", members=members))
        learnt = network.nodes["b"] = Node("shop", "1", members=members)
        network.run(network.core.refresh())
        network.core.probed(1, cluster_pb2.IdentifyResponse(cluster_id="shop"))
        network.put(4)
        self.assertEqual(len(learnt.puts), 2)
        members.remove("b")
        network.now += REFRESH_EVERY
        network.run(network.core.refresh())
        network.put(4)
        self.assertEqual(len(learnt.puts), 2)


class RealNodeTest(unittest.TestCase):
    def test_no_client_writes_into_a_new_cluster_with_an_equal_configuration(self) -> None:
        cluster = Cluster(nodes=1)
        self.addCleanup(cluster.stop)

        async def run() -> None:
            with quoral.Client(cluster.endpoints, timeout=30) as blocking:
                async with aio.Client(cluster.endpoints, timeout=30) as awaiting:
                    blocking.put("k", "v")
                    await awaiting.put("k", "v")
                    cluster.kill(0)
                    shutil.rmtree(cluster.folder / "n1" / "data")
                    (cluster.folder / "n1" / "quoral.toml.cluster").unlink()
                    cluster.start(0)
                    cluster.await_alive()
                    errors: list[object] = []
                    # The first requests may end before gRPC has connected again.
                    while not errors or not all(isinstance(error, quoral.OtherCluster) for error in errors):
                        with self.assertRaises(quoral.QuoralError) as first:
                            blocking.put("k", "v", timeout=0.5)
                        with self.assertRaises(quoral.QuoralError) as second:
                            await awaiting.put("k", "v", timeout=0.5)
                        errors = [first.exception, second.exception]

        asyncio.run(asyncio.wait_for(run(), 60))
        with quoral.Client(cluster.endpoints, timeout=30) as new:
            self.assertFalse(new.get("k").found)


if __name__ == "__main__":
    unittest.main()
