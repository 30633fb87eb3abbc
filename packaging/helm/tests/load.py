"""A light load for the tests with pods: `load.py [quoral] [dynamodb]`.

Each client writes five new keys a second, through the address that docs/kubernetes.md gives it, and retries as its
library does by default. The file `load.began` appears when all have written once. When `load.stop` appears, they read
their keys back. The exit code is 1 if a request has failed or a key is missing.

If the files `token` and `ca.pem` exist, Quoral's library logs in.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import boto3
import botocore.config

import quoral


class Quoral:
    def __init__(self):
        login = {"ca_file": "ca.pem", "token_file": "token"} if Path("token").exists() else {}
        self.client = quoral.Client("quoral-nodes:7400", **login)

    def put(self, key):
        self.client.put(key, key)

    def has(self, key):
        return self.client.get(key).value == key.encode()


class DynamoDB:
    def __init__(self):
        self.client = boto3.client(
            "dynamodb",
            endpoint_url="http://quoral:8000",
            region_name="us-east-1",
            aws_access_key_id="unused",
            aws_secret_access_key="unused",
            config=botocore.config.Config(connect_timeout=5, read_timeout=5),
        )
        self.client.create_table(
            TableName="load",
            BillingMode="PAY_PER_REQUEST",
            KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
            AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
        )

    def put(self, key):
        self.client.put_item(TableName="load", Item={"id": {"S": key}})

    def has(self, key):
        return "Item" in self.client.get_item(TableName="load", Key={"id": {"S": key}}, ConsistentRead=True)


def is_served_well(client):
    name = type(client).__name__
    acknowledged = []
    failures = 0
    while not Path("load.stop").exists():
        key = f"key-{len(acknowledged) + failures}"
        try:
            client.put(key)
            acknowledged.append(key)
        except Exception as error:
            failures += 1
            print(f"   {time.strftime('%T')} {name}: {error!r}", flush=True)
        time.sleep(0.2)
    lost = sum(not client.has(key) for key in acknowledged)
    print(f"   {name}: {len(acknowledged)} writes acknowledged, {failures} failed, {lost} lost", flush=True)
    return bool(acknowledged) and failures == 0 and lost == 0


def main():
    clients = [{"quoral": Quoral, "dynamodb": DynamoDB}[name]() for name in sys.argv[1:]]
    for client in clients:
        client.put("first")
    Path("load.began").touch()
    with ThreadPoolExecutor() as threads:
        sys.exit(0 if all(threads.map(is_served_well, clients)) else 1)


main()
