"""Starts `quoral dev --dynamodb`, and reaches it with boto3, plain HTTP and the command line.

`servers` is the module in tests/redis.
"""

import contextlib
import http.client
import json
import os
import pathlib
import signal
import socket
import ssl
import subprocess
import tempfile
import time

import boto3
import servers
from botocore.config import Config

NODES = 3
REGION = "us-east-1"
#: The seconds after which a test stops waiting for an event.
PATIENCE = 60
#: A retry would hide a failure, and boto3's own validation would keep bad input from the nodes.
CONFIG = Config(retries={"total_max_attempts": 1}, parameter_validation=False)


def isolate_environment():
    """Keeps this process and its children from finding the user's AWS account, proxy or cluster."""
    for name in list(os.environ):
        if name.startswith(("AWS_", "QUORAL_")) or name.lower().endswith("_proxy"):
            del os.environ[name]
    os.environ.update(
        AWS_ACCESS_KEY_ID="fake",
        AWS_SECRET_ACCESS_KEY="fake",
        AWS_REGION=REGION,
        AWS_DEFAULT_REGION=REGION,
        AWS_EC2_METADATA_DISABLED="true",
        AWS_CONFIG_FILE=os.devnull,
        AWS_SHARED_CREDENTIALS_FILE=os.devnull,
    )


def wait_until(probe):
    """Calls `probe` until its result is true, and returns that result."""
    deadline = time.monotonic() + PATIENCE
    while not (result := probe()):
        assert time.monotonic() < deadline, f"the event has not come within {PATIENCE} s"
        time.sleep(0.05)
    return result


def headers_of(operation):
    return {"Content-Type": "application/x-amz-json-1.0", "X-Amz-Target": f"DynamoDB_20120810.{operation}"}


def is_open(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Cluster(servers.Cluster):
    """Three nodes, which are numbered from 0 here."""

    def __init__(self, program, folder, is_secure):
        super().__init__(program, folder, NODES, "dynamodb")
        self.urls = [f"{'https' if is_secure else 'http'}://127.0.0.1:{port}" for port in self.ports]
        self.ca_file = str(folder / "secrets/ca.pem") if is_secure else None
        self.token_file = folder / "secrets/token"

    def client(self, node=0, keys=("fake", "fake"), region=REGION, service="dynamodb"):
        return boto3.client(
            service,
            region,
            endpoint_url=self.urls[node],
            aws_access_key_id=keys[0],
            aws_secret_access_key=keys[1],
            verify=self.ca_file,
            config=CONFIG,
        )

    def command(self, *words):
        login = ["--ca-file", self.ca_file, "--token-file", self.token_file] if self.ca_file else []
        return [self.program, "--endpoints", self.endpoint, *login, *words]

    def run(self, *words, stdin=""):
        return subprocess.run(self.command(*words), input=stdin, capture_output=True, text=True, timeout=PATIENCE)

    def quoral(self, *words, stdin=""):
        """Runs a command that must succeed, and returns its output."""
        ended = self.run(*words, stdin=stdin)
        assert ended.returncode == 0, ended.stderr
        return ended.stdout

    def refusal(self, *words, stdin=""):
        """Runs a command that must fail, and returns its error."""
        ended = self.run(*words, stdin=stdin)
        assert ended.returncode > 0, ended.stdout
        return ended.stderr

    def connection(self, port):
        if self.ca_file:
            context = ssl.create_default_context(cafile=self.ca_file)
            connection = http.client.HTTPSConnection("127.0.0.1", port, timeout=PATIENCE, context=context)
        else:
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
        return contextlib.closing(connection)

    def http(self, port, method, path, body=None, headers=None):
        """Returns the status, the headers and the body of the answer."""
        with self.connection(port) as connection:
            connection.request(method, path, body, headers or {})
            answer = connection.getresponse()
            return answer.status, answer.headers, answer.read()

    def post(self, headers, body):
        """Sends a request to the first DynamoDB port, and returns the status and the type of the error, if any."""
        status, _, answer = self.http(self.ports[0], "POST", "/", body, headers)
        return status, json.loads(answer).get("__type", "").rpartition("#")[2]

    def metrics(self, node=0):
        """The series of a node, with their values."""
        lines = self.http(self.base_port + 10 * node + 2, "GET", "/metrics")[2].decode().splitlines()
        samples = (line.rsplit(" ", 1) for line in lines if not line.startswith("#"))
        return {series: float(value) for series, value in samples}

    def audit_log(self, **wanted):
        """The entries of the first node that have these fields."""
        whole_lines = (self.folder / "n1/log").read_text().split("\n")[:-1]
        entries = [json.loads(line) for line in whole_lines if line.startswith("{")]
        return [entry for entry in entries if wanted.items() <= entry.items()]

    def send_signal(self, number, *nodes):
        for node in nodes:
            os.kill(int((self.folder / f"n{node + 1}/pid").read_text()), number)

    def kill(self, node):
        self.send_signal(signal.SIGKILL, node)
        wait_until(lambda: not is_open(self.ports[node]))


@contextlib.contextmanager
def started(program, *options, variables=()):
    """Runs a cluster with further options of `quoral dev`, and with variables as `NAME=VALUE`."""
    with tempfile.TemporaryDirectory(prefix="quoral-dynamodb-") as folder:
        cluster = Cluster(program, pathlib.Path(folder), "--secure" in options)
        with cluster.running(*options, variables=variables):
            yield cluster
