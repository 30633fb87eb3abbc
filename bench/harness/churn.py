"""The runs of `bench/churn`: each sends sessions to a new cluster without a pause, and takes samples meanwhile."""

from __future__ import annotations

import contextlib
import csv
import json
import re
import subprocess
import sys
from collections.abc import Generator, Mapping
from dataclasses import dataclass
from pathlib import Path

from . import bars, cassandra, curves, dynamodb, files
from .bars import DEATHS, HALF_RATE, NO_DEATHS, Samples
from .cluster import Cluster, Figures
from .run import Run
from .soak import total

# The offset of each interface's port.
PORTS = {"lww": 0, "cas": 0, "redis": 3, "dynamodb": 4, "transactions": 0, "cassandra": 0}
# The figures that are printed and drawn, by their titles.
FIELDS = {
    "requests/s": "per_second",
    "p99 ms": "p99_ms",
    "disk MB": "disk_mb",
    "memory MiB": "memory_mib",
    "records": "records",
    "purged/s": "purged_per_second",
    "backlog s": "backlog_seconds",
    "slowed %": "write_pause_percent",
}
MESSAGE_AGE_MAX_MS = 600_000

# A run that is going on. Closing it stops its processes.
Sampling = Generator[Figures, None, None]


@dataclass
class Settings:
    """All times are in seconds."""

    # The number of samples in a third of a run, and the time between them.
    windows: int
    window: int
    ttl: int
    grace: int
    has_baseline: bool
    has_half_rate: bool
    commit_log: str
    output: Path


def grace_variables(grace: int) -> dict[str, str]:
    return {
        "QUORAL_REPAIR_TOMBSTONE_GRACE_MS": str(grace * 1000),
        # The grace must be longer than these two and the clocks' skew of half a second together.
        "QUORAL_HINTS_WINDOW_MS": str(grace * 500),
        "QUORAL_REPAIR_MESSAGE_AGE_MS": str(min(grace * 250, MESSAGE_AGE_MAX_MS)),
    }


def start(cluster: Cluster, interface: str, grace: int, has_deaths: bool) -> None:
    cluster.variables |= grace_variables(grace)
    if interface == "dynamodb":
        server = dynamodb.start(cluster)
        dynamodb.create_table(server, id="HASH")
        if has_deaths:
            ttl = {"Enabled": True, "AttributeName": "ends"}
            dynamodb.call(server, "UpdateTimeToLive", TableName=dynamodb.TABLE, TimeToLiveSpecification=ttl)
        return
    cluster.redis_keyspace = "cas" if interface == "redis" else None
    cluster.start_all()
    cluster.create_cas_keyspace()


def from_metrics(cluster: Cluster) -> Figures:
    pages = [cluster.http(node, "metrics") for node in cluster.nodes]
    figures = {
        "records": max(total(page, "quoral_repair_tree_items") for page in pages),
        # Only the node that leads the purge of a key counts these two.
        "purged_so_far": sum(total(page, "quoral_repair_tombstones_purged_total") for page in pages),
        "tombstones_waiting": sum(total(page, "quoral_repair_tombstones_waiting") for page in pages),
    }
    # Older releases lack the other metrics.
    if "quoral_write_pause_ratio" in pages[0]:
        figures["write_pause_percent"] = 100 * max(total(page, "quoral_write_pause_ratio") for page in pages)
    for work, seconds in re.findall(r'^quoral_backlog_seconds\{work="(.*?)".* (\S+)$', "\n".join(pages), re.MULTILINE):
        for field in ("backlog_seconds", f"backlog_seconds of {work}"):
            figures[field] = max(figures.get(field, 0), float(seconds))
    return figures


def send(cluster: Cluster, interface: str, settings: Settings, options: Mapping[str, object]) -> Sampling:
    """Sends the load, and yields a sample after each window of time."""
    options = {
        "--endpoints": ",".join(cluster.address(node, PORTS[interface]) for node in cluster.first),
        "--pids": ",".join(map(str, cluster.pids)),
        "--keys": cluster.keys,
        "--ttl": settings.ttl,
        "--grace": settings.grace,
        "--window-seconds": settings.window,
        "--windows": 3 * settings.windows,
        **options,
    }
    words = [name if value is None else f"{name}={value}" for name, value in options.items()]
    print(f"{'second':>7}", *(f"{title:>11}" for title in FIELDS), f"{'failed':>7}")
    load = subprocess.Popen([cluster.load_program, "steady", interface, *words], stdout=subprocess.PIPE, text=True)
    purged = 0.0
    try:
        for line in load.stdout or ():
            sample: Figures = json.loads(line)
            if interface != "cassandra":
                sample |= from_metrics(cluster)
                sample["purged"] = sample["purged_so_far"] - purged
                sample["purged_per_second"] = sample["purged"] / sample["seconds"]
                purged = sample["purged_so_far"]
            sample["per_second"] = sample["requests"] / sample["seconds"]
            sample["p99_ms"] = sample.pop("p99_us") / 1000
            sample["disk_mb"] = max(sum(files.sizes(cluster.data(node)).values()) for node in cluster.nodes) / 1e6
            sample["memory_mib"] = max(map(cluster.memory, cluster.nodes)) / 1024
            cells = (f"{sample[field]:11.0f}" if field in sample else f"{'-':>11}" for field in FIELDS.values())
            print(f"{sample['second']:7.0f}", *cells, f"{sample['errors']:7}")
            yield sample
        if load.wait() != 0:
            sys.exit(f"bench: this command has failed: {load.args!r}")
    finally:
        load.kill()


def run_quoral(run: Run, interface: str, settings: Settings, options: Mapping[str, object]) -> Sampling:
    with run.cluster("now", 3) as cluster:
        start(cluster, interface, settings.grace, has_deaths="--no-deaths" not in options)
        yield from send(cluster, interface, settings, options)
        print(f"threads: {cluster.usage().by_thread()}")


def run_cassandra(run: Run, settings: Settings, options: Mapping[str, object]) -> Sampling:
    """The first two thirds are the warm-up of the JVMs."""
    with cassandra.running_cassandra(run, settings.commit_log) as cluster:
        cluster.favour_compilers(15)
        before = cluster.usage()
        for number, sample in enumerate(send(cluster, "cassandra", settings, options), 1):
            if number == 3 * settings.windows:
                compiling = cassandra.compilers_share(cluster.usage().since(before))
                sample["is_warm"] = compiling <= cassandra.FLAT
                warning = "" if sample["is_warm"] else "NOT WARM: "
                print(f"=> cassandra: {warning}the compilers took {compiling:.1%} of the CPU time in the last third")
            yield sample
            if number == 2 * settings.windows:
                cluster.favour_compilers(0)
                before = cluster.usage()


def save(interface: str, settings: Settings, runs: Mapping[str, Samples]) -> None:
    rows = [{"run": name, **sample} for name, samples in runs.items() for sample in samples]
    with open(settings.output / f"{interface}.csv", "w", newline="") as file:
        table = csv.DictWriter(file, list(dict.fromkeys(field for row in rows for field in row)))
        table.writeheader()
        table.writerows(rows)
    title = f"{interface}: sessions with a TTL of {settings.ttl} s and a grace of {settings.grace} s"
    # The run with deaths comes first, and so gets the strongest colour.
    ordered = {name: runs[name] for name in (DEATHS, NO_DEATHS, HALF_RATE) if name in runs}
    (settings.output / f"{interface}.svg").write_text(curves.svg(title, FIELDS, ordered))


def measure(run: Run, interface: str, settings: Settings) -> dict[str, list[Figures]]:
    """Returns the samples of each run. The files are written after each sample, so an interrupted run leaves them."""
    runs: dict[str, list[Figures]] = {}

    def take(name: str, options: Mapping[str, object]) -> None:
        print(f"\n{interface}, {name}")
        is_quoral = interface != "cassandra"
        samples = run_quoral(run, interface, settings, options) if is_quoral else run_cassandra(run, settings, options)
        with contextlib.closing(samples):
            for sample in samples:
                runs.setdefault(name, []).append(sample)
                save(interface, settings, runs)

    # So short a run of Cassandra would only measure its warm-up.
    if settings.has_baseline and interface != "cassandra":
        take(NO_DEATHS, {"--no-deaths": None, "--windows": settings.windows})
    take(DEATHS, {})
    if settings.has_half_rate and interface != "cassandra":
        take(HALF_RATE, {"--rate": max(1, round(bars.sustained_rate(runs[DEATHS]) / 2)), "--in-flight": 256})
    return runs
