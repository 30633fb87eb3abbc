"""Amazon's Kinesis adapter consumes a table while a node is killed and another joins. Its replay must equal the table.

`tests/dynamodb/programs/run` runs this in a private network.
"""

import contextlib
import json
import os
import pathlib
import random
import re
import subprocess
import sys
import threading

import boto3
import nodes
import servers
from nodes import wait_until
from streams import specification
from tables import Table, plain, typed, values

KEYS = 60
SHARDS = 4
#: How many records each step waits for.
STEP = 50
#: The adapter creates its tables and elects a leader before it reads.
nodes.PATIENCE = 300
CONSUMER = [
    *("java", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"),
    "-Dorg.apache.commons.logging.Log=org.apache.commons.logging.impl.SimpleLog",
    "-Dorg.apache.commons.logging.simplelog.defaultlog=error",
    *("-cp", f"{os.environ['INSTALLED']}/adapter/*", pathlib.Path(__file__).with_name("Consumer.java")),
]


class Writer(threading.Thread):
    """Each of its calls changes an item. It has the default settings of boto3, which retry."""

    def __init__(self, url, table):
        super().__init__(daemon=True)
        self.table = Table([boto3.client("dynamodb", endpoint_url=url)], table.name)
        self.changes = 0
        self.is_over = threading.Event()

    def run(self):
        choices = random.Random(1)
        while not self.is_over.wait(0.05):
            key = typed(pk=f"key-{choices.randrange(KEYS)}")
            self.table.update_item(Key=key, UpdateExpression="ADD n :one", **values(one=1))
            self.changes += 1
            if choices.random() < 0.1:
                self.table.delete_item(Key=key)
                self.changes += 1

    def stop(self):
        self.is_over.set()
        self.join()


class Replay:
    """Applies what the consumer prints."""

    def __init__(self, path):
        self.path = path

    def lines(self):
        whole = self.path.read_text().split("\n")[:-1]
        return [(shard, json.loads(text)) for shard, text in (line.split(" ", 1) for line in whole)]

    def records(self):
        """The adapter repeats records when it has lost a lease. Those have the same sequence numbers."""
        records = [record["dynamodb"] for _, record in self.lines() if record]
        return list({record["SequenceNumber"]: record for record in records}.values())

    def has_ended(self):
        return len({shard for shard, record in self.lines() if record is None}) == SHARDS

    def items(self):
        """The adapter writes an image that is absent as an empty one."""
        items = {}
        for record in self.records():
            key = record["Keys"]["pk"]["S"]
            assert items.pop(key, {}) == record["OldImage"], f"a change is missing before {record}"
            if record["NewImage"]:
                items[key] = record["NewImage"]
        return {key: plain(item) for key, item in items.items()}


@contextlib.contextmanager
def process(command, **options):
    with subprocess.Popen(command, **options) as running:
        try:
            yield running
        finally:
            running.kill()


@contextlib.contextmanager
def serving(cluster, config):
    with config.with_name("log").open("a") as log:
        with process([cluster.program, "serve", "--config", config], stdout=log, stderr=log):
            yield


def new_node(cluster):
    """Returns the path of its configuration."""
    port = servers.free_ports(3)
    config = cluster.folder / "n4/quoral.toml"
    config.parent.mkdir()
    config.write_text(f"""
        node = {{ name = "n4", data_dir = "{config.parent}/data" }}
        listen = {{ client = "127.0.0.1:{port}", peer = "127.0.0.1:{port + 1}", http = "127.0.0.1:{port + 2}" }}
        bootstrap = {{ join = ["127.0.0.1:{cluster.base_port + 1}"] }}
    """)
    return config


def main(program):
    nodes.isolate_environment()
    with nodes.started(program, "--partitions", "16") as cluster, contextlib.ExitStack() as cleanup:
        os.environ.update(ENDPOINT=cluster.urls[0], AWS_ENDPOINT_URL=cluster.urls[0])
        table = Table([cluster.client()]).create(**specification())
        replay = Replay(cluster.folder / "records")
        output = cleanup.enter_context(replay.path.open("w"))
        arn = table.describe_table()["Table"]["LatestStreamArn"]
        consumer = cleanup.enter_context(process([*CONSUMER, arn], stdout=output))
        table.put(pk="first")
        wait_until(lambda: replay.records() or consumer.poll() is not None)
        writer = Writer(cluster.urls[2], table)
        writer.start()
        cleanup.callback(writer.stop)

        def await_records(after):
            goal = writer.changes + STEP
            wait_until(lambda: len(replay.records()) >= goal or consumer.poll() is not None or not writer.is_alive())
            assert consumer.poll() is None and writer.is_alive()
            print(f"the consumer follows {after}", flush=True)

        await_records("three nodes")
        cluster.kill(1)
        await_records("while n2 is dead")
        cleanup.enter_context(serving(cluster, cluster.folder / "n2/quoral.toml"))
        cleanup.enter_context(serving(cluster, new_node(cluster)))
        [commit] = re.findall(r"quoral (cluster commit --version \d+)", cluster.quoral("cluster", "join", "n4"))
        cluster.quoral("--timeout", "60s", *commit.split())
        await_records("four nodes")

        writer.stop()
        table.update_table(**specification(None))
        wait_until(replay.has_ended)
        assert len(replay.records()) == 1 + writer.changes
        assert replay.items() == {item["pk"]: item for item in table.items()}
        print(f"passed: the replay of {writer.changes} changes equals the table")


if __name__ == "__main__":
    main(sys.argv[1])
