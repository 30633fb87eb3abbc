"""Requests that a release has accepted, and that Amazon refuses, work unless `dynamodb.strict` is set."""

from collections.abc import Callable, Iterator

import pytest
from nodes import NODES, wait_until
from tables import INVALID, Table, definitions, index, refused, typed, values

KEY = typed(pk="a", sk="b")
ITEM = {"pk": "a", "sk": "b", "g": "c", "l": "d", "n": 1, "s": "text", "kind": "N", "parts": [{"mugs": 1}]}
TYPES = {"pk": "S", "sk": "S", "g": "S", "l": "S"}
INDEXES = {
    "GlobalSecondaryIndexes": [index("by_g", "g", projection="KEYS_ONLY")],
    "LocalSecondaryIndexes": [index("by_l", "pk", "l", projection="KEYS_ONLY")],
}
LONG_NAME = "#" + "n" * 255
TAG = {"Key": "team", "Value": "shop"}


@pytest.fixture(scope="module")
def lenient_clients(start: Callable) -> Iterator[list]:
    with start() as running:
        yield [running.client(node) for node in range(NODES)]


def filled(clients: list) -> Table:
    table = Table(clients).create(TYPES, **INDEXES)
    table.put(**ITEM)
    return table


@pytest.fixture(scope="module")
def strict(clients: list) -> Table:
    return filled(clients)


@pytest.fixture(scope="module")
def shared(lenient_clients: list) -> Table:
    return filled(lenient_clients)


@pytest.fixture
def lenient(shared: Table) -> Table:
    shared.put(**ITEM)
    return shared


def comparison(operator: str, *operands: object) -> dict:
    return {"ComparisonOperator": operator, "AttributeValueList": typed(all=list(operands))["all"]["L"]}


@pytest.mark.parametrize(
    ("update", "changes"),
    [
        ("SET n = (n + :two) + :two", {"n": 5}),
        ("SET n = :two - (n + :two)", {"n": -1}),
        ("SET n = if_not_exists(x, (n + :two))", {"n": 3}),
        ("SET n = ((:two))", {"n": 2}),
        ("SET remove = :two", {"remove": 2}),
        ("SET n = if_not_exists(pk.x, :two)", {"n": 2}),
        pytest.param(
            "SET n=:two," + ",".join(f"a{n}=n+n" for n in range(301)),
            {"n": 2} | {f"a{n}": 2 for n in range(301)},
            id="operators",
        ),
    ],
)
@pytest.mark.parametrize("is_transaction", [False, True])
def test_an_update(strict: Table, lenient: Table, update: str, changes: dict, is_transaction: bool) -> None:
    def send(table: Table) -> None:
        request = {"TableName": table.name, "Key": KEY, "UpdateExpression": update, **values(two=2)}
        if is_transaction:
            next(table.clients).transact_write_items(TransactItems=[{"Update": request}])
        else:
            next(table.clients).update_item(**request)

    with refused(INVALID):
        send(strict)
    send(lenient)
    assert lenient.items() == [ITEM | changes]


OF_TABLE = {"KeyConditionExpression": "pk = :a", **values(a="a")}
OF_GLOBAL = {"IndexName": "by_g", "KeyConditionExpression": "g = :c", **values(c="c")}
SEARCHES = {
    "301 operators": ({"FilterExpression": " OR ".join(["n <> s"] * 151)}, [ITEM]),
    "a long placeholder": (
        {"ProjectionExpression": LONG_NAME, "ExpressionAttributeNames": {LONG_NAME: "n"}},
        [{"n": 1}],
    ),
    "a type in an attribute": ({"FilterExpression": "attribute_type(n, kind)"}, [ITEM]),
    "a size as a prefix": ({"FilterExpression": "NOT begins_with(s, size(s))"}, [ITEM]),
    "a path into a key": ({"FilterExpression": "attribute_not_exists(g.x)"}, [ITEM]),
    "a connective for one condition": ({"ScanFilter": {"n": comparison("EQ", 1)}, "ConditionalOperator": "OR"}, [ITEM]),
    "a connective for no condition": ({"ConditionalOperator": "AND"}, [ITEM]),
    "IN with two types": ({"ScanFilter": {"n": comparison("IN", "a", 1)}}, [ITEM]),
    "IN with a list": ({"ScanFilter": {"parts": comparison("IN", [{"mugs": 1}])}}, [ITEM]),
    "CONTAINS with a map": ({"ScanFilter": {"parts": comparison("CONTAINS", {"mugs": 1})}}, [ITEM]),
    "NOT_CONTAINS with a map": ({"ScanFilter": {"parts": comparison("NOT_CONTAINS", {"mugs": 1})}}, []),
    "a filter on a local index": (
        {"IndexName": "by_l", "FilterExpression": "attribute_exists(n)", **OF_TABLE},
        [{"pk": "a", "sk": "b", "l": "d"}],
    ),
    "a filter on a global index": ({"FilterExpression": "attribute_exists(n)", **OF_GLOBAL}, []),
    "a projection on a global index": ({"ProjectionExpression": "pk, n", **OF_GLOBAL}, [{"pk": "a"}]),
    "a projection in a scan of a global index": ({"IndexName": "by_g", "ProjectionExpression": "g, n"}, [{"g": "c"}]),
}


@pytest.mark.parametrize("name", SEARCHES)
def test_a_search(strict: Table, lenient: Table, name: str) -> None:
    parameters, items = SEARCHES[name]
    operation = "query" if "KeyConditionExpression" in parameters else "scan"
    with refused(INVALID):
        strict.items(operation, **parameters)
    assert lenient.items(operation, **parameters) == items


def test_a_value_in_a_filter(strict: Table, lenient: Table) -> None:
    """Amazon's model lacks this member, so the test adds it after boto3 has written the request."""

    def scan(table: Table) -> int:
        def add_value(params: dict, **_: object) -> None:
            params["body"] = params["body"].replace(b'"EQ"', b'"EQ", "Value": {"N": "1"}')

        client = next(table.clients)
        client.meta.events.register("before-call.dynamodb.Scan", add_value)
        try:
            return client.scan(TableName=table.name, ScanFilter={"n": {"ComparisonOperator": "EQ"}})["Count"]
        finally:
            client.meta.events.unregister("before-call.dynamodb.Scan", add_value)

    with refused(INVALID, "Invalid number of argument"):
        scan(strict)
    assert scan(lenient) == 1


def test_a_get_of_a_path_into_a_key(strict: Table, lenient: Table) -> None:
    with refused(INVALID):
        strict.get_item(Key=KEY, ProjectionExpression="sk.x, n")
    assert lenient.get_item(Key=KEY, ProjectionExpression="sk.x, n")["Item"] == typed(n=1)


def test_what_no_release_has_accepted_is_refused_by_default(lenient: Table) -> None:
    for parameters in (
        {"FilterExpression": "((n <> s))"},
        {"FilterExpression": "attribute_type(n, :x)", **values(x="x")},
        {"ScanFilter": {"n": comparison("BETWEEN", 1, "a")}},
    ):
        with refused(INVALID):
            lenient.scan(**parameters)
    with refused(INVALID, "does not project"):
        lenient.execute("SELECT n FROM $.by_g")


INCLUDES = {"Projection": {"ProjectionType": "INCLUDE", "NonKeyAttributes": [f"a{n}" for n in range(21)]}}
NEW_TABLES = {
    "21 attributes": {"GlobalSecondaryIndexes": [index("by_pk", "pk") | INCLUDES]},
    "a tag twice": {"Tags": [TAG, TAG]},
    "an empty stream": {"StreamSpecification": {}},
    "an empty throughput": {"OnDemandThroughput": {}, "WarmThroughput": {}},
    "a throughput of 0": {"OnDemandThroughput": {"MaxReadRequestUnits": 0}},
    "a huge throughput": {"WarmThroughput": {"ReadUnitsPerSecond": 10**13}},
}


@pytest.mark.parametrize("name", NEW_TABLES)
def test_a_new_table(clients: list, lenient_clients: list, name: str) -> None:
    with refused(INVALID):
        Table(clients).create(**NEW_TABLES[name])
    assert Table(lenient_clients).create(**NEW_TABLES[name]).is_active()


def test_several_changes_of_indexes_at_once(strict: Table, lenient_clients: list) -> None:
    lenient = filled(lenient_clients)
    new = [{"Create": index("by_n", "n")}, {"Create": index("by_s", "s")}]
    replaced = [{"Delete": {"IndexName": "by_g"}}, {"Create": index("by_g", "kind")}]
    for updates, error in ((new, "LimitExceededException"), (replaced, INVALID)):
        request = {"AttributeDefinitions": definitions(n="N", s="S", kind="S"), "GlobalSecondaryIndexUpdates": updates}
        with refused(error):
            strict.update_table(**request)
        lenient.update_table(**request)
    wait_until(lenient.is_active)
    for name, attribute in (("by_n", "n"), ("by_s", "s"), ("by_g", "kind")):
        assert lenient.find(attribute, ITEM[attribute], IndexName=name) == [ITEM]


@pytest.mark.parametrize("unused", [definitions(x="S") * 2, definitions(**{"x" * 256: "S"})], ids=["twice", "long"])
def test_odd_definitions_that_no_index_uses(strict: Table, lenient: Table, unused: list) -> None:
    with refused(INVALID):
        strict.update_table(AttributeDefinitions=unused, TableClass="STANDARD")
    lenient.update_table(AttributeDefinitions=unused, TableClass="STANDARD")


def test_an_empty_specification_leaves_a_stream_on(lenient_clients: list) -> None:
    stream = {"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"}
    table = Table(lenient_clients).create(StreamSpecification=stream)
    assert table.update_table(StreamSpecification={})["TableDescription"]["StreamSpecification"] == stream


def test_the_last_of_two_equal_tags_counts_and_any_key_can_be_removed(strict: Table, lenient: Table) -> None:
    def resource(table: Table) -> dict:
        return {"ResourceArn": table.describe_table()["Table"]["TableArn"]}

    with refused(INVALID):
        next(strict.clients).untag_resource(**resource(strict), TagKeys=[""])
    client = next(lenient.clients)
    client.tag_resource(**resource(lenient), Tags=[TAG | {"Value": "old"}, TAG])
    client.untag_resource(**resource(lenient), TagKeys=[""])
    assert client.list_tags_of_resource(**resource(lenient))["Tags"] == [TAG]
