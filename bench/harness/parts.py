"""The parts of `bench/figures`. Each runs measurements of the other scripts, and names the figures of the templates."""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import re
import runpy
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

from . import away, bars, cassandra, churn, dynamodb, history, indexes, memory, redis, refill, regions, resp, scale
from .build import ROOT, TARGET
from .cluster import Cluster, Figures, output
from .fill import fill
from .pages import Results
from .run import Run, in_turns

Turns = dict[str, list[Figures]]


class Sizes(NamedTuple):
    """The templates and bench/README.md describe the sizes of `FULL` in words."""

    turn_seconds: int
    rounds: int
    keys: int
    # A sustained run has three thirds of so many samples, which are `turn_seconds` apart.
    samples: int
    grace_seconds: int
    cassandra_warmup_max_seconds: int
    # Whether the runs are long enough that dead keys must get purged, and Cassandra warm.
    is_steady: bool


FULL = Sizes(
    turn_seconds=5,
    rounds=3,
    keys=100_000,
    samples=80,
    grace_seconds=60,
    cassandra_warmup_max_seconds=600,
    is_steady=True,
)
QUICK = Sizes(
    turn_seconds=1,
    rounds=1,
    keys=2_000,
    samples=1,
    grace_seconds=20,
    cassandra_warmup_max_seconds=cassandra.WINDOW_SECONDS,
    is_steady=False,
)


def version_of(program: str) -> str:
    said = subprocess.check_output([program, "--version"], text=True)
    return str(re.findall(r"\d+\.\d+\.\d+[\w.-]*", said)[0])


def values(turns: Sequence[Figures], field: str = "per_second") -> list[float]:
    return [turn[field] for turn in turns]


def milliseconds(turns: Sequence[Figures], field: str) -> list[float]:
    return [turn[field] / 1000 for turn in turns]


def ratios(own: Sequence[Figures], other: Sequence[Figures], field: str = "per_second") -> list[float]:
    return [first[field] / second[field] for first, second in zip(own, other)]


def check_none_failed(name: str, turns: Iterable[Figures]) -> None:
    """A rate with failed requests is not published. Only in transfers is it normal that a condition does not hold."""
    fields = ["errors"] if name.endswith("transfer") else ["errors", "unmet"]
    if failed := sum(turn.get(field, 0) for turn in turns for field in fields):
        sys.exit(f"figures: {name}: {failed} requests or conditions have failed")


def take_turns(sides: Mapping[str, Callable[[], Figures]], rounds: int) -> Turns:
    turns: Turns = {name: [] for name in sides}
    for name in in_turns(list(sides), rounds):
        turns[name].append(sides[name]())
        print(f"{name}: {turns[name][-1]['per_second']:.0f} per second")
        check_none_failed(name, turns[name])
    return turns


def sustained(interface: str, run: Run, sizes: Sizes) -> Results:
    # The nodes and the load inherit this single core, so the rate is one for each core.
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})
    settings = churn.Settings(
        windows=sizes.samples,
        window=sizes.turn_seconds,
        ttl=10,
        grace=sizes.grace_seconds,
        has_baseline=False,
        has_half_rate=False,
        commit_log="",
        output=run.folder,
    )
    samples = churn.measure(run, interface, settings)[bars.DEATHS]
    check_none_failed(interface, samples)
    if sizes.is_steady and not bars.total(bars.third(samples, 3), "purged"):
        sys.exit("figures: the nodes have purged nothing in the last third, so its rate is not a sustained one")
    rate = bars.sustained_rate(samples)
    return {"rate": [rate], "kept": [rate / bars.rate(bars.third(samples, 2))]}


def interfaces(run: Run, sizes: Sizes) -> Results:
    def by_grpc(system: str, operation: str) -> Figures:
        return cluster.measure(system, sizes.turn_seconds, operation=operation, system=system)

    def by_wrk(title: str) -> Figures:
        offset, request = scale.requests()[title]
        server = dynamodb.Server([cluster.address(node, offset) for node in cluster.first], cluster.pids)
        dynamodb.send(server, request, run.keys, seconds=1)
        return dynamodb.send(server, request, run.keys, sizes.turn_seconds)

    def by_redis(command: str) -> Figures:
        return {"per_second": load.benchmark(redis.Row(command), load.ports)}

    sides = {
        "lww_get": partial(by_grpc, "quoral-default", "get"),
        "cas_get": partial(by_grpc, "quoral-cas", "get"),
        "unary_get": partial(by_grpc, "quoral-named", "get"),
        "http_get": partial(by_wrk, "lww get"),
        "redis_get": partial(by_redis, "GET"),
        "dynamodb_get": partial(by_wrk, "GetItem"),
        "lww_put": partial(by_grpc, "quoral-default", "put"),
        "cas_put": partial(by_grpc, "quoral-cas", "put"),
        "unary_put": partial(by_grpc, "quoral-named", "put"),
        "http_put": partial(by_wrk, "lww put"),
        "redis_put": partial(by_redis, "SET"),
        "dynamodb_put": partial(by_wrk, "PutItem"),
    }
    with run.cluster("now", 3) as cluster:
        cluster.redis_keyspace = redis.KEYSPACE
        scale.fill(cluster, dynamodb.start(cluster))
        for system in ("quoral-session", "quoral-cas"):
            output(cluster.load("fill", system, "--in-flight", 256))
        load = redis.Load(cluster, master=0, seconds=sizes.turn_seconds, value_bytes=100)
        commands = (resp.encode(b"SET", b"key:%012d" % number, os.urandom(100)) for number in range(run.keys))
        resp.write(load.ports, redis.CONNECTIONS, commands, pipeline=16, waits=False)
        cluster.settle(30)
        return {name: values(turns) for name, turns in take_turns(sides, sizes.rounds).items()}


def beside_cassandra(run: Run, sizes: Sizes) -> Results:
    titles = {"put": "put", "get": "get", "put_if": "put if absent"}
    # `bench/peers` keeps Cassandra in this folder, so it is fetched only once.
    run = replace(run, folder=TARGET / "peers")
    run.folder.mkdir(exist_ok=True)
    compared = cassandra.measure(run, "periodic", sizes.cassandra_warmup_max_seconds, list(titles.values()))
    if sizes.is_steady and not compared.is_warm:
        sys.exit("figures: Cassandra was not warm, which would flatter Quoral")
    results = {}
    for name, title in titles.items():
        own, other = compared.rows[title]["Quoral"], compared.rows[title]["Cassandra"]
        check_none_failed(name, own + other)
        results[name] = ratios(own, other)
        results[f"{name}_p99"] = milliseconds(own, "p99_us")
        results[f"{name}_their_p99"] = milliseconds(other, "p99_us")
    return {"version": cassandra.VERSION, **results}


def beside_etcd(run: Run, sizes: Sizes) -> Results:
    # Each has a system of bench/load, an operation, the requests in flight, and a pattern of keys.
    rows = {
        "get": ("quoral-default", "get", 64, "random"),
        "etcd_get": ("etcd", "get", 64, "random"),
        "cas_get": ("quoral-cas", "get", 64, "random"),
        "put": ("quoral-default", "put", 64, "random"),
        "etcd_put": ("etcd", "put", 64, "random"),
        "counter": ("quoral-cas", "add", 64, "busy"),
        "cas_put": ("quoral-cas", "put", 64, "new"),
        "etcd_put_if": ("etcd", "put-if", 64, "new"),
        "put_if": ("quoral-cas", "put-if", 64, "new"),
        "two": ("quoral-cas", "put-two", 64, "new"),
        "etcd_two": ("etcd", "put-two", 64, "new"),
    }
    transfers = {"transfer": ("quoral-cas", "transfer", 16, "busy"), "etcd_transfer": ("etcd", "transfer", 16, "busy")}
    peers = runpy.run_path(str(ROOT / "bench" / "peers"))
    with contextlib.ExitStack() as undo:
        folder = Path(undo.enter_context(tempfile.TemporaryDirectory(dir=run.folder)))
        servers = peers["Servers"](folder, run.binaries["now"], run.load_program, run.keys)
        undo.callback(servers.stop_all)
        servers.start_quoral_and_etcd(run.port)
        servers.ask_quoral("keyspace", "create", "cas", "--conflicts", "cas")
        measure = partial(servers.measure, warmup=1, seconds=sizes.turn_seconds)
        # As in `bench/peers transactions`, both systems are still empty, so no work of other rows delays the transfers.
        turns = take_turns({name: partial(measure, *row) for name, row in transfers.items()}, sizes.rounds)
        for system in ("quoral-session", "quoral-cas", "etcd"):
            servers.load(["fill"], system, "--in-flight", 256)
        turns |= take_turns({name: partial(measure, *row) for name, row in rows.items()}, sizes.rounds)
    return {
        "version": version_of("etcd"),
        **{name: ratios(turns[name], turns[f"etcd_{name}"]) for name in turns if f"etcd_{name}" in turns},
        "cas_get": ratios(turns["cas_get"], turns["etcd_get"]),
        "put_if_vs_put": ratios(turns["put_if"], turns["cas_put"]),
        "two_vs_put_if": ratios(turns["two"], turns["put_if"]),
        "counter": values(turns["counter"]),
    }


def beside_redis(run: Run, sizes: Sizes) -> Results:
    rows = {
        "get": (redis.Row("GET"), "Quoral", "Redis"),
        "set": (redis.Row("SET"), "Quoral by script", "Redis by script"),
        "pipelined_get": (redis.Row("GET", pipeline=16), "Quoral", "Redis"),
    }
    results = {}
    with redis.filled_servers(run, "now") as load:
        for name, (row, own, other) in rows.items():
            rates = redis.compare(load, row, sizes.rounds, only=[own, other])
            results[name] = [first / second for first, second in zip(rates[own], rates[other])]
        if sizes.is_steady and load.was_script_busy:
            sys.exit("figures: the client may have limited the rate of SET, which would flatter the slower system")
    return {"version": version_of("redis-server"), **results}


def stream(run: Run, _sizes: Sizes) -> Results:
    keys = min(run.keys, dynamodb.ITEMS)
    value = dynamodb.random_value(1_000)
    item = dynamodb.item(pk=dynamodb.KEY, data=value)
    put = dynamodb.api_request("PutItem", {"TableName": dynamodb.TABLE, "Item": item})
    with run.cluster("now", 3) as with_stream, run.cluster("now", 3, slot=1) as without:
        sides = {
            "stream": (history.start(with_stream, keys, value, has_stream=True), put, keys),
            "none": (history.start(without, keys, value, has_stream=False), put, keys),
        }
        turns = dynamodb.take_turns(run, "PutItem", sides)
    return {"cpu": ratios(turns["stream"], turns["none"], "server_cpu_us")}


def index(run: Run, sizes: Sizes) -> Results:
    def turn(cluster: Cluster, operation: str) -> Figures:
        with cluster.turn():
            return cluster.measure(operation, sizes.turn_seconds, operation=operation)

    with run.cluster("now", 3) as indexed, run.cluster("now", 3, slot=1) as plain:
        with plain.turn():
            indexes.load(plain, run.keys)
        with indexed.turn():
            indexes.load(indexed, run.keys)
            output(indexed.command("index", "create", "email", "--field", "email"))
            while not json.loads(output(indexed.command("index", "list", "-o", "json")))["indexes"][0]["built"]:
                time.sleep(1)
        # The queries come first, because the puts change the field that they look for.
        reads = take_turns({name: partial(turn, indexed, name) for name in ("query", "get")}, sizes.rounds)
        sides = {"index": partial(turn, indexed, "put-new-email"), "none": partial(turn, plain, "put-new-email")}
        puts = take_turns(sides, sizes.rounds)
    return {"query": ratios(reads["query"], reads["get"]), "put": ratios(puts["index"], puts["none"])}


def faults(run: Run, sizes: Sizes) -> Results:
    turns: Turns = {"healthy": [], "killed": [], "hangs": []}
    with run.cluster("now", 3) as cluster:
        cluster.start_all()
        output(cluster.load("fill", "quoral-session", "--in-flight", 256))
        for fault in in_turns(list(turns), sizes.rounds):
            # Only a slow disk needs the shim.
            turns[fault].append(away.turn(cluster, fault, fault, 2 * sizes.turn_seconds, shim=Path()))
    return {
        "rate": [away.PUTS_PER_SECOND],
        **{f"{fault}_p99": milliseconds(own, "p99_us") for fault, own in turns.items()},
        **{f"{fault}_slowest": milliseconds(own, "max_us") for fault, own in turns.items()},
        **{f"{fault}_failed": str(bars.total(own, "errors")) for fault, own in turns.items()},
    }


def lost_disk(run: Run, sizes: Sizes) -> Results:
    with replace(run, keys=20 * run.keys).cluster("now", 3) as cluster:
        # As in the event `refill`, the disk is lost before the fill, and no hint may bring the rows.
        cluster.variables |= memory.CACHES | {"QUORAL_HINTS_WINDOW_MS": "0"}
        cluster.start_all()
        refill.lose_disk(cluster)
        fill(cluster, value_bytes=1_000)
        seconds = refill.refill_seconds(cluster)
        refill.check_complete(cluster)
        puts = cluster.measure("puts", 4 * sizes.turn_seconds, operation="put", options=["--value-bytes", 1_000])
        check_none_failed("puts", [puts])
        return {"values": [cluster.keys], "seconds": [seconds], "memory_mib": [cluster.most_memory()]}


def restore(run: Run, _sizes: Sizes) -> Results:
    drill = runpy.run_path(str(ROOT / "bench" / "drill"))
    args = argparse.Namespace(quoral=run.binaries["now"], port=run.port, items=2 * run.keys, bad=40)
    with drill["FEED"]["new_nodes"](args) as nodes:
        return {"keys": [args.items], "seconds": [drill["drill"](args, nodes)]}


def twelve_nodes(run: Run, _sizes: Sizes) -> Results:
    titles = {"put": "lww put", "get": "lww get", "put_item": "PutItem"}
    run = replace(run, keys=min(run.keys, dynamodb.ITEMS))
    few = scale.costs(run, "now", 3, list(titles.values()))
    many = scale.costs(run, "now", 12, list(titles.values()))
    return {name: ratios(many[title], few[title], "server_cpu_us") for name, title in titles.items()}


def across_regions(run: Run, _sizes: Sizes) -> Results:
    titles = {"put": "put", "get": "get", "two": "transaction of two keys"}
    with run.cluster("now", 3) as cluster:
        own = regions.measure_quoral("Quoral", cluster)
    # The proxies of the first cluster keep their ports.
    other = regions.measure_etcd(run, slot=2)
    results = {}
    for system, measured in {"quoral": own, "etcd": other}.items():
        for name, title in titles.items():
            for region, letter in zip(regions.PARTS, "abc"):
                results[f"{system}_{name}_{letter}"] = [measured.healthy[title][region]]
            results[f"{system}_{name}_without_b"] = [measured.without_a_region[title][1]]
    return {"version": version_of("etcd"), **results}


class Part(NamedTuple):
    measure: Callable[[Run, Sizes], Results]
    # An estimate, for two cores.
    minutes: int
    programs: Sequence[str] = ()
    # Disturbances are judged in windows of this length. A few bad seconds spoil a turn, but not a long run.
    window_seconds: int = 10
    # How many cores the part uses, if not all.
    cores: int | None = None


PARTS = {
    "interfaces": Part(interfaces, 6, ["wrk", "redis-benchmark"]),
    "etcd": Part(beside_etcd, 5, ["etcd"]),
    "redis": Part(beside_redis, 3, ["redis-server", "redis-cli", "redis-benchmark"]),
    "cassandra": Part(beside_cassandra, 11, ["java", "mvn"]),
    "stream": Part(stream, 1, ["wrk"]),
    "index": Part(index, 2),
    "faults": Part(faults, 2),
    "refill": Part(lost_disk, 4),
    "restore": Part(restore, 2),
    "scale": Part(twelve_nodes, 2, ["wrk"]),
    "regions": Part(across_regions, 3, ["etcd"]),
    "sustained-lww": Part(partial(sustained, "lww"), 20, window_seconds=120, cores=1),
    "sustained-cas": Part(partial(sustained, "cas"), 20, window_seconds=120, cores=1),
    "sustained-dynamodb": Part(partial(sustained, "dynamodb"), 20, window_seconds=120, cores=1),
}
