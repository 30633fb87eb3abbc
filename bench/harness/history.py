"""The event `history`: what a write costs in a table with a stream beside one without, and how soon it can be read."""

from __future__ import annotations

import itertools
import statistics
import sys
import time

from . import dynamodb
from .cluster import Cluster
from .dynamodb import KEY, TABLE, Server, api_request, call, item
from .run import Run

STREAM = {"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"}
FILED = "quoral_history_filed_changes_total "
# A filer that has work writes a page much more often than this.
QUIET_SECONDS = 0.3
DELAYS = 300


def await_filers(cluster: Cluster) -> None:
    """The CPU time of a turn must include the filing of its last writes."""
    before = None
    while True:
        lines = [line for node in cluster.first for line in cluster.http(node, "metrics").splitlines()]
        filed = [float(line.removeprefix(FILED)) for line in lines if line.startswith(FILED)]
        if not filed:
            sys.exit(f"bench: the nodes lack the metric {FILED.strip()}, so a write would seem too cheap")
        if filed == before:
            return
        before = filed
        time.sleep(QUIET_SECONDS)


def measure_delay(server: Server, value: str) -> None:
    """Puts one item at a time, and reads the shards until one has its record."""
    stream = {"StreamArn": call(server, "DescribeTable", TableName=TABLE)["Table"]["LatestStreamArn"]}
    iterators = []
    for shard in call(server, "DescribeStream", **stream)["StreamDescription"]["Shards"]:
        start = call(server, "GetShardIterator", ShardId=shard["ShardId"], ShardIteratorType="LATEST", **stream)
        iterators.append(start["ShardIterator"])
    delays = []
    for number in range(DELAYS):
        call(server, "PutItem", TableName=TABLE, Item=item(pk=f"timed-{number}", data=value))
        acknowledged = time.monotonic()
        for index in itertools.cycle(range(len(iterators))):
            page = call(server, "GetRecords", ShardIterator=iterators[index])
            iterators[index] = page["NextShardIterator"]
            if any(record["dynamodb"]["Keys"] == item(pk=f"timed-{number}") for record in page["Records"]):
                break
        delays.append((time.monotonic() - acknowledged) * 1_000)
    p99 = statistics.quantiles(delays, n=100)[-1]
    print(f"=> from a put's answer to its record: median {statistics.median(delays):.0f} ms, p99 {p99:.0f} ms")


def start(cluster: Cluster, keys: int, value: str, has_stream: bool) -> Server:
    with cluster.turn():
        server = dynamodb.start(cluster)._replace(turn=cluster.turn, finish=lambda: await_filers(cluster))
        dynamodb.create_table(server, stream=STREAM if has_stream else None, pk="HASH")
        dynamodb.fill_table(server, keys, lambda number: item(pk=KEY % number, data=value))
        cluster.settle(10)
    return server


def measure(run: Run) -> None:
    dynamodb.check_ready(run, "wrk")
    value = dynamodb.random_value(run.value_bytes or 1_000)
    put = api_request("PutItem", {"TableName": TABLE, "Item": item(pk=KEY, data=value)})
    with run.cluster("now", 3) as with_stream, run.cluster("now", 3, slot=1) as without:
        logged = start(with_stream, run.keys, value, has_stream=True)
        plain = start(without, run.keys, value, has_stream=False)
        for title, keys in (("PutItem", run.keys), ("one item", 1)):
            dynamodb.take_turns(run, title, {"history": (logged, put, keys), "none": (plain, put, keys)})
        with logged.turn():
            measure_delay(logged, value)
        if "before" in run.binaries:
            for title, now in (("with a history", logged), ("without", plain)):
                with run.cluster("before", 3, slot=2) as cluster:
                    before = start(cluster, run.keys, value, has_stream=now is logged)
                    dynamodb.take_turns(run, title, {"now": (now, put, run.keys), "before": (before, put, run.keys)})
