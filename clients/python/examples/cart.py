"""The shopping cart of the Dynamo paper: during a network partition, two devices add items to the same cart.

This command starts a cluster of four nodes on this machine. It lets only one half of them run, then only the
other half:

    python cart.py --quoral target/release/quoral

This command uses your cluster, and asks you to cut its network and to repair it:

    python cart.py --left 10.0.0.1:7400,10.0.0.2:7400 --right 10.0.1.1:7400,10.0.1.2:7400

Each side needs two nodes. It works because of two settings of the keyspace. With `sloppy` a side accepts a
write even if most of the cart's home replicas are on the other side. With `siblings` both versions of the
cart are kept until a client that has read both writes the merged one.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import pathlib
import subprocess
import tempfile
import time
import uuid
from typing import Dict, Iterator, List, Protocol, Sequence, Set

import quoral

KEYSPACE = "carts"
#: Seconds that a request may take. This is long, because nodes must start and find each other first.
TIMEOUT = 60.0


class Cluster(Protocol):
    """A cluster whose network can be cut into two sides."""

    @property
    def left(self) -> Sequence[str]:
        """Endpoints of the left side."""

    @property
    def right(self) -> Sequence[str]:
        """Endpoints of the right side."""

    def only_left(self) -> None:
        """Makes only the left side reachable."""

    def only_right(self) -> None:
        """Makes only the right side reachable."""

    def whole(self) -> None:
        """Connects both sides again."""


def items(cart: bytes) -> Set[str]:
    return set(json.loads(cart))


def merged(carts: List[bytes]) -> Set[str]:
    """The items of all carts. (So an item that was removed on only one side comes back, as in the paper.)"""
    return set().union(*map(items, carts))


def packed(cart: Set[str]) -> bytes:
    return json.dumps(sorted(cart)).encode()


def say(text: str) -> None:
    print(text, flush=True)


def add(device: str, item: str, cart: str, endpoints: Sequence[str]) -> None:
    """Reads all versions of the cart, merges them, adds the item, and writes the result in their place."""
    # With routing the client would learn the nodes of the other side, which the device can't reach.
    with quoral.Client(endpoints, timeout=TIMEOUT, routing=False) as client:
        seen: List[List[str]] = []

        def merge(carts: List[bytes]) -> bytes:
            seen.append(sorted(merged(carts)))
            return packed(merged(carts) | {item})

        written = client.update(cart, merge, keyspace=KEYSPACE)
        how = "fallbacks stood in for replicas out of reach" if written.sloppy else "by home replicas alone"
        say(f"   the {device} sees {seen[-1]}, adds {item}: taken by {written.acks} nodes, {how}")


def shop(cluster: Cluster) -> None:
    cart = f"cart:{uuid.uuid4().hex[:8]}"
    all_endpoints = [*cluster.left, *cluster.right]

    say(f"1. The network is whole. A cart, {cart}, with bread in it.")
    with quoral.Client(all_endpoints, timeout=TIMEOUT, routing=False) as client:
        with contextlib.suppress(quoral.AlreadyExists):
            client.create_keyspace(KEYSPACE, conflicts="siblings", n=3, r=2, w=2, sloppy=True)
    for endpoint in all_endpoints:
        # A new keyspace reaches the nodes one after another. Wait until each of them knows it.
        with quoral.Client(endpoint, timeout=TIMEOUT, routing=False) as client:
            while KEYSPACE not in [keyspace.name for keyspace in client.keyspaces()]:
                time.sleep(0.1)
    with quoral.Client(all_endpoints, timeout=TIMEOUT, routing=False) as client:
        client.put(cart, packed({"bread"}), keyspace=KEYSPACE, w="all")

    say("2. The network parts. The phone reaches the left side only.")
    cluster.only_left()
    add("phone", "milk", cart, cluster.left)

    say("3. The laptop reaches the right side only, where nobody has heard of the milk.")
    cluster.only_right()
    add("laptop", "eggs", cart, cluster.right)

    say("4. The network is whole again.")
    cluster.whole()
    with quoral.Client(all_endpoints, timeout=TIMEOUT, routing=False) as client:
        while True:
            got = client.get(cart, keyspace=KEYSPACE)
            if {"milk", "eggs"} <= merged(got.values):
                break
            time.sleep(0.1)
        say(f"   two carts, neither lost: {sorted(sorted(items(value)) for value in got.values)}")
        # Until the hints are delivered, a sloppy read may miss a cart that the one before has found.
        while len(got.values) > 1 or merged(got.values) != {"bread", "milk", "eggs"}:
            client.update(cart, lambda carts: packed(merged(carts)), keyspace=KEYSPACE)
            got = client.get(cart, keyspace=KEYSPACE)
        say(f"   whoever reads next merges them: {sorted(merged(got.values))}")


class YourCluster:
    """A cluster that somebody else runs. Asks its operator to cut and to repair the network."""

    def __init__(self, left: Sequence[str], right: Sequence[str]) -> None:
        self.left = left
        self.right = right

    def only_left(self) -> None:
        input("   Cut the two sides from each other, and press Enter. ")

    def only_right(self) -> None:
        # The network is still cut. A client that gets only endpoints of the right side sees only that side.
        pass

    def whole(self) -> None:
        input("   Repair the network, and press Enter. ")


class LocalCluster:
    """Four nodes on this machine. Instead of cutting the network, it stops the nodes of one side."""

    def __init__(self, quoral_binary: str, folder: pathlib.Path, base: int) -> None:
        self._binary = quoral_binary
        self._folder = folder
        self._running: Dict[int, subprocess.Popen[bytes]] = {}
        endpoints = [f"127.0.0.1:{base + 10 * node}" for node in range(4)]
        self.left = endpoints[:2]
        self.right = endpoints[2:]
        # `quoral dev` makes the data directories and configuration files. Then each node is started alone.
        command = [quoral_binary, "dev", "--nodes", "4", "--base-port", str(base), "--dir", str(folder)]
        with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as dev:
            assert dev.stdout is not None
            if not any(line.strip() == b"ready" for line in dev.stdout):
                raise SystemExit("`quoral dev` ended before it was ready")
            dev.terminate()
        self.whole()

    def only_left(self) -> None:
        self._run({0, 1})

    def only_right(self) -> None:
        self._run({2, 3})

    def whole(self) -> None:
        self._run({0, 1, 2, 3})

    def _run(self, wanted: Set[int]) -> None:
        """Lets exactly these nodes run. It stops the others first, so that the two sides never meet."""
        for node in set(self._running) - wanted:
            process = self._running.pop(node)
            process.kill()
            process.wait()
        for node in sorted(wanted - set(self._running)):
            with open(self._folder / f"n{node + 1}" / "cart.log", "ab") as log:
                config = str(self._folder / f"n{node + 1}" / "quoral.toml")
                command = [self._binary, "serve", "--config", config]
                self._running[node] = subprocess.Popen(
                    command, stdin=subprocess.DEVNULL, stdout=log, stderr=log
                )

    def stop(self) -> None:
        self._run(set())


@contextlib.contextmanager
def local_cluster(binary: str, base: int) -> Iterator[LocalCluster]:
    with tempfile.TemporaryDirectory(prefix="quoral-cart-") as folder:
        cluster = LocalCluster(binary, pathlib.Path(folder) / "cluster", base)
        try:
            yield cluster
        finally:
            cluster.stop()


def main() -> None:
    parser = argparse.ArgumentParser(description="The shopping cart of the Dynamo paper.")
    parser.add_argument(
        "--quoral", metavar="BINARY", help="start four nodes on this machine with this binary"
    )
    parser.add_argument(
        "--base-port", type=int, default=8400, help="first port of the first of these nodes [8400]"
    )
    parser.add_argument("--left", metavar="HOST:PORT,…", help="the nodes that the phone reaches")
    parser.add_argument("--right", metavar="HOST:PORT,…", help="the nodes that the laptop reaches")
    args = parser.parse_args()
    if args.quoral:
        with local_cluster(args.quoral, args.base_port) as cluster:
            shop(cluster)
    elif args.left and args.right:
        shop(YourCluster(args.left.split(","), args.right.split(",")))
    else:
        parser.error("give either --quoral BINARY, or --left and --right")


if __name__ == "__main__":
    main()
