"""Clients count behind the HAProxy of the manual, while each node in turn is killed, paused and cut off.

No call may fail, and each must get another sum. `tests/dynamodb/run-failover` runs this in a private network.
"""

import contextlib
import itertools
import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time

import boto3
import nodes
from nodes import NODES, wait_until
from tables import Table, plain, typed, values

CLIENTS = 24
#: Half of the clients share the first counter, so it is too busy to keep its receipts. Each other client has its own.
COUNTERS = ["shared"] * (CLIENTS // 2) + [f"own-{number}" for number in range(CLIENTS // 2)]
#: A client then takes a new connection, so that a node which has come back gets clients again.
CALLS_PER_CONNECTION = 10
BALANCER_PORT = 8000
#: Each node runs in a group of its own, by which the firewall knows its connections.
FIRST_GROUP = 4240


class Nodes:
    """The processes of a cluster that `quoral dev` has made."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.processes = {}

    def start(self, node):
        folder = self.cluster.folder / f"n{node + 1}"
        command = [self.cluster.program, "serve", "--config", folder / "quoral.toml"]
        with (folder / "log").open("a") as log:
            self.processes[node] = subprocess.Popen(command, stdout=log, stderr=log, group=FIRST_GROUP + node)

    def stop(self, node):
        self.processes[node].kill()
        self.processes[node].wait()

    def updates(self, node):
        """How many updates the node has served."""
        try:
            return self.cluster.metrics(node)['quoral_dynamodb_requests_total{operation="UpdateItem",outcome="ok"}']
        except (OSError, KeyError):
            return 0

    def await_clients(self, node):
        before = self.updates(node)
        wait_until(lambda: self.updates(node) > before + 2 * CALLS_PER_CONNECTION)

    @contextlib.contextmanager
    def killed(self, node):
        self.stop(node)
        yield
        self.start(node)

    @contextlib.contextmanager
    def paused(self, node):
        self.processes[node].send_signal(signal.SIGSTOP)
        yield
        self.processes[node].send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def cut_off(self, node):
        """The node still reaches its clients and the balancer."""
        peers = [str(self.cluster.base_port + 10 * each + 1) for each in range(NODES)]
        rules = f"""table inet cut {{ chain out {{ type filter hook output priority 0
            th dport {peers[node]} drop; th sport {peers[node]} drop
            meta skgid {FIRST_GROUP + node} th dport {{ {", ".join(peers)} }} drop
        }}; }}"""
        subprocess.run(["nft", "-f", "-"], input=rules, text=True, check=True)
        wait_until(lambda: self.cluster.http(self.cluster.ports[node], "GET", "/?majority")[0] == 503)
        yield
        subprocess.run(["nft", "delete", "table", "inet", "cut"], check=True)


class Client(threading.Thread):
    """It has the default settings of boto3."""

    def __init__(self, table, counter):
        super().__init__(daemon=True)
        self.sdk = boto3.client("dynamodb", endpoint_url=f"http://127.0.0.1:{BALANCER_PORT}")
        self.request = {"TableName": table, "Key": typed(pk=counter), "ReturnValues": "ALL_NEW", **values(one=1)}
        self.counter = counter
        self.sums = []
        self.retries = 0
        self.is_over = False

    def run(self):
        while not self.is_over:
            for _ in range(CALLS_PER_CONNECTION):
                answer = self.sdk.update_item(UpdateExpression="ADD n :one", **self.request)
                self.retries += answer["ResponseMetadata"]["RetryAttempts"]
                self.sums.append(plain(answer["Attributes"])["n"])
            self.sdk.close()


def await_progress(clients):
    """Waits until each client has had several connections."""
    goals = [len(client.sums) + 2 * CALLS_PER_CONNECTION for client in clients]

    def is_reached():
        assert all(client.is_alive() for client in clients), "a call has failed"
        return all(len(client.sums) >= goal for client, goal in zip(clients, goals))

    wait_until(is_reached)


def balancer_of_manual(cluster):
    """Only the addresses of the nodes are changed."""
    [config] = re.findall(r"```haproxy\n(.*?)```", pathlib.Path("docs/clients.md").read_text(), re.DOTALL)
    config, count = re.subn(r"10\.0\.0\.(\d):8000", lambda at: f"127.0.0.1:{cluster.ports[int(at[1]) - 1]}", config)
    assert count == NODES
    path = cluster.folder / "haproxy.cfg"
    path.write_text(config)
    return subprocess.Popen(["haproxy", "-db", "-f", path])


def count_through_faults(running, table):
    clients = [Client(table.name, counter) for counter in COUNTERS]
    for client in clients:
        client.start()
    for fault, node in itertools.product((running.killed, running.paused, running.cut_off), range(NODES)):
        running.await_clients(node)
        began = time.monotonic()
        with fault(node):
            await_progress(clients)
        running.await_clients(node)
        print(f"n{node + 1} was {fault.__name__}, and back after {time.monotonic() - began:.0f} s", flush=True)
    await_progress(clients)
    for client in clients:
        client.is_over = True
    for client in clients:
        client.join()

    for counter in set(COUNTERS):
        sums = sorted(number for client in clients if client.counter == counter for number in client.sums)
        stored = table.get(pk=counter)["n"]
        assert stored == len(sums), f"{len(sums)} calls have added {stored} to {counter}"
        assert sums == list(range(1, len(sums) + 1)), f"a call on {counter} has got the sum of another one"
    retries = sum(client.retries for client in clients)
    assert retries > 0, "no fault has reached a client"
    print(f"{sum(len(client.sums) for client in clients)} calls with {retries} retries have counted exactly")


def main(program):
    nodes.isolate_environment()
    with tempfile.TemporaryDirectory(prefix="quoral-failover-") as folder, contextlib.ExitStack() as cleanup:
        cluster = nodes.Cluster(program, pathlib.Path(folder), is_secure=False)
        with cluster.running("--partitions", "16"):
            table = Table([cluster.client()]).create()
        running = Nodes(cluster)
        for node in range(NODES):
            running.start(node)
            cleanup.callback(running.stop, node)
        cluster.quoral("health", "--all", "--wait", "60s")
        balancer = cleanup.enter_context(balancer_of_manual(cluster))
        cleanup.callback(balancer.terminate)
        wait_until(lambda: nodes.is_open(BALANCER_PORT))
        count_through_faults(running, table)


if __name__ == "__main__":
    main(os.path.realpath(sys.argv[1]))
