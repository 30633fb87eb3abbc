"""The event `dynamodb`: what items cost beside plain values and beside dynalite, and whether the cost of a query
depends on the size of its table.

The event `partiql`: what statements cost beside the operations that they stand for.

The event `attempts`: what the first attempt of an SDK's write costs beside a write that has no id."""

from __future__ import annotations

import contextlib
import json
import random
import shutil
import string
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

from .cluster import Cluster, Figures, output
from .run import Run, compare, in_turns
from .usage import usage_of

DYNALITE = "dynalite@4.0.0"
TABLE = "bench"
# Python and Lua both put the number of a key into this format.
KEY = "bench-%08d"
# Each value begins with this text, so wrk can count the items of an answer without parsing it.
MARKER = "value-"
ITEMS = 10_000
ITEMS_PER_QUERY = 10
ITEMS_PER_BATCH = 25
BATCHES_IN_FLIGHT = 16
BATCH_ATTEMPTS = 300
IN_FLIGHT_PER_ADDRESS = 21
# Among so many random keys, no insert meets the item of an earlier one.
UNUSED_KEYS = 10**15
QUERY = {"TableName": TABLE, "KeyConditionExpression": "pk = :pk", "ExpressionAttributeValues": {":pk": {"S": KEY}}}
STREAM_OPERATIONS = ("DescribeStream", "GetShardIterator", "GetRecords")
FIELDS = {"per second": "per_second", "CPU µs": "server_cpu_us"}


class ThrottledError(Exception):
    """A node is overloaded. Only the fill of a table tries again."""


class Request(NamedTuple):
    """The path contains KEY, or the body does once or twice."""

    method: str
    path: str
    headers: dict[str, str]
    body: str
    expected_items: int


class Server(NamedTuple):
    # Each address gets a process of wrk.
    addresses: list[str]
    pids: list[int]
    # Makes the nodes of other servers stand still, or wakes its own.
    turn: Callable[[], contextlib.AbstractContextManager[None]] = contextlib.nullcontext
    # Waits for the work that the nodes do after they have answered.
    finish: Callable[[], None] = lambda: None


def api_request(operation: str, parameters: Mapping[str, object], expected_items: int = 0) -> Request:
    service = "DynamoDBStreams" if operation in STREAM_OPERATIONS else "DynamoDB"
    headers = {
        "Content-Type": "application/x-amz-json-1.0",
        "X-Amz-Target": f"{service}_20120810.{operation}",
        # dynalite requires these two headers. Neither server checks the signature.
        "X-Amz-Date": "20260101T000000Z",
        "Authorization": "AWS4-HMAC-SHA256 Credential=bench/20260101/us-east-1/dynamodb/aws4_request, "
        "SignedHeaders=host;x-amz-date;x-amz-target, Signature=0",
    }
    return Request("POST", "/", headers, json.dumps(parameters), expected_items)


def call(server: Server, operation: str, **parameters: object) -> Any:
    request = api_request(operation, parameters)
    post = urllib.request.Request(f"http://{random.choice(server.addresses)}/", request.body.encode(), request.headers)
    try:
        with urllib.request.urlopen(post, timeout=60) as answer:
            return json.load(answer)
    except urllib.error.HTTPError as error:
        problem = error.read().decode()
        if "ThrottlingException" in problem:
            raise ThrottledError(problem) from error
        sys.exit(f"bench: {operation} has failed: {problem}")


def create_table(server: Server, stream: object = None, **key_types: str) -> None:
    call(
        server,
        "CreateTable",
        TableName=TABLE,
        KeySchema=[{"AttributeName": name, "KeyType": kind} for name, kind in key_types.items()],
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in key_types],
        BillingMode="PAY_PER_REQUEST",
        **({"StreamSpecification": stream} if stream else {}),
    )
    while call(server, "DescribeTable", TableName=TABLE)["Table"]["TableStatus"] != "ACTIVE":
        time.sleep(0.1)


def item(**attributes: str) -> dict[str, dict[str, str]]:
    return {name: {"S": text} for name, text in attributes.items()}


def random_value(length: int) -> str:
    return MARKER + "".join(random.choices(string.ascii_letters, k=length - len(MARKER)))


def start(cluster: Cluster) -> Server:
    """Starts the nodes, and returns their DynamoDB ports."""
    cluster.serves_dynamodb = True
    cluster.variables["QUORAL_HTTP_API"] = "true"
    cluster.start_all()
    # This also waits for the level that tables need.
    cluster.create_cas_keyspace()
    return Server([cluster.address(node, 4) for node in cluster.first], cluster.pids)


def fill_table(server: Server, count: int, item_at: Callable[[int], object]) -> None:
    """This uses batches, because `quoral load` makes a call for each item of a table."""

    def write_batch(first: int) -> None:
        numbers = range(first, min(first + ITEMS_PER_BATCH, count))
        left = {TABLE: [{"PutRequest": {"Item": item_at(number)}} for number in numbers]}
        for _ in range(BATCH_ATTEMPTS):
            with contextlib.suppress(ThrottledError):
                left = call(server, "BatchWriteItem", RequestItems=left)["UnprocessedItems"]
            if not left:
                return
            time.sleep(0.1)
        sys.exit(f"bench: a batch has unprocessed items after {BATCH_ATTEMPTS} attempts")

    began = time.monotonic()
    with ThreadPoolExecutor(BATCHES_IN_FLIGHT) as threads:
        list(threads.map(write_batch, range(0, count, ITEMS_PER_BATCH)))
    print(f"{count} items were written in {time.monotonic() - began:.0f} s")


def fill_keyspace(cluster: Cluster, values: list[str]) -> None:
    rows = (json.dumps({"key": KEY % number, "value": value}) for number, value in enumerate(values))
    file = cluster.folder / "rows.json"
    file.write_text("\n".join(rows))
    output(cluster.command("load", file, "--keyspace", "cas"))


@contextlib.contextmanager
def run_dynalite(run: Run, beside: Cluster) -> Iterator[Server]:
    packages = run.folder / DYNALITE
    program = packages / "node_modules/.bin/dynalite"
    if not program.exists():
        subprocess.run(["npm", "install", "--no-audit", "--no-fund", "--prefix", packages, DYNALITE], check=True)
    options = ["--host", "127.0.0.1", "--port", str(run.port), "--path", str(beside.folder / "dynalite")]
    with subprocess.Popen([program, *options], stdout=subprocess.PIPE, text=True) as process:
        try:
            if not process.stdout or "listening" not in process.stdout.readline().lower():
                sys.exit("bench: dynalite has not started")
            yield Server([f"127.0.0.1:{run.port}"] * beside.founders, [process.pid], beside.paused)
        finally:
            process.kill()


def send(server: Server, request: Request, keys: int, seconds: int) -> Figures:
    script = str(Path(__file__).with_suffix(".lua"))
    wrk = ["wrk", "-t1", f"-c{IN_FLIGHT_PER_ADDRESS}", f"-d{seconds}", "--timeout", "60", "-s", script]
    wrk += [f"--header={name}: {value}" for name, value in request.headers.items()]
    arguments = [request.method, request.path, request.body, str(keys), MARKER, str(request.expected_items)]
    before = usage_of(server.pids)
    with contextlib.ExitStack() as running:
        loads = []
        for address in server.addresses:
            seed = str(random.getrandbits(30))
            command = [*wrk, f"http://{address}", "--", seed, *arguments]
            loads.append(running.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True)))
        counts, micros = zip(*(map(int, output(process).split()[-2:]) for process in loads))
    server.finish()
    cpu_seconds = usage_of(server.pids).since(before).seconds
    return {"per_second": sum(counts) / max(micros) * 1e6, "server_cpu_us": cpu_seconds / sum(counts) * 1e6}


def take_turns(run: Run, title: str, sides: dict[str, tuple[Server, Request, int]]) -> dict[str, list[Figures]]:
    """Compares the first side with each other one. The third field of a side is its number of keys."""
    turns: dict[str, list[Figures]] = {name: [] for name in sides}
    for name in in_turns(list(sides), run.rounds or 4):
        server, request, keys = sides[name]
        with server.turn():
            if not turns[name]:
                # This is the warm-up.
                send(server, request, keys, seconds=1)
            figures = send(server, request, keys, run.seconds or 2)
        print(f"{title:8} {name:14} {figures['per_second']:6.0f}/s  CPU {figures['server_cpu_us']:.0f} µs")
        turns[name].append(figures)
    first, *others = sides
    for other in others:
        compare(title, {name: turns[name] for name in (first, other)}, FIELDS)
    return turns


def measure_items(run: Run) -> None:
    keys = min(ITEMS, run.keys)
    values = [random_value(run.value_bytes or 1_000) for _ in range(keys)]
    with run.cluster("now", 3) as cluster, run_dynalite(run, cluster) as dynalite:
        quoral = start(cluster)
        for server in (quoral, dynalite):
            create_table(server, pk="HASH")
            fill_table(server, keys, lambda number: item(pk=KEY % number, data=values[number]))
        http = Server([cluster.address(node, 2) for node in cluster.first], cluster.pids)
        fill_keyspace(cluster, values)
        cluster.settle(10)

        value = values[0]
        get_item = api_request("GetItem", {"TableName": TABLE, "Key": item(pk=KEY)}, expected_items=1)
        put_item = api_request("PutItem", {"TableName": TABLE, "Item": item(pk=KEY, data=value)})
        get = Request("GET", f"/v1/cas/{KEY}", {}, "", expected_items=1)
        put = Request("PUT", f"/v1/cas/{KEY}", {}, value, expected_items=0)
        for title, request, plain in (("GetItem", get_item, get), ("PutItem", put_item, put)):
            sides = {
                "Quoral": (quoral, request, keys),
                "HTTP API": (http, plain, keys),
                "dynalite": (dynalite, request, keys),
            }
            take_turns(run, title, sides)


def small_item(number: int) -> object:
    partition_key, position = divmod(number, ITEMS_PER_QUERY)
    return item(pk=KEY % partition_key, sk=str(position), data=random_value(20))


def measure_queries(run: Run) -> None:
    query = api_request("Query", QUERY, ITEMS_PER_QUERY)
    # Each table has its own cluster, because all keyspaces of a node share its cache and its merges.
    with run.cluster("now", 3) as large, run.cluster("now", 3, slot=1) as small:
        sides = {}
        for cluster, items in ((large, run.keys), (small, run.keys // 10)):
            with cluster.turn():
                server = start(cluster)._replace(turn=cluster.turn)
                create_table(server, pk="HASH", sk="RANGE")
                fill_table(server, items, small_item)
                cluster.settle(30)
            sides[f"{items} items"] = (server, query, items // ITEMS_PER_QUERY)
        take_turns(run, "Query", sides)


def statement(text: str, *parameters: str) -> dict[str, object]:
    return {"Statement": text, "Parameters": [{"S": parameter} for parameter in parameters]}


def equivalents() -> Iterator[tuple[str, Request, Request]]:
    """Each operation, with a request of PartiQL and one of its own that do the same to the table of small items."""
    value = random_value(20)
    where = "WHERE pk = ? AND sk = ?"

    def get(position: str) -> tuple[dict[str, object], dict[str, object]]:
        own: dict[str, object] = {"TableName": TABLE, "Key": item(pk=KEY, sk=position)}
        return statement(f"SELECT * FROM {TABLE} {where}", KEY, position), own

    def update(position: str) -> tuple[dict[str, object], dict[str, object]]:
        own = get(position)[1] | {
            "UpdateExpression": "SET note = :note",
            "ConditionExpression": "attribute_exists(pk)",
            "ExpressionAttributeValues": {":note": {"S": "new"}},
        }
        return statement(f"UPDATE {TABLE} SET note = ? {where}", "new", KEY, position), own

    def single(operation: str, text: Any, own: Any, items: int = 0) -> tuple[str, Request, Request]:
        return operation, api_request("ExecuteStatement", text, items), api_request(operation, own, items)

    yield single("GetItem", *get("0"), items=1)
    query = statement(f"SELECT * FROM {TABLE} WHERE pk = ?", KEY)
    yield single("Query", query, QUERY, ITEMS_PER_QUERY)
    texts, gets = zip(get("0"), get("1"))
    batch = api_request("BatchGetItem", {"RequestItems": {TABLE: {"Keys": [each["Key"] for each in gets]}}}, 2)
    yield "BatchGetItem", api_request("BatchExecuteStatement", {"Statements": texts}, 2), batch
    yield single("UpdateItem", *update("0"))
    texts, updates = zip(update("0"), update("1"))
    transaction = api_request("TransactWriteItems", {"TransactItems": [{"Update": each} for each in updates]})
    yield "TransactWriteItems", api_request("ExecuteTransaction", {"TransactStatements": texts}), transaction
    insert = statement(f"INSERT INTO {TABLE} VALUE {{'pk': ?, 'sk': ?, 'data': ?}}", KEY, "new", value)
    put = {"Item": item(pk=KEY, sk="new", data=value), "ConditionExpression": "attribute_not_exists(pk)"}
    yield single("PutItem", insert, {"TableName": TABLE, **put})
    yield single("DeleteItem", statement(f"DELETE FROM {TABLE} {where}", KEY, "absent"), get("absent")[1])


def measure_statements(run: Run) -> None:
    check_ready(run, "wrk")
    with run.cluster("now", 3) as cluster:
        server = start(cluster)
        create_table(server, pk="HASH", sk="RANGE")
        fill_table(server, run.keys, small_item)
        cluster.settle(10)
        for operation, text, own in equivalents():
            keys = UNUSED_KEYS if operation == "PutItem" else run.keys // ITEMS_PER_QUERY
            take_turns(run, operation, {"PartiQL": (server, text, keys), operation: (server, own, keys)})


def measure_attempts(run: Run) -> None:
    check_ready(run, "wrk")
    of_sdk = {"amz-sdk-invocation-id": "new in each request", "amz-sdk-request": "attempt=1; max=3"}
    value = random_value(run.value_bytes or 1_000)
    put = api_request("PutItem", {"TableName": TABLE, "Item": item(pk=KEY, data=value)})
    addition = {"UpdateExpression": "ADD hits :one", "ExpressionAttributeValues": {":one": {"N": "1"}}}
    add = api_request("UpdateItem", {"TableName": TABLE, "Key": item(pk="counter"), **addition})
    with run.cluster("now", 3) as cluster:
        server = start(cluster)
        create_table(server, pk="HASH")
        fill_table(server, run.keys, lambda number: item(pk=KEY % number))
        cluster.settle(10)
        for title, request in (("PutItem", put), ("one item", add)):
            named = request._replace(headers=request.headers | of_sdk)
            take_turns(run, title, {"SDK": (server, named, run.keys), "no id": (server, request, run.keys)})


def check_ready(run: Run, *programs: str) -> None:
    for program in programs:
        if not shutil.which(program):
            sys.exit(f"bench: there is no program {program!r}")
    if run.keys < 10 * ITEMS_PER_QUERY:
        sys.exit(f"bench: --keys is {run.keys}, and must be at least {10 * ITEMS_PER_QUERY}")


def measure(run: Run) -> None:
    check_ready(run, "wrk", "npm")
    measure_items(run)
    measure_queries(run)
