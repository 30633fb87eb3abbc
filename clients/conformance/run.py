"""Runs the scenarios, the shop and the ride-through with one client. README.md says what its adapter must do."""

from __future__ import annotations

import argparse
import contextlib
import fcntl
import itertools
import os
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from subprocess import PIPE
from typing import Any

import yaml
from adapter import Adapter, Json
from nodes import CLUSTERS, PATIENCE, Proxies
from scene import TIMEOUT_MS, Scene

KEYSPACES = (f"k{number}" for number in itertools.count())


class Skipped(Exception):
    """This machine can't run the test."""


def say(line: str) -> None:
    """Writes the line in one piece, because the suites of several clients share the output."""
    print(f"{line}\n", end="", flush=True)


@contextlib.contextmanager
def turn_for_heavy_work(program: Path) -> Iterator[None]:
    """Waits until no other suite does heavy work. With a small part of a core, the nodes would refuse it as overload.

    The lock is on the folder that has the folders of all clients.
    """
    shared = os.open(program.parent.parent, os.O_RDONLY)
    try:
        fcntl.flock(shared, fcntl.LOCK_EX)
        yield
    finally:
        os.close(shared)


def play(program: Path, scenario: Json, policy: str) -> None:
    cluster = CLUSTERS.only("secure" if scenario.get("secure") else "open")
    proxies = None if scenario.get("secure") else Proxies(cluster)
    turn = turn_for_heavy_work(program) if scenario.get("heavy") else contextlib.nullcontext()
    with turn, Adapter(program) as adapter:
        scene = Scene(adapter, cluster, proxies, next(KEYSPACES))
        scene({"cli": {"line": f"keyspace create KEYSPACE --feed --conflicts {policy}"}, "is": {"exit": 0}})
        for step in [{"connect": {}}, *scenario["steps"]]:
            scene(step)
    assert not proxies or not proxies.loss or proxies.loss.has_happened, "no answer was lost"


def shop(program: Path, victim: int) -> None:
    """Kills a node while the shop sells under TLS."""
    cluster = CLUSTERS.only("secure")
    cluster.cli("del stock:mug --keyspace shop")
    command = [str(program), *cluster.endpoints]
    with turn_for_heavy_work(program), subprocess.Popen(command, stdout=PIPE, text=True, env=cluster.env) as running:
        try:
            while (left := int(cluster.cli("get stock:mug --keyspace shop").stdout or 300)) > 280:
                assert running.poll() is None, "the shop has ended before it has sold"
            cluster.kill(victim)
            assert left > 0, "the node was killed too late"
            said = running.communicate(timeout=5 * PATIENCE)[0]
        finally:
            running.kill()
    assert (running.returncode, said) == (0, "sold 300, refused 100, left 0\n"), said
    assert cluster.cli("scan --keyspace carts").stdout == "", "carts are left"


def greeting(program: Path) -> None:
    """The sample for generated calls gets past a dead node."""
    cluster = CLUSTERS.only("secure")
    cluster.kill(0)
    said = subprocess.run([program, *cluster.endpoints], stdout=PIPE, env=cluster.env, timeout=PATIENCE)
    assert b"applied once: true" in said.stdout and b"applied: NO" in said.stdout, said


def ride_through(program: Path, *options: str) -> None:
    """Runs ride.py in namespaces of its own, where it may choose addresses and change /etc/hosts."""
    private = ["unshare", "--net", "--mount", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    if not shutil.which("unshare") or subprocess.run([*private, "true"], capture_output=True).returncode:
        raise Skipped("it needs root, `unshare` and `ip`")
    ride = [sys.executable, "-B", str(Path(__file__).with_name("ride.py")), CLUSTERS.program, str(program), *options]
    assert subprocess.run([*private, *ride]).returncode == 0, "see above"


def bench(program: Path) -> Iterator[str]:
    """The library and bare generated calls take turns on one node. A first round warms both up."""
    os.environ["IS_BENCHMARK"] = "1"
    with Adapter(program) as adapter:
        adapter("connect", endpoints=CLUSTERS.get("open").endpoints[:1], timeout_ms=TIMEOUT_MS)

        def rate(op: str, times: int) -> float:
            request = {"op": op, "keyspace": "default", "key": "key:#"}
            if op.endswith("put"):
                request["value"] = "v" * 100
            start = time.perf_counter()
            answer = adapter("repeat", request=request, times=times, callers=16)
            assert "error" not in answer, answer
            return times / (time.perf_counter() - start)

        for op in "put", "get":
            warm_up, *orders = [(op, f"bare_{op}"), (f"bare_{op}", op)] * 4
            in_one_second = round(max(rate(name, 10_000) for name in warm_up))
            rounds = [{name: rate(name, in_one_second) for name in order} for order in orders]
            ratios = sorted(rates[op] / rates[f"bare_{op}"] for rates in rounds)
            speed = statistics.median(rates[op] for rates in rounds)
            yield f"{op}: {speed:.0f}/s, {statistics.median(ratios):.2f} of bare ({ratios[0]:.2f} to {ratios[-1]:.2f})"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quoral", help="the program of the nodes")
    parser.add_argument("folder", type=Path, help="is named after the client, and has `adapter` and `shop`")
    parser.add_argument("--only", default="", metavar="TEXT|TEXT", help="only tests with one of these in their names")
    parser.add_argument("--full", action="store_true", help="also the long scenarios")
    parser.add_argument("--bench", action="store_true", help="compare the library with bare generated calls")
    arguments = parser.parse_args()
    CLUSTERS.program = arguments.quoral
    folder = arguments.folder.resolve()
    scenarios = yaml.safe_load(Path(__file__).with_name("scenarios.yaml").read_text(encoding="utf-8"))
    # The timed scenarios mostly wait. Each suite plays them first, so that they don't meet the bulk work of the others.
    scenarios.sort(key=lambda scenario: not scenario.get("timed"))
    tasks: list[tuple[str, Any, tuple[Any, ...]]] = [
        (f"{scenario['name']} ({policy})", play, (folder / "adapter", scenario, policy))
        for scenario in scenarios
        for policy in scenario["policies"]
        if arguments.full or not scenario.get("long")
    ]
    for node in range(3 if arguments.full else 1):
        tasks.append((f"the shop loses node {node}", shop, (folder / "shop", node)))
    if arguments.full:
        tasks.append(("ride-through in plain text", ride_through, (folder / "adapter",)))
        tasks.append(("ride-through under TLS", ride_through, (folder / "adapter", "--secure")))
    if (folder / "greeting").exists():
        tasks.append(("the greeting", greeting, (folder / "greeting",)))
    tasks = [task for task in tasks if any(text in task[0] for text in arguments.only.split("|"))]
    client = folder.name
    failed = skipped = 0
    with CLUSTERS:
        if arguments.bench:
            print(client, *bench(folder / "adapter"), sep="\n")
            return 0
        for name, task, given in tasks:
            start = time.monotonic()
            try:
                task(*given)
                say(f"ok {time.monotonic() - start:5.1f} s  {client}: {name}")
            except Skipped as reason:
                skipped += 1
                say(f"SKIPPED: {client}: {name}, because {reason}")
            except (AssertionError, OSError, subprocess.TimeoutExpired) as failure:
                failed += 1
                say(f"FAILED  {client}: {name}: {failure}")
    say(f"{client}: {len(tasks) - failed - skipped} passed, {failed} failed")
    return 1 if failed or not tasks else 0


if __name__ == "__main__":
    sys.exit(main())
