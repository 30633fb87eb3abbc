"""Compares Query and Scan with a list in Python. Each page comes from another node than the one before it."""

import random
from decimal import Decimal

import pytest
from tables import Table, index, plain, values

#: For each source, the parameters that choose it, and its key attributes.
SOURCES = {
    "table": ({}, "pk", "sk"),
    "local": ({"IndexName": "local"}, "pk", "lsk"),
    "global": ({"IndexName": "global"}, "gpk", "gsk"),
}
#: Keys whose order is easy to get wrong. Python orders strings as their UTF-8 is ordered.
KEYS = {
    "S": ["\0", "A", "a", "a\0", "a\0b", "aa", "ab", "b", "ä", "\uffff", "😀", "\U0010ffff"],
    "N": [Decimal(text) for text in f"-1E30 -10 -1.25 -1.2 -1 0 1E-100 0.5 9 10 {10**37} {10**37 + 1}".split()],
    "B": [bytes.fromhex(text) for text in "00 0000 0001 00ff 01 7f 80 fe feff ff ff00 ffff".split()],
}
RANGES = {
    "#s = :a": lambda key, a: key == a,
    "#s < :a": lambda key, a: key < a,
    "#s <= :a": lambda key, a: key <= a,
    "#s > :a": lambda key, a: key > a,
    "#s >= :a": lambda key, a: key >= a,
    "#s BETWEEN :a AND :b": lambda key, a, b: a <= key <= b,
    "begins_with(#s, :a)": lambda key, a: key.startswith(a),
}


def indexed_table(clients, kind):
    return Table(clients).create(
        dict.fromkeys(("pk", "sk", "lsk", "gpk", "gsk"), kind),
        LocalSecondaryIndexes=[index("local", "pk", "lsk")],
        GlobalSecondaryIndexes=[index("global", "gpk", "gsk")],
    )


def by_id(items):
    return sorted(items, key=lambda item: item["id"])


def read(table, operation, limit, **parameters):
    """Reads all pages, of which only the last may be short."""
    pages = list(table.pages(operation, Limit=limit, **parameters))
    assert all(page["ScannedCount"] == limit for page in pages[:-1]) and pages[-1]["ScannedCount"] <= limit
    return [plain(item) for page in pages for item in page["Items"]]


class Model:
    """A table in which some items were replaced or deleted, and the items that it must have."""

    def __init__(self, clients, kind):
        self.kind = kind
        self.table = indexed_table(clients, kind)
        chance = random.Random(kind)
        self.partitions = chance.sample(KEYS[kind], 3)
        keys = [{"pk": pk, "sk": sk} for pk in self.partitions for sk in KEYS[kind]]

        def item(number):
            indexed = {"gpk": self.partitions, "gsk": KEYS[kind], "lsk": KEYS[kind]}
            present = {name: chance.choice(among) for name, among in indexed.items() if chance.random() < 0.9}
            return {"id": number, **keys[number], **present}

        first = {number: item(number) for number in range(len(keys))}
        replaced = {number: item(number) for number in chance.sample(list(first), 10)}
        deleted = chance.sample(list(first), 8)
        self.table.write_batches(first.values())
        self.table.write_batches(replaced.values())
        self.table.write_batches(deletes=[keys[number] for number in deleted])
        self.items = [each for number, each in (first | replaced).items() if number not in deleted]

    def items_with(self, *names):
        return [item for item in self.items if all(name in item for name in names)]


@pytest.fixture(scope="module", params=KEYS)
def model(request, clients):
    return Model(clients, request.param)


@pytest.mark.parametrize("is_forward", [True, False])
@pytest.mark.parametrize("source", SOURCES)
def test_queries_agree_with_the_model(model, source, is_forward):
    choice, partition_key, sort_key = SOURCES[source]
    chance = random.Random(f"{model.kind} {source} {is_forward}")
    for condition, holds in RANGES.items():
        if model.kind == "N" and "begins_with" in condition:
            continue
        partition = chance.choice(model.partitions)
        candidates = [item for item in model.items_with(partition_key, sort_key) if item[partition_key] == partition]
        ends = sorted(item[sort_key] for item in chance.choices(candidates, k=condition.count(":")))
        bounds = dict(zip("ab", ends))
        if "begins_with" in condition:
            bounds["a"] = bounds["a"][:1]
        found = read(
            model.table,
            "query",
            chance.randint(1, 4),
            KeyConditionExpression=f"{partition_key} = :p AND {condition}",
            ExpressionAttributeNames={"#s": sort_key},
            ScanIndexForward=is_forward,
            **values(p=partition, **bounds),
            **choice,
        )
        wanted = [item for item in candidates if holds(item[sort_key], **bounds)]
        # Items with the same key in an index have no order.
        assert by_id(found) == wanted, (condition, bounds)
        order = sorted((item[sort_key] for item in wanted), reverse=not is_forward)
        assert [item[sort_key] for item in found] == order, (condition, bounds)


@pytest.mark.parametrize("source", SOURCES)
def test_scans_agree_with_the_model(model, source):
    choice, *key = SOURCES[source]
    wanted = model.items_with(*key)
    assert by_id(read(model.table, "scan", 5, **choice)) == wanted
    filtered = read(model.table, "scan", 7, FilterExpression="id < :v", **values(v=9), **choice)
    assert by_id(filtered) == [item for item in wanted if item["id"] < 9]
    segments = [read(model.table, "scan", 6, Segment=segment, TotalSegments=3, **choice) for segment in range(3)]
    assert by_id(sum(segments, [])) == wanted


def test_more_segments_than_partitions_have_each_item_once(table):
    items = [{"pk": str(number), "id": number} for number in range(50)]
    table.write_batches(items)
    segments = [table.items(Segment=segment, TotalSegments=21) for segment in range(21)]
    assert by_id(sum(segments, [])) == items


def assert_all_sources_have(table, partition, items):
    for choice, partition_key, _ in SOURCES.values():
        query = {"KeyConditionExpression": f"{partition_key} = :p", **values(p=partition), **choice}
        assert read(table, "query", 1, **query) == items
        assert read(table, "query", 1, ScanIndexForward=False, **query) == items[::-1]
        assert by_id(item for item in read(table, "scan", 1, **choice) if item["pk"] == partition) == items


def test_pages_go_past_long_runs_of_tombstones(clients):
    table = indexed_table(clients, "N")
    items = [{"pk": 0, "gpk": 0, **dict.fromkeys(("id", "sk", "lsk", "gsk"), number)} for number in range(100)]
    kept = [items[30], items[70]]
    table.write_batches(items)
    table.write_batches(deletes=[{"pk": 0, "sk": item["sk"]} for item in items if item not in kept])
    assert_all_sources_have(table, 0, kept)
    assert table.find("pk", 0, ExclusiveStartKey={"pk": {"N": "0"}, "sk": {"N": "50"}}) == kept[1:]


@pytest.mark.parametrize(("kind", "letters"), [("S", "abc"), ("B", [b"\0", b"\1", b"\xff"])])
def test_the_longest_keys(clients, kind, letters):
    table = indexed_table(clients, kind)
    # The keys of the table differ only in their last byte.
    for partition in (letters[0] * 2047 + last for last in letters[:2]):
        items = []
        for number, letter in enumerate(letters):
            sort_keys = {"sk": letters[-1] * 1023 + letter, "lsk": letter * 1024, "gsk": letter * 1024}
            items.append({"id": number, "pk": partition, "gpk": partition, **sort_keys})
        table.write_batches(items)
        assert_all_sources_have(table, partition, items)


def test_an_index_tells_apart_sort_keys_that_differ_only_at_their_end(clients):
    table = indexed_table(clients, "S")
    keys = ["x" * 1023 + last for last in "dacb"]
    table.write_batches({"pk": "p", "gpk": "p", "sk": str(at), "lsk": key, "gsk": key} for at, key in enumerate(keys))
    for choice, partition_key, sort_key in (SOURCES["local"], SOURCES["global"]):
        for operator, wanted in ((">", "cd"), ("=", "b"), ("<", "a")):
            condition = f"{partition_key} = :p AND {sort_key} {operator} :v"
            found = read(table, "query", 1, KeyConditionExpression=condition, **values(p="p", v=keys[-1]), **choice)
            # An entry keeps only the beginning of such a key, so the items have no order.
            assert sorted(item[sort_key][-1] for item in found) == list(wanted)


def test_a_page_ends_after_a_megabyte(table):
    for number in range(5):
        table.put(pk=str(number), filler=bytes(300_000))
    counts = [page["Count"] for page in table.pages("scan", Select="COUNT")]
    assert counts in ([3, 2], [4, 1])
