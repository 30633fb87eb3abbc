"""Replaces a Lambda trigger: calls `handler` with the records of a table's DynamoDB stream. It needs boto3.

    AWS_ENDPOINT_URL=http://127.0.0.1:8000 python stream_trigger.py STREAM_ARN     # the table's LatestStreamArn

Copy this file, and put your own function in the place of `handler`. First create a table `Checkpoints` with the string
key `pk`, in which the program saves its progress.

Like Lambda, it repeats a batch after an exception or a crash, and from the first of the handler's `batchItemFailures`.
It does not follow shards that split, as Amazon's do.
"""

from __future__ import annotations

import base64
import json
import sys
import time
import traceback
from datetime import datetime
from typing import Any

import boto3

Json = dict[str, Any]


def handler(event: Json, context: None) -> Json | None:
    for record in event["Records"]:
        print(record["eventName"], record["dynamodb"]["Keys"], flush=True)
    return None


def to_json(value: bytes | datetime) -> str | float:
    return base64.b64encode(value).decode() if isinstance(value, bytes) else value.timestamp()


def first_failure(arn: str, records: list[Json]) -> str | None:
    """Passes the records to the handler in Lambda's form. Returns the sequence number from which to repeat them."""
    numbers: list[str] = [record["dynamodb"]["SequenceNumber"] for record in records]
    for record in records:
        record["eventSourceARN"] = arn
        if by := record.get("userIdentity"):
            record["userIdentity"] = {"type": by["Type"], "principalId": by["PrincipalId"]}
    try:
        report = handler(json.loads(json.dumps({"Records": records}, default=to_json)), None)
        failures = report.get("batchItemFailures") if isinstance(report, dict) else None
        failed: list[str] = [failure["itemIdentifier"] for failure in failures or []]
        return min(failed, key=numbers.index, default=None)
    except Exception:
        traceback.print_exc()
        return numbers[0]


def follow(arn: str) -> None:
    """Returns when all shards have ended."""
    streams = boto3.client("dynamodbstreams")
    checkpoints = boto3.resource("dynamodb").Table("Checkpoints")

    def iterator(shard: str, kind: str, **start: str) -> str:
        answer = streams.get_shard_iterator(StreamArn=arn, ShardId=shard, ShardIteratorType=kind, **start)
        return str(answer["ShardIterator"])

    # A shard that has ended has None.
    iterators: dict[str, str | None] = {}
    for each in streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"]:
        shard = each["ShardId"]
        saved = checkpoints.get_item(Key={"pk": f"{arn}/{shard}"}).get("Item")
        iterators[shard] = saved["next"] if saved else iterator(shard, "TRIM_HORIZON")

    while any(iterators.values()):
        before = dict(iterators)
        for shard in filter(before.get, before):
            page = streams.get_records(ShardIterator=before[shard], Limit=100)
            iterators[shard] = page.get("NextShardIterator")
            if page["Records"] and (failed := first_failure(arn, page["Records"])):
                iterators[shard] = iterator(shard, "AT_SEQUENCE_NUMBER", SequenceNumber=failed)
            if iterators[shard] != before[shard]:
                checkpoints.put_item(Item={"pk": f"{arn}/{shard}", "next": iterators[shard]})
        if iterators == before:
            time.sleep(0.25)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    follow(sys.argv[1])
