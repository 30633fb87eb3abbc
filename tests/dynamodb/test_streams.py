"""DynamoDB Streams. A new iterator waits only a second for earlier writes, so the tests repeat their first read."""

import json
import os
import pathlib
import re
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from nodes import NODES, PATIENCE, headers_of, wait_until
from streams import Stream, sequence_number, specification
from tables import ALL_TYPES, CONDITION_FAILED, INVALID, NOT_FOUND, Table, plain, refused, typed, values

RECOVERY = {"PointInTimeRecoverySpecification": {"PointInTimeRecoveryEnabled": True}}


@pytest.fixture
def table(clients):
    return Table(clients).create(**specification())


@pytest.fixture
def stream(cluster, table):
    return Stream(cluster, table)


def await_records(stream, count):
    records = wait_until(lambda: len(found := stream.records()) >= count and found)
    assert len(records) == count
    return records


def images(record):
    body = record["dynamodb"]
    return record["eventName"], *(plain(body[name]) if name in body else None for name in ("OldImage", "NewImage"))


def shard_with_records(stream):
    return wait_until(lambda: next(filter(stream.of_shard, stream.shards), None))


@pytest.mark.parametrize("view", ["KEYS_ONLY", "NEW_IMAGE", "OLD_IMAGE", "NEW_AND_OLD_IMAGES"])
def test_a_record_has_the_keys_and_the_images_of_its_view(cluster, clients, view):
    table = Table(clients).create({"pk": "B", "sk": "N"}, **specification(view))
    # Both parts of this key are stored in another form.
    key = {"pk": b"\xff" * 2000, "sk": -15}
    first, second = key | ALL_TYPES, key | {"n": 1}
    table.put(**first)
    table.put(**second)
    table.delete_item(Key=typed(**key))
    records = await_records(Stream(cluster, table), 3)
    expected = [("INSERT", None, first), ("MODIFY", first, second), ("REMOVE", second, None)]
    shown = [(event, old if "OLD" in view else None, new if "NEW" in view else None) for event, old, new in expected]
    assert [images(record) for record in records] == shown
    assert len({record["eventID"] for record in records}) == 3
    for record in records:
        body = record["dynamodb"]
        assert (body["Keys"], body["StreamViewType"]) == (typed(**key), view)
        assert body["SizeBytes"] > 2000 * (1 + ("OldImage" in body) + ("NewImage" in body))
        assert abs(body["ApproximateCreationDateTime"].timestamp() - time.time()) < 2 * PATIENCE
        assert (record["eventSource"], record["awsRegion"]) == ("aws:dynamodb", "us-east-1")
        assert "userIdentity" not in record


def test_a_write_that_changes_nothing_has_no_record(clients, table, stream):
    table.delete_item(Key=typed(pk="a"))
    for _ in range(5):
        table.put(pk="a", n=1)
    with refused(CONDITION_FAILED):
        table.put_item(Item=typed(pk="a"), ConditionExpression="attribute_not_exists(pk)")
    check = {"TableName": table.name, "Key": typed(pk="a"), "ConditionExpression": "attribute_exists(pk)"}
    clients[0].transact_write_items(TransactItems=[{"ConditionCheck": check}])
    clients[0].transact_write_items(TransactItems=[{"Put": {"TableName": table.name, "Item": typed(pk="a", n=2)}}])
    records = await_records(stream, 2)
    assert images(records[1]) == ("MODIFY", {"pk": "a", "n": 1}, {"pk": "a", "n": 2})
    assert stream.follow(stream.iterator(shard_with_records(stream)), Limit=1)[0] == records


def test_each_node_gives_each_change_once_and_in_the_order_of_its_key(cluster, table, stream):
    def add(number):
        table.update_item(Key=typed(pk=f"key-{number % 10}"), UpdateExpression="ADD n :one", **values(one=1))

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(add, range(150)))
    records = await_records(stream, 150)
    for node in range(NODES):
        assert Stream(cluster, table, [node]).records() == records
    sums = {}
    for _, old, new in map(images, records):
        assert (old or {"n": 0})["n"] == sums.get(new["pk"], 0) == new["n"] - 1
        sums[new["pk"]] = new["n"]
    for shard in stream.describe()["Shards"]:
        numbers = [int(sequence_number(record)) for record in stream.of_shard(shard["ShardId"])]
        assert numbers == sorted(set(numbers))
        assert all(number >= int(shard["SequenceNumberRange"]["StartingSequenceNumber"]) for number in numbers)


def test_large_items_come_in_several_answers(table, stream):
    for number in range(6):
        table.put(pk="a", text=str(number) * 390_000)
    records = await_records(stream, 6)
    assert [images(record)[2]["text"][0] for record in records] == list("012345")
    assert len(stream.get_records(ShardIterator=stream.iterator(shard_with_records(stream)))["Records"]) < 6


def test_the_five_types_of_iterator(table, stream):
    table.put(pk="a", n=0)
    await_records(stream, 1)
    shard = shard_with_records(stream)
    latest = stream.iterator(shard, "LATEST")
    between = time.time()
    assert stream.follow(latest)[0] == []
    for number in (1, 2):
        table.put(pk="a", n=number)
    records = await_records(stream, 3)
    assert stream.follow(latest)[0] == records[1:]
    for at, record in enumerate(records):
        assert stream.of_shard(shard, "AT_SEQUENCE_NUMBER", SequenceNumber=sequence_number(record)) == records[at:]
        after = stream.of_shard(shard, "AFTER_SEQUENCE_NUMBER", SequenceNumber=sequence_number(record))
        assert after == records[at + 1 :]
    assert stream.records("AT_TIMESTAMP", Timestamp=0) == records
    assert stream.records("AT_TIMESTAMP", Timestamp=between) == records[1:]


def test_a_delete_by_the_ttl_names_the_service(table, stream):
    table.set_ttl(True)
    table.put(pk="a", ends=int(time.time()) - 1)
    written, expired = await_records(stream, 2)
    assert "userIdentity" not in written
    assert expired["eventName"] == "REMOVE"
    assert expired["userIdentity"] == {"PrincipalId": "dynamodb.amazonaws.com", "Type": "Service"}


def test_descriptions_and_their_pages(table, stream):
    described = table.describe_table()["Table"]
    label = described["LatestStreamLabel"]
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}", label)
    assert stream.arn == f"{described['TableArn']}/stream/{label}"
    assert described["StreamSpecification"] == specification()["StreamSpecification"]
    listed = {"StreamArn": stream.arn, "TableName": table.name, "StreamLabel": label}
    assert stream.list_streams(TableName=table.name)["Streams"] == [listed]
    expected = listed | {"StreamStatus": "ENABLED", "KeySchema": described["KeySchema"]}
    assert expected.items() <= stream.describe().items()
    assert all(re.fullmatch(r"shardId-\d{20}-[0-9a-f]{8}", shard) for shard in stream.shards)
    first = stream.describe(Limit=3)
    rest = stream.describe(Limit=1, ExclusiveStartShardId=first["LastEvaluatedShardId"])
    assert [shard["ShardId"] for shard in first["Shards"] + rest["Shards"]] == stream.shards
    assert "LastEvaluatedShardId" not in rest
    assert stream.describe(ShardFilter={"Type": "CHILD_SHARDS", "ShardId": stream.shards[0]})["Shards"] == []


@pytest.mark.parametrize("has_recovery", [False, True])
def test_each_stream_has_only_the_writes_of_its_time(cluster, clients, has_recovery):
    """With recovery, all streams are parts of one history."""
    table = Table(clients).create()
    if has_recovery:
        table.update_continuous_backups(**RECOVERY)
    streams = {}
    for view in ("NEW_IMAGE", "KEYS_ONLY"):
        table.put(pk=f"before {view}")
        table.update_table(**specification(view))
        with refused(INVALID, "already has an enabled stream"):
            table.update_table(**specification(view))
        wait_until(table.is_active)
        streams[view] = Stream(cluster, table)
        table.write_batches({"pk": f"{view} {number}"} for number in range(10))
        answer = table.update_table(**specification(None))["TableDescription"]
        assert "StreamSpecification" not in answer and answer["LatestStreamArn"] == streams[view].arn
    table.put(pk="after")
    for view, stream in streams.items():
        assert stream.keys() == [f"{view} {number}" for number in range(10)]
        assert stream.keys("LATEST") == []
        assert stream.has_ended()
    first = stream.list_streams(TableName=table.name, Limit=1)
    rest = stream.list_streams(TableName=table.name, ExclusiveStartStreamArn=first["LastEvaluatedStreamArn"])
    assert [each["StreamArn"] for each in first["Streams"] + rest["Streams"]] == [old.arn for old in streams.values()]


def test_the_stream_of_a_deleted_table_can_be_finished(cluster, table, stream):
    iterators = [stream.iterator(shard) for shard in stream.shards]
    table.write_batches({"pk": str(number)} for number in range(10))
    table.delete_table()
    table.create({"pk": "N"}, **specification())
    table.put(pk=1)
    assert stream.keys() == list("0123456789")
    assert stream.has_ended()
    assert [stream.follow(iterator)[1] for iterator in iterators] == [None] * len(iterators)
    for shard in stream.describe()["Shards"]:
        end = shard["SequenceNumberRange"]["EndingSequenceNumber"]
        assert all(sequence_number(last) == end for last in stream.of_shard(shard["ShardId"])[-1:])
        assert stream.follow(stream.iterator(shard["ShardId"], "AFTER_SEQUENCE_NUMBER", SequenceNumber=end)) == (
            [],
            None,
        )
    await_records(Stream(cluster, table), 1)


def test_a_stream_can_be_read_while_a_dead_node_keeps_it_enabling(start):
    with start() as cluster:
        table = Table([cluster.client(0), cluster.client(1)]).create()
        table.put(pk="old")
        cluster.send_signal(signal.SIGSTOP, 2)
        try:
            wait_until(lambda: re.search("n3.*(dead|down)", cluster.run("status").stdout))
            assert table.update_table(**specification())["TableDescription"]["TableStatus"] == "UPDATING"
            stream = Stream(cluster, table, [0, 1])
            table.put(pk="new")
            await_records(stream, 1)
            assert stream.describe()["StreamStatus"] == "ENABLING"
        finally:
            cluster.send_signal(signal.SIGCONT, 2)
        wait_until(lambda: stream.describe()["StreamStatus"] == "ENABLED")
        assert table.is_active() and stream.keys() == ["new"]


def test_bad_input(cluster, table, stream):
    table.put(pk="a")
    shard = shard_with_records(stream)
    other = next(each for each in stream.shards if each != shard)
    number = sequence_number(stream.of_shard(shard)[0])
    iterator = stream.iterator(shard)
    far = number[:10] + "0000999999" + number[20:]
    for kind, parameters in [
        ("NEWEST", {}),
        ("LATEST", {"SequenceNumber": number}),
        ("AT_SEQUENCE_NUMBER", {}),
        ("AT_SEQUENCE_NUMBER", {"SequenceNumber": "1" * 21}),
        ("AT_SEQUENCE_NUMBER", {"SequenceNumber": "1" + "0" * 26 + number[-3:]}),
        ("AFTER_SEQUENCE_NUMBER", {"SequenceNumber": far}),
        ("AT_TIMESTAMP", {}),
        ("AT_TIMESTAMP", {"Timestamp": -1}),
        ("AT_TIMESTAMP", {"Timestamp": time.time() + 3600}),
    ]:
        with refused(INVALID):
            stream.iterator(shard, kind, **parameters)
    with refused(INVALID, "another shard"):
        stream.iterator(other, "AT_SEQUENCE_NUMBER", SequenceNumber=number)
    for bad in ("", "ü|ü", iterator[:-1], iterator[:-3] + "999", f"{stream.arn}|{far}", "a" * 3000):
        with refused(INVALID):
            stream.get_records(ShardIterator=bad)
    for limit in (0, 1001):
        with refused(INVALID, "limit"):
            stream.get_records(ShardIterator=iterator, Limit=limit)
    with refused(INVALID, "StreamArn"):
        stream.describe_stream(StreamArn=table.describe_table()["Table"]["TableArn"])
    with refused(NOT_FOUND, "Stream"):
        stream.describe_stream(StreamArn=stream.arn + "0")
    with refused(NOT_FOUND, "Shard"):
        stream.iterator(shard[:-1] + "f")
    with refused(NOT_FOUND):
        stream.list_streams(TableName="missing")
    assert cluster.post(headers_of("ListStreams"), json.dumps({})) == (400, "UnknownOperationException")


@pytest.fixture(scope="module")
def checkpoints(clients):
    return Table(clients, "Checkpoints").create()


TRIGGER = pathlib.Path("clients/python/examples/stream_trigger.py")


def test_the_trigger_of_the_manual_goes_on_from_its_checkpoints(cluster, checkpoints, table, stream):
    command = [sys.executable, TRIGGER, stream.arn]
    environment = os.environ | {"AWS_ENDPOINT_URL": cluster.urls[0]}
    table.put(pk="a")
    name = f"{stream.arn}/{shard_with_records(stream)}"
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as first:
        try:
            wait_until(lambda: (saved := checkpoints.get(pk=name)) and not stream.follow(saved["next"])[0])
        finally:
            first.kill()
        assert first.stdout.read() == "INSERT {'pk': {'S': 'a'}}\n"
    table.delete_item(Key=typed(pk="a"))
    table.delete_table()
    second = subprocess.check_output(command, env=environment, text=True, timeout=PATIENCE)
    assert second == "REMOVE {'pk': {'S': 'a'}}\n"


FAILING_HANDLER = """
def handler(event, context, calls=[]):
    print(json.dumps(event), flush=True)
    calls.append(event)
    if len(calls) == 1:
        raise RuntimeError("the whole batch fails")
    numbers = [record["dynamodb"]["SequenceNumber"] for record in event["Records"]]
    failed = {2: ["no number of this batch"], 3: numbers[:0:-1]}.get(len(calls), [])
    return {"batchItemFailures": [{"itemIdentifier": number} for number in failed]}
"""


@pytest.mark.usefixtures("checkpoints")
def test_the_trigger_of_the_manual_passes_lambdas_event_and_repeats_what_has_failed(cluster, table, stream):
    table.set_ttl(True)
    table.put(pk="a", data=b"\xff")
    table.put(pk="a", ends=int(time.time()) - 1)
    await_records(stream, 3)
    table.delete_table()
    program = re.sub(r"def handler.*\n(?: +.*\n)+", FAILING_HANDLER, TRIGGER.read_text())
    environment = os.environ | {"AWS_ENDPOINT_URL": cluster.urls[0]}
    printed = subprocess.check_output([sys.executable, "-c", program, stream.arn], env=environment, timeout=PATIENCE)
    batches = [json.loads(line)["Records"] for line in printed.splitlines()]
    put, _, expiry = first = batches[0]
    assert batches == [first, first, first, first[1:]]
    assert put["eventSourceARN"] == stream.arn and put["dynamodb"]["NewImage"]["data"] == {"B": "/w=="}
    assert abs(put["dynamodb"]["ApproximateCreationDateTime"] - time.time()) < 3 * PATIENCE
    assert expiry["userIdentity"] == {"type": "Service", "principalId": "dynamodb.amazonaws.com"}
