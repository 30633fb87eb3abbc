"""The event `refill`: the third of three nodes gets a new disk. A plain copy of a replica's files is the yardstick."""

from __future__ import annotations

import json
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from . import files
from .cluster import Cluster, output
from .fill import PROGRESS, fill
from .run import Run
from .usage import usage_of


def copy_seconds(cluster: Cluster) -> float:
    cluster.signal_all(signal.SIGSTOP)
    files.sync(cluster.folder, evict=True)
    with tempfile.TemporaryDirectory(dir=cluster.folder) as copy:
        began = time.monotonic()
        subprocess.run(["cp", "-r", "--reflink=never", cluster.data(1), copy], check=True)
        files.sync(Path(copy))
        seconds = time.monotonic() - began
    cluster.signal_all(signal.SIGCONT)
    print(f"copied {files.describe(cluster.data(1))} in {seconds:.1f} s")
    return seconds


def refill_seconds(cluster: Cluster) -> float:
    cluster.settle(10)
    files.sync(cluster.folder, evict=True)
    sources = cluster.pids
    before = usage_of(sources)
    began = time.monotonic()
    cluster.start(3)
    cluster.http(3, "readyz", seconds=86_400)
    seconds = time.monotonic() - began
    own = usage_of([cluster.nodes[3].pid])
    print(f"refilled {files.describe(cluster.data(3))} in {seconds:.1f} s, and wrote {own.written_bytes / 1e9:.2f} GB")
    print(f"threads of n3: {own.by_thread()}; of the others: {usage_of(sources).since(before).by_thread()}")
    return seconds


def check_complete(cluster: Cluster) -> None:
    """The exit code of `repair` proves nothing, because it is also 0 when the repair has brought the missing rows."""
    repair = json.loads(output(cluster.command("repair", "-o", "json")))
    if repair["healed"] or repair["sent"] or repair["too_new"]:
        sys.exit(f"bench: the refill was incomplete, because a repair has found differences: {repair}")
    print(f"a repair of {repair['trees']} trees has found nothing to heal")


def lose_disk(cluster: Cluster) -> None:
    if 3 in cluster.nodes:
        cluster.kill(3)
    if cluster.data(3).exists():
        shutil.rmtree(cluster.data(3))


def measure(run: Run) -> None:
    for binary in run.each_binary():
        with run.cluster(binary, 3, reusable=True) as cluster:
            # The disk is lost before the fill, which saves a third of that work. No hint may bring the rows later.
            cluster.variables["QUORAL_HINTS_WINDOW_MS"] = "0"
            cluster.start_all(only=(1, 2) if (cluster.folder / PROGRESS).exists() else ())
            lose_disk(cluster)
            fill(cluster, run.value_bytes or 1000)
            for _ in range(run.rounds or 1):
                ratio = copy_seconds(cluster) / refill_seconds(cluster)
                print(f"=> speed of the refill ÷ that of the copy: {ratio:.2f}")
                check_complete(cluster)
                lose_disk(cluster)
