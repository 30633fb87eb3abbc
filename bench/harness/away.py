"""The event `away`: the latency of puts while one of three replicas is dead, hangs, or has a slow disk."""

from __future__ import annotations

import contextlib
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

from .cluster import Cluster, Figures, output
from .run import Run, compare, in_turns

PUTS_PER_SECOND = 3_000
FIELDS = {"p50 µs": "p50_us", "p99 µs": "p99_us", "slowest µs": "max_us"}


@contextlib.contextmanager
def slow_disk(cluster: Cluster, shim: Path) -> Iterator[None]:
    def restart() -> None:
        cluster.nodes[3].terminate()
        cluster.nodes[3].wait()
        cluster.start_all([3])

    cluster.variables["LD_PRELOAD"] = str(shim)
    restart()
    del cluster.variables["LD_PRELOAD"]
    yield
    restart()


def turn(cluster: Cluster, fault: str, title: str, seconds: int, shim: Path) -> Figures:
    """Measures one fault, and ends it. A node is killed or stopped after a quarter of the time."""
    events = {"killed": lambda: cluster.kill(3), "hangs": lambda: cluster.nodes[3].send_signal(signal.SIGSTOP)}
    with slow_disk(cluster, shim) if fault == "slow disk" else contextlib.nullcontext():
        figures = cluster.measure(title, seconds, PUTS_PER_SECOND, events.get(fault), operation="put")
    if fault == "killed":
        cluster.start(3)
    cluster.nodes[3].send_signal(signal.SIGCONT)
    cluster.wait_until_ready(3)
    output(cluster.command("hints", "wait", "--timeout", "300s"))
    return figures


def measure(run: Run) -> None:
    shim = run.folder / "slow_syncs.so"
    subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", shim, Path(__file__).with_name("slow_syncs.c")], check=True)
    with run.clusters(3) as clusters:
        for cluster in clusters.values():
            cluster.start_all()
            output(cluster.load("fill", "quoral-session", "--in-flight", 256))
        for fault in ("healthy", "killed", "hangs", "slow disk"):
            turns: dict[str, list[Figures]] = {name: [] for name in clusters}
            for name in in_turns(list(clusters), run.rounds or 3):
                turns[name].append(turn(clusters[name], fault, f"{fault}, {name}", run.seconds or 10, shim))
            compare(fault, turns, FIELDS)
            failed = ", ".join(f"{name} {sum(figures['errors'] for figures in runs)}" for name, runs in turns.items())
            print(f"=> {fault}, failed: {failed}", flush=True)
