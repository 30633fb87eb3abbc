"""The event `windows`: the bytes on disk while ten windows of a history pass under light load."""

from __future__ import annotations

import contextlib
import http.client
import os
import platform
import sys
import time
from pathlib import Path

from . import files
from .cluster import Cluster, output
from .run import Run
from .soak import total

LIBRARY = Path(f"/usr/lib/{platform.machine()}-linux-gnu/faketime/libfaketimeMT.so.1")
# The shortest window is an hour, and each quarter of it has a volume.
QUARTER_SECONDS = 900
PUTS_PER_SECOND = 25
# The first volume is dropped in the second window.
FILLING_WINDOWS = 2
GROWTH_MAX = 1.15


def set_clocks(cluster: Cluster, seconds_ahead: int) -> None:
    """The file is replaced in one step, because the nodes read it for each look at a clock."""
    new = cluster.folder / "new clock"
    new.write_text(f"+{seconds_ahead}\n")
    new.rename(cluster.folder / "clock")


def start(cluster: Cluster) -> None:
    set_clocks(cluster, 0)
    cluster.variables.update(
        LD_PRELOAD=str(LIBRARY),
        FAKETIME_TIMESTAMP_FILE=str(cluster.folder / "clock"),
        FAKETIME_NO_CACHE="1",
        NO_FAKE_STAT="1",
        QUORAL_HTTP_API="true",
    )
    cluster.start_all()
    cluster.create_cas_keyspace()
    output(cluster.command("history", "keep", "1h", "--yes"))
    output(cluster.command("keyspace", "update", "cas", "--history"))


def put(cluster: Cluster, number: int, value: bytes) -> bool:
    address = cluster.address(1 + number % len(cluster.nodes), 2)
    with contextlib.closing(http.client.HTTPConnection(address, timeout=30)) as connection:
        connection.request("PUT", f"/v1/cas/{number % cluster.keys}", value)
        return connection.getresponse().status == http.HTTPStatus.NO_CONTENT


def write(run: Run, cluster: Cluster, quarter: int) -> int:
    """Each quarter gets as many writes, even on a busy machine. Returns how many were refused, and sent again."""
    count = PUTS_PER_SECOND * (run.seconds or 12)
    refused = 0
    began = time.monotonic()
    for number in range(count):
        time.sleep(max(0, began + number / PUTS_PER_SECOND - time.monotonic()))
        while not put(cluster, quarter * count + number, os.urandom(run.value_bytes or 32_000)):
            refused += 1
            if refused > count:
                sys.exit("bench: the nodes refuse the writes")
            time.sleep(0.1)
    return refused


def measure(run: Run) -> None:
    if not LIBRARY.exists():
        sys.exit(f"bench: this event needs {LIBRARY} (`source .ci/tools; need faketime`)")
    windows = max(run.rounds or 10, FILLING_WINDOWS + 2)
    disks = []
    tombstones = 0.0
    with run.cluster("now", 3) as cluster:
        start(cluster)
        print("window  disk MB  history MB  records  tombstones  refused")
        for quarter in range(4 * windows):
            refused = write(run, cluster, quarter)
            pages = [cluster.http(node, "metrics") for node in cluster.nodes]
            disks.append(max(sum(files.sizes(cluster.data(node)).values()) for node in cluster.nodes) / 1e6)
            history = max(total(page, "quoral_history_bytes") for page in pages) / 1e6
            records = max(total(page, "quoral_repair_tree_items") for page in pages)
            # This counts waiting and purged tombstones. The load deletes nothing.
            dead = max(total(page, "quoral_repair_tombstones_") for page in pages)
            tombstones = max(tombstones, dead)
            print(f"{(quarter + 1) / 4:6.2f} {disks[-1]:8.0f} {history:11.0f} {records:8.0f} {dead:11.0f} {refused:8}")
            set_clocks(cluster, (quarter + 1) * QUARTER_SECONDS)
    full = disks[4 * FILLING_WINDOWS :]
    early, late = max(full[: len(full) // 2]), max(full[len(full) // 2 :])
    print(f"=> with a full history, the disk peaks at {early:.0f} MB in the first half, and then at {late:.0f} MB")
    print(f"=> {tombstones:.0f} tombstones")
    # Flat figures prove nothing about work that never ran.
    if not history:
        sys.exit("bench: no change was filed")
    if late > GROWTH_MAX * early or tombstones:
        sys.exit(f"bench: the peak may grow by {GROWTH_MAX - 1:.0%} at most, and no tombstone is allowed")
