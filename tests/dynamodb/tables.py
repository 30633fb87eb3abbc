"""Short ways to write tables, items and expected errors."""

import contextlib
import functools
import itertools
from decimal import Decimal

import pytest
from boto3.dynamodb.types import TypeDeserializer, TypeSerializer
from botocore.exceptions import ClientError
from nodes import wait_until

NAMES = (f"table-{number}" for number in itertools.count())
INVALID = "ValidationException"
CONDITION_FAILED = "ConditionalCheckFailedException"
NOT_FOUND = "ResourceNotFoundException"

ALL_TYPES = {
    "text": 'ä\0"\\\n😀',
    "empty text": "",
    "number": Decimal("-1234567890123456789.0123456789012345678"),
    "bytes": bytes(range(256)),
    "empty bytes": b"",
    "yes": True,
    "no": False,
    "nothing": None,
    "texts": {"a", "ü", ""},
    "numbers": {-1, Decimal("0.1"), 10**37 + 1},
    "blobs": {b"\0", b"\xff"},
    "list": [1, "1", b"1", [], {}, {"1"}],
    "map": {"a.b": {"S": [None]}},
}


def typed(**attributes):
    return TypeSerializer().serialize(attributes)["M"]


def plain(item):
    return TypeDeserializer().deserialize({"M": item})


def values(**operands):
    """The parameter that gives an expression the operand `x` as `:x`."""
    return {"ExpressionAttributeValues": {f":{name}": value for name, value in typed(**operands).items()}}


def key_schema(*names):
    return [{"AttributeName": name, "KeyType": role} for name, role in zip(names, ("HASH", "RANGE"))]


def definitions(**types):
    return [{"AttributeName": name, "AttributeType": kind} for name, kind in types.items()]


def index(name, *key, projection="ALL"):
    return {"IndexName": name, "KeySchema": key_schema(*key), "Projection": {"ProjectionType": projection}}


def wide_index(name, partition, sort=(), projection="ALL"):
    """An index whose partition key and sort key may have several attributes."""
    roles = [(attribute, "HASH") for attribute in partition] + [(attribute, "RANGE") for attribute in sort]
    elements = [{"AttributeName": attribute, "KeyType": role} for attribute, role in roles]
    return index(name, projection=projection) | {"KeySchema": elements}


def statement(table, text, *parameters, **options):
    """A statement of PartiQL with its parameters. `$` stands for the table."""
    if parameters:
        options["Parameters"] = [TypeSerializer().serialize(parameter) for parameter in parameters]
    return {"Statement": text.replace("$", f'"{table.name}"'), **options}


@contextlib.contextmanager
def refused(kind, naming="", status=400):
    """Expects an error of this type, whose message has the text `naming`."""
    with pytest.raises(ClientError) as caught:
        yield caught
    answer = caught.value.response
    assert (answer["Error"]["Code"], answer["ResponseMetadata"]["HTTPStatusCode"]) == (kind, status), answer["Error"]
    assert naming in answer["Error"]["Message"]


class Table:
    """A table with the partition key `pk`, and perhaps the sort key `sk`. Each request goes to the next client."""

    def __init__(self, clients, name=None):
        self.name = name or next(NAMES)
        self.clients = itertools.cycle(clients)

    def __getattr__(self, operation):
        """An operation of boto3, with the name of the table filled in."""
        return functools.partial(getattr(next(self.clients), operation), TableName=self.name)

    def create(self, types=None, **parameters):
        """`types` has the type of each key attribute of the table and its indexes."""
        types = types or {"pk": "S"}
        self.create_table(
            KeySchema=key_schema(*(name for name in ("pk", "sk") if name in types)),
            AttributeDefinitions=definitions(**types),
            BillingMode="PAY_PER_REQUEST",
            **parameters,
        )
        # The waiters of the SDKs look only at this field, so the indexes must work from then on.
        wait_until(lambda: self.describe_table()["Table"]["TableStatus"] == "ACTIVE")
        return self

    def is_active(self):
        table = self.describe_table()["Table"]
        states = {each["IndexStatus"] for each in table.get("GlobalSecondaryIndexes", [])}
        return states | {table["TableStatus"]} == {"ACTIVE"}

    def set_ttl(self, is_enabled):
        self.update_time_to_live(TimeToLiveSpecification={"AttributeName": "ends", "Enabled": is_enabled})

    def put(self, **item):
        self.put_item(Item=typed(**item))

    def get(self, **key):
        answer = self.get_item(Key=typed(**key))
        return plain(answer["Item"]) if "Item" in answer else None

    def execute(self, text, *parameters, **options):
        return next(self.clients).execute_statement(**statement(self, text, *parameters, **options))

    def write_batches(self, puts=(), deletes=()):
        requests = [{"PutRequest": {"Item": typed(**item)}} for item in puts]
        requests += [{"DeleteRequest": {"Key": typed(**key)}} for key in deletes]
        for first in range(0, len(requests), 25):
            answer = next(self.clients).batch_write_item(RequestItems={self.name: requests[first : first + 25]})
            assert answer["UnprocessedItems"] == {}

    def pages(self, operation, **parameters):
        for _ in range(1000):
            page = getattr(self, operation)(**parameters)
            yield page
            if "LastEvaluatedKey" not in page:
                return
            parameters["ExclusiveStartKey"] = page["LastEvaluatedKey"]
        raise AssertionError("the pages don't end")

    def items(self, operation="scan", **parameters):
        return [plain(item) for page in self.pages(operation, **parameters) for item in page["Items"]]

    def find(self, name, value, **parameters):
        """Queries the items whose partition key, which has this name, has this value."""
        return self.items("query", KeyConditionExpression=f"{name} = :value", **values(value=value), **parameters)
