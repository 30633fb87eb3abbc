"""The options of one run, its clusters, and comparisons in turns."""

from __future__ import annotations

import contextlib
import signal
import statistics
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from .cluster import Cluster, Figures

# The figures that are compared, by their titles.
FIELDS = {"per second": "per_second", "p99 µs": "p99_us", "CPU µs": "server_cpu_us"}


@dataclass
class Run:
    # The binary "now", and perhaps the binary "before".
    binaries: dict[str, str]
    load_program: str
    folder: Path
    port: int
    keys: int
    keeps_data: bool = False
    # Each event has its own defaults for these.
    seconds: int | None = None
    rounds: int | None = None
    nodes: int | None = None
    value_bytes: int | None = None
    memory_mib: int | None = None

    @contextlib.contextmanager
    def cluster(self, binary: str, nodes: int, reusable: bool = False, slot: int = 0) -> Iterator[Cluster]:
        """The caller starts the nodes. Clusters that run at once need different slots, which choose their ports."""
        is_kept = reusable and self.keeps_data
        with contextlib.ExitStack() as undo:
            if is_kept:
                folder = self.folder / f"{binary}-{nodes}"
                folder.mkdir(exist_ok=True)
            else:
                folder = Path(undo.enter_context(tempfile.TemporaryDirectory(dir=self.folder)))
            cluster = Cluster(folder, self.binaries[binary], self.load_program, self.port + 30 * slot, self.keys, nodes)
            # A newer binary must use its own formats at once, also with the data of an older one.
            cluster.variables["QUORAL_UPGRADE_SETTLE_MS"] = "0"
            undo.callback(cluster.stop_all, signal.SIGTERM if is_kept else signal.SIGKILL)
            yield cluster

    @contextlib.contextmanager
    def clusters(self, nodes: int) -> Iterator[dict[str, Cluster]]:
        """A new cluster for each binary."""
        with contextlib.ExitStack() as undo:
            slots = enumerate(self.binaries)
            yield {binary: undo.enter_context(self.cluster(binary, nodes, slot=slot)) for slot, binary in slots}

    def each_binary(self) -> Iterator[str]:
        for binary, path in self.binaries.items():
            print(f"{binary}: {path}")
            yield binary


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError
    return int(text)


def in_turns(names: Sequence[str], rounds: int) -> list[str]:
    """Every second round goes backwards. So it does not matter if the machine slowly becomes faster or slower."""
    return [name for number in range(rounds) for name in names[:: -1 if number % 2 else 1]]


def compare(title: str, turns: dict[str, list[Figures]], fields: dict[str, str] = FIELDS) -> None:
    """Prints the medians of each side, and with two sides the ratios of their rounds."""
    for name, field in fields.items():
        sides = {side: [figures[field] for figures in rounds] for side, rounds in turns.items()}
        text = ", ".join(f"{side} {statistics.median(values):.0f}" for side, values in sides.items())
        if len(sides) == 2:
            ratios = [own / other if other else float("inf") for own, other in zip(*sides.values())]
            text += f"; ratio {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
        print(f"=> {title}, {name}: {text}", flush=True)


def take_turns(
    title: str, clusters: dict[str, Cluster], rounds: int, seconds: int, operation: str, options: Sequence[object]
) -> dict[str, list[Figures]]:
    """Sends the same load to each cluster, while the other one stands still."""
    turns: dict[str, list[Figures]] = {name: [] for name in clusters}
    before = {name: cluster.usage() for name, cluster in clusters.items()}
    for name in in_turns(list(clusters), rounds):
        with clusters[name].turn():
            turns[name].append(
                clusters[name].measure(f"{title}, {name}", seconds, operation=operation, options=options)
            )
    for name, cluster in clusters.items():
        print(f"threads, {name}: {cluster.usage().since(before[name]).by_thread()}")
    compare(title, turns)
    return turns
