"""Bad input gets DynamoDB's type of error and changes nothing. What is left out is refused by name."""

import pytest
from nodes import headers_of
from tables import INVALID, NOT_FOUND, Table, index, refused, typed, values

MALFORMED = "SerializationException"
KEY = typed(pk="a", sk="b")
ITEM = {"pk": "a", "sk": "b", "n": int("9" * 38), "s": "text"}


@pytest.fixture(scope="module")
def shared(clients):
    table = Table(clients).create({"pk": "S", "sk": "S", "g": "S"}, GlobalSecondaryIndexes=[index("by_g", "g")])
    table.put(**ITEM)
    return table


@pytest.fixture
def table(shared):
    """A table that must be the same after the test."""
    yield shared
    assert shared.items() == [ITEM]


def nested(depth):
    return {"L": [nested(depth - 1)]} if depth else {"S": "x"}


BAD_ITEMS = {
    "no sort key": typed(pk="a"),
    "a key of another type": typed(pk=1, sk="b"),
    "an empty key": typed(pk="", sk="b"),
    "a long partition key": typed(pk="x" * 2049, sk="b"),
    "a long sort key": typed(pk="a", sk="x" * 1025),
    "an index key of another type": KEY | typed(g=1),
    "an empty index key": KEY | typed(g=""),
    "over 400 KB": KEY | typed(v="x" * 400 * 1024),
    "39 digits": KEY | {"v": {"N": "1" * 39}},
    "a huge exponent": KEY | {"v": {"N": "1E99999999999999999999"}},
    "no number": KEY | {"v": {"N": "NaN"}},
    "an empty set": KEY | {"v": {"SS": []}},
    "a member twice": KEY | {"v": {"NS": ["1", "1.0"]}},
    "no type": KEY | {"v": {}},
    "two types": KEY | {"v": {"S": "1", "N": "1"}},
    "deep lists": KEY | {"v": nested(33)},
}


@pytest.mark.parametrize("item", BAD_ITEMS.values(), ids=BAD_ITEMS)
def test_a_bad_item_fails_alone_and_fails_its_whole_batch(table, clients, item):
    with refused(INVALID):
        table.put_item(Item=item)
    batch = [{"PutRequest": {"Item": each}} for each in (typed(pk="good", sk="b"), item)]
    with refused(INVALID):
        clients[0].batch_write_item(RequestItems={table.name: batch})


@pytest.mark.parametrize(
    ("rest", "operands"),
    [
        (",", {}),
        (", pk = s", {}),
        (", g = :two", {}),
        (", name = :two", {}),
        (", v = :undefined", {}),
        ("", {"unused": 1}),
        (", v = absent", {}),
        (", absent.v = :two", {}),
        (", v = s + :two", {}),
        (", v = :half, w = :half", {"half": "x" * 205 * 1024}),
        (" REMOVE good", {}),
        (" ADD n :two", {}),
    ],
)
def test_an_update_with_one_bad_part(table, rest, operands):
    with refused(INVALID):
        table.update_item(Key=KEY, UpdateExpression="SET good = :two" + rest, **values(two=2, **operands))


def test_bad_conditions(table):
    for condition in ("", "n =", "unknown_function(n)", "(" * 4000, "NOT " * 1000, "n <> s OR " * 500 + "n <> s"):
        with refused(INVALID):
            table.delete_item(Key=KEY, ConditionExpression=condition)
    with refused(INVALID):
        table.delete_item(Key=KEY, ConditionExpression="n <> s", Expected={"v": {"Exists": False}})


def test_bad_batches(table, clients):
    delete = {"DeleteRequest": {"Key": KEY}}
    puts = [{"PutRequest": {"Item": typed(pk="new", sk=str(number))}} for number in range(25)]
    for batch in ([], [delete, delete], [delete, {}], [delete, *puts]):
        with refused(INVALID):
            clients[0].batch_write_item(RequestItems={table.name: batch})
    with refused(NOT_FOUND):
        clients[0].batch_write_item(RequestItems={table.name: [delete], "unknown": [delete]})
    for keys in ([KEY, KEY], [typed(pk="a", sk=str(number)) for number in range(101)]):
        with refused(INVALID):
            clients[0].batch_get_item(RequestItems={table.name: {"Keys": keys}})


def test_bad_searches(table):
    for condition in ("sk = :v", "pk > :v", "pk = :v OR sk = :v", "pk = :v AND s = :v"):
        with refused(INVALID):
            table.query(KeyConditionExpression=condition, **values(v="a"))
    for parameters in ({"Limit": 0}, {"Segment": 2, "TotalSegments": 2}, {"ExclusiveStartKey": typed(pk="a")}):
        with refused(INVALID):
            table.scan(**parameters)


def test_bad_names_of_tables(clients):
    for name in ("ab", "x" * 256, "a/b"):
        with refused(INVALID):
            Table(clients, name).create()


def put_body(table, value):
    return b'{"TableName": "%s", "Item": {"pk": {"S": "a"}, "sk": {"S": "b"}, "v": %s}}' % (table.name.encode(), value)


def test_broken_json(cluster, table):
    good = put_body(table, b'{"S": "x"}')
    with_bad_values = [put_body(table, value) for value in (b'{"S": 1}', b'{"S": "\xff"}', b'{"B": "!"}', b"7")]
    for body in (b"{", b"[]", good[:-1], good + b"}", *with_bad_values):
        assert cluster.post(headers_of("PutItem"), body) == (400, MALFORMED), body


def test_deeply_nested_json(cluster, table):
    for body in (b"[" * 100_000, put_body(table, b'{"L":[' * 50_000 + b"]}" * 50_000)):
        assert cluster.post(headers_of("PutItem"), body) in ((400, MALFORMED), (400, INVALID))


def test_a_request_over_16_megabytes_is_refused_before_its_body_is_sent(cluster):
    assert cluster.post(headers_of("PutItem") | {"Content-Length": str((16 << 20) + 1)}, None) == (400, INVALID)


@pytest.mark.parametrize(
    "method",
    [
        "create_backup",
        "export_table_to_point_in_time",
        "import_table",
        "create_global_table",
        "put_resource_policy",
        "enable_kinesis_streaming_destination",
    ],
)
def test_an_operation_that_is_left_out(clients, method):
    with refused("UnknownOperationException", clients[0].meta.method_to_api_mapping[method]):
        getattr(clients[0], method)()


def test_a_table_with_a_feature_that_is_left_out_is_not_created(clients):
    table = Table(clients)
    with refused(INVALID, "ResourcePolicy"):
        table.create({"pk": "S", "sk": "S"}, ResourcePolicy="{}")
    with refused(NOT_FOUND):
        table.describe_table()


def test_a_feature_that_is_left_out_is_not_added_later(table):
    with refused(INVALID, "ReplicaUpdates"):
        table.update_table(DeletionProtectionEnabled=True, ReplicaUpdates=[{"Create": {"RegionName": "eu-west-1"}}])
    assert not table.describe_table()["Table"]["DeletionProtectionEnabled"]
