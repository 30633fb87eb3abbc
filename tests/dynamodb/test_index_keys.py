"""Global indexes whose partition key and sort key have several attributes."""

import itertools
import operator

import pytest
from nodes import wait_until
from tables import INVALID, Table, definitions, plain, refused, typed, values, wide_index

TYPES = {"pk": "S", "g": "S", "h": "N", "s": "S", "n": "N", "b": "B"}
SORT = ("s", "n", "b")
INDEX = wide_index("wide", ("g", "h"), SORT, projection="KEYS_ONLY")
#: Values that begin with others, and have the characters that separate attributes, each list in its order.
SAMPLES = {"s": ["a", "a\0", "a\1", "a\1\1", "ab"], "n": [-1, 1, 11], "b": [b"\0", b"\0\0"]}
ITEMS = [
    {"pk": str(-number), "g": "x", "h": 11, **dict(zip(SORT, key))}
    for number, key in enumerate(itertools.product(*SAMPLES.values()))
]
#: The first has the same text as the partition key of the others, and each further one lacks an attribute.
OTHERS = [
    ITEMS[0] | {"pk": "other", "g": "x1", "h": 1},
    *({key: value for key, value in ITEMS[0].items() if key != name} | {"pk": name} for name in ("h", "b")),
]
COMPARISONS = {"=": operator.eq, "<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}


@pytest.fixture(scope="module")
def table(clients):
    table = Table(clients).create(TYPES, GlobalSecondaryIndexes=[INDEX])
    table.write_batches([item | {"hidden": 1} for item in ITEMS + OTHERS])
    return table


def query(table, tests=(), operands=None, **parameters):
    condition = " AND ".join([*tests, "h = :h", "g = :g"])
    operands = values(g="x", h=11, **operands or {})
    return table.items("query", IndexName="wide", KeyConditionExpression=condition, **operands, **parameters)


def test_pages_are_sorted_by_one_attribute_after_the_other(table):
    assert table.describe_table()["Table"]["GlobalSecondaryIndexes"][0]["KeySchema"] == INDEX["KeySchema"]
    assert query(table, Limit=7) == ITEMS
    assert query(table, Limit=7, ScanIndexForward=False) == ITEMS[::-1]


def test_an_item_needs_all_attributes_to_be_in_the_index(table):
    found = table.items(IndexName="wide", Limit=7)
    assert sorted(item["pk"] for item in found) == sorted(item["pk"] for item in ITEMS + OTHERS[:1])


@pytest.mark.parametrize("name", SORT)
def test_the_last_attribute_of_a_condition_can_have_a_range(table, name):
    fixed = {first: SAMPLES[first][1] for first in SORT[: SORT.index(name)]}
    tests = [f"{first} = :{first}" for first in fixed]
    candidates = [item for item in ITEMS if fixed.items() <= item.items()]

    def check(test, holds, **operands):
        expected = [item for item in candidates if holds(item[name], *operands.values())]
        assert query(table, [*tests, test], fixed | operands) == expected, (test, operands)

    for value in SAMPLES[name]:
        for sign, holds in COMPARISONS.items():
            check(f"{name} {sign} :v", holds, v=value)
        check(f"{name} BETWEEN :v AND :w", lambda own, low, high: low <= own <= high, v=SAMPLES[name][0], w=value)
        if name != "n":
            check(f"begins_with({name}, :v)", lambda own, prefix: own.startswith(prefix), v=value)


def test_a_statement_queries_the_index_or_scans_it(table, clients):
    def select(rest):
        answer = clients[0].execute_statement(Statement=f'SELECT * FROM "{table.name}"."wide" WHERE {rest}')
        return [plain(item) for item in answer["Items"]]

    expected = [item for item in ITEMS if item["s"] == "ab" and item["n"] > 0]
    assert select("g = 'x' AND h = 11 AND s = 'ab' AND n > 0 ORDER BY n DESC") == expected[::-1]
    assert select("g = 'x1'") == OTHERS[:1]


def test_a_condition_with_a_gap_or_an_early_range_is_refused(table):
    with refused(INVALID, "missed key schema element: s"):
        query(table, ["n = :n"], {"n": 1})
    with refused(INVALID, "not supported"):
        query(table, ["s > :s", "n = :n"], {"s": "a", "n": 1})
    with refused(INVALID, "missed key schema element: h"):
        table.find("g", "x", IndexName="wide")
    with refused(INVALID, "non-primary key attributes"):
        query(table, FilterExpression="attribute_exists(b)")


@pytest.mark.parametrize("bad", [{"h": "text"}, {"n": "text"}, {"b": b""}], ids=str)
def test_each_attribute_must_be_valid_as_a_key(table, bad):
    ((name, value),) = bad.items()
    with refused(INVALID, "IndexName: wide"):
        table.put(pk="new", **bad)
    # Only the coordinator can judge the second of these.
    for operand in (":v", "if_not_exists(absent, :v)"):
        with refused(INVALID):
            table.update_item(Key=typed(pk="new"), UpdateExpression=f"SET {name} = {operand}", **values(v=value))


def test_a_page_can_end_at_the_largest_key(clients):
    partition, sort = [[letter * 255 for letter in letters] for letters in ("abcd", "efgh")]
    types = dict.fromkeys(["pk", "sk", *partition, *sort], "S")
    table = Table(clients).create(types, GlobalSecondaryIndexes=[wide_index("wide", partition, sort)])
    largest = dict.fromkeys(["pk", *partition], "x" * 2048) | dict.fromkeys(sort, "x" * 1024)
    items = [largest | {"sk": digit * 1024} for digit in "12"]
    table.write_batches(items)
    assert table.items(IndexName="wide", Limit=1) == items


def test_the_index_is_added_later_and_restored(cluster, clients, tmp_path):
    table = Table(clients).create()
    table.write_batches(ITEMS + OTHERS)
    table.update_table(AttributeDefinitions=definitions(**TYPES), GlobalSecondaryIndexUpdates=[{"Create": INDEX}])
    cluster.quoral("backup", "create", tmp_path, "--keyspace", table.name)
    copy = Table(clients)
    cluster.quoral("backup", "restore", tmp_path, "--keyspace", table.name, "--as", copy.name)
    for each in (table, copy):
        wait_until(each.is_active)
        assert query(each) == ITEMS
    # Older releases refuse this format by its name.
    assert all('"format":4' in manifest.read_text() for manifest in tmp_path.glob("manifests/*.json"))
