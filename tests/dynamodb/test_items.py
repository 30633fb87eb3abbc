"""Single items and batches: types, conditions, updates and the old parameters."""

from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import pytest
from tables import ALL_TYPES, CONDITION_FAILED, Table, plain, refused, typed, values

KEY = typed(pk="a")
OLD = {"pk": "a", "n": 10, "s": "hello", "l": [1, 2, 3], "m": {"x": 1}, "ss": {"a", "b"}}


@pytest.fixture(scope="module")
def shared(clients):
    return Table(clients).create()


@pytest.fixture
def table(shared):
    shared.put(**OLD)
    return shared


def test_all_types_come_back_from_each_node(table, clients):
    table.put(pk="a", **ALL_TYPES)
    for _ in clients:
        assert table.get(pk="a") == {"pk": "a", **ALL_TYPES}


def test_the_largest_item_comes_back(table):
    item = {"pk": "a", "s": "x" * (400 * 1024 - len("pk" + "a" + "s"))}
    table.put(**item)
    assert table.get(pk="a") == item


def test_all_spellings_of_a_number_are_one_key(clients):
    table = Table(clients).create({"pk": "N", "sk": "N"})
    table.put_item(Item={"pk": {"N": "0100.0"}, "sk": {"N": "-0"}})
    assert table.get_item(Key={"pk": {"N": "1E2"}, "sk": {"N": "0.00"}})["Item"] == typed(pk=100, sk=0)


def test_a_projection_picks_paths(table):
    answer = table.get_item(Key=KEY, ProjectionExpression="l[2], #m.x, absent", ExpressionAttributeNames={"#m": "m"})
    assert answer["Item"] == typed(l=[3], m={"x": 1})


@pytest.mark.parametrize(
    ("condition", "holds_for", "fails_for"),
    [
        ("n = :v", Decimal("10.0"), "10"),
        ("n > :v", 9, 10),
        ("n <> :v AND absent <> :v", "10", 10),
        ("n BETWEEN l[0] AND :v", 10, 9),
        ("m.x IN (n, :v)", 1, 2),
        ("begins_with(s, :v)", "he", "el"),
        ("contains(ss, :v)", "b", "c"),
        ("NOT size(l) < :v", 3, 4),
        ("attribute_type(ss, :v)", "SS", "L"),
        ("n = :v OR attribute_exists(s) AND attribute_not_exists(pk)", 10, 11),
    ],
)
def test_a_condition_decides_on_a_write(table, condition, holds_for, fails_for):
    with refused(CONDITION_FAILED):
        table.put_item(Item=KEY, ConditionExpression=condition, **values(v=fails_for))
    answer = table.delete_item(Key=KEY, ConditionExpression=condition, ReturnValues="ALL_OLD", **values(v=holds_for))
    assert plain(answer["Attributes"]) == OLD
    assert table.get(pk="a") is None


def test_a_failed_condition_can_return_the_item(table):
    with refused(CONDITION_FAILED) as caught:
        table.put_item(
            Item=KEY, ConditionExpression="attribute_not_exists(pk)", ReturnValuesOnConditionCheckFailure="ALL_OLD"
        )
    assert plain(caught.value.response["Item"]) == OLD


@pytest.mark.parametrize(
    ("update", "operands", "changes"),
    [
        ("SET n = n - :v", values(v=Decimal("0.1")), {"n": Decimal("9.9")}),
        ("SET n = s, s = n", {}, {"n": "hello", "s": 10}),
        ("SET n = if_not_exists(n, :v), o = if_not_exists(o, :v)", values(v=0), {"o": 0}),
        ("SET l = list_append(:v, l)", values(v=[0]), {"l": [0, 1, 2, 3]}),
        ("SET l[9] = :v, m.y = :v", values(v=4), {"l": [1, 2, 3, 4], "m": {"x": 1, "y": 4}}),
        ("REMOVE l[0], l[2], m.x, absent", {}, {"l": [2], "m": {}}),
        ("ADD n :v, ss :w", values(v=10**37, w={"c"}), {"n": 10**37 + 10, "ss": {"a", "b", "c"}}),
        ("DELETE ss :v", values(v={"a", "z"}), {"ss": {"b"}}),
    ],
)
def test_an_update_changes_what_it_names(table, update, operands, changes):
    answer = table.update_item(Key=KEY, UpdateExpression=update, ReturnValues="ALL_NEW", **operands)
    assert plain(answer["Attributes"]) == table.get(pk="a") == OLD | changes


def comparison(operator, value):
    return {"ComparisonOperator": operator, "AttributeValueList": [typed(value=value)["value"]]}


def test_the_old_parameters_of_writes(table):
    updates = {
        "n": {"Action": "ADD", "Value": {"N": "1"}},
        "s": {"Action": "DELETE"},
        "o": {"Value": {"S": "new"}},
    }
    expected = {"s": {"Exists": False}, "n": comparison("GE", 10)}
    with refused(CONDITION_FAILED):
        table.update_item(Key=KEY, AttributeUpdates=updates, Expected=expected)
    table.update_item(Key=KEY, AttributeUpdates=updates, Expected=expected, ConditionalOperator="OR")
    assert table.get_item(Key=KEY, AttributesToGet=["n", "s", "o"])["Item"] == typed(n=11, o="new")


def test_the_old_parameters_of_searches(table):
    for letter, found in (("a", [OLD]), ("z", [])):
        wanted = {"ss": comparison("CONTAINS", letter)}
        assert table.items("query", KeyConditions={"pk": comparison("EQ", "a")}, QueryFilter=wanted) == found
        assert table.items("scan", ScanFilter=wanted) == found


def test_a_batch_reaches_several_tables(table, clients):
    other = Table(clients).create()
    writes = {table.name: [{"DeleteRequest": {"Key": KEY}}], other.name: [{"PutRequest": {"Item": KEY}}]}
    assert clients[0].batch_write_item(RequestItems=writes)["UnprocessedItems"] == {}
    answer = clients[1].batch_get_item(RequestItems={name: {"Keys": [KEY, typed(pk="absent")]} for name in writes})
    assert answer["Responses"] == {table.name: [], other.name: [KEY]}
    assert answer["UnprocessedKeys"] == {}


def test_concurrent_additions_through_all_nodes_count_once_each(table):
    def add(_):
        answer = table.update_item(Key=KEY, UpdateExpression="ADD hits :v", ReturnValues="UPDATED_NEW", **values(v=1))
        return plain(answer["Attributes"])["hits"]

    with ThreadPoolExecutor(12) as pool:
        assert sorted(pool.map(add, range(150))) == list(range(1, 151))
    assert table.get(pk="a")["hits"] == 150
