"""Creates, changes and deletes tables and their indexes."""

import pytest
from nodes import wait_until
from tables import INVALID, NOT_FOUND, Table, definitions, index, key_schema, refused, typed, wide_index


def test_a_new_table_is_empty_and_usable_at_once_on_other_nodes(clients):
    for creator in clients:
        table = Table([creator], "again").create({"pk": "S", "g": "S"}, GlobalSecondaryIndexes=[index("by_g", "g")])
        elsewhere = Table([client for client in clients if client is not creator], "again")
        elsewhere.put_item(Item=typed(pk="a", g="x"), ConditionExpression="attribute_not_exists(pk)")
        assert elsewhere.find("g", "x", IndexName="by_g") == elsewhere.items() == [{"pk": "a", "g": "x"}]
        elsewhere.put(pk="must vanish", g="x")
        with refused("ResourceInUseException"):
            elsewhere.create()
        table.delete_table()
        with refused(NOT_FOUND):
            table.get(pk="a")


def test_only_tables_are_listed_and_served(cluster, clients):
    names = [Table(clients, f"a-listed-{number}").create().name for number in range(3)]
    cluster.quoral("keyspace", "create", "a-keyspace", "--conflicts", "cas")
    pages = clients[0].get_paginator("list_tables").paginate(Limit=2)
    assert [name for page in pages for name in page["TableNames"] if name.startswith("a-")] == names
    with refused(NOT_FOUND):
        Table(clients, "a-keyspace").put(pk="a")


def test_the_size_of_a_table_is_estimated(table):
    table.put(pk="only", text="x" * 1000)
    wait_until(lambda: (said := table.describe_table()["Table"])["ItemCount"] == 1 and said["TableSizeBytes"] > 1000)


def test_the_size_of_an_index_is_that_of_the_items_and_attributes_that_it_has(clients):
    indexes = [index("keys", "g", projection="KEYS_ONLY"), index("whole", "g"), index("empty", "h")]
    table = Table(clients).create({"pk": "S", "g": "S", "h": "S"}, GlobalSecondaryIndexes=indexes)
    table.write_batches([{"pk": "a", "g": "x", "text": "x" * 1000}, {"pk": "b"}])

    def counted():
        said = table.describe_table()["Table"]["GlobalSecondaryIndexes"]
        return [each["ItemCount"] for each in said] == [1, 1, 0] and [each["IndexSizeBytes"] for each in said]

    keys, whole, empty = wait_until(counted)
    assert empty == 0 and 0 < keys < 100 and whole > 1000

    updates = [{"Create": index("added", "h")}]
    answer = table.update_table(AttributeDefinitions=definitions(h="S"), GlobalSecondaryIndexUpdates=updates)
    added = answer["TableDescription"]["GlobalSecondaryIndexes"][-1]
    assert added["IndexStatus"] == "ACTIVE" or added["ItemCount"] == 0


def test_a_stream_and_recovery_can_be_switched_off(clients):
    table = Table(clients).create(StreamSpecification={"StreamEnabled": False})
    table.update_table(StreamSpecification={"StreamEnabled": False})
    answer = table.update_continuous_backups(PointInTimeRecoverySpecification={"PointInTimeRecoveryEnabled": False})
    recovery = answer["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"]
    assert recovery == {"PointInTimeRecoveryStatus": "DISABLED"}


def with_global(*indexes, names="a"):
    types = dict.fromkeys(names, "S")
    return {"AttributeDefinitions": definitions(**types), "GlobalSecondaryIndexes": list(indexes)}


UNITS = {"ReadCapacityUnits": 1, "WriteCapacityUnits": 1}
MANY_NAMES = {"ProjectionType": "INCLUDE", "NonKeyAttributes": [f"a{number}" for number in range(21)]}
TWO_HASHES = wide_index("two", "ab")
HASH_LAST = {"KeySchema": key_schema("a", "b") + key_schema("c")}
BAD_TABLES = {
    "two attributes with the same name": {"AttributeDefinitions": definitions(a="S") * 2},
    "Keys: [a], AttributeDefinitions: [b]": {"AttributeDefinitions": definitions(b="S")},
    "not a RANGE key type": {"AttributeDefinitions": definitions(a="S", b="S"), "KeySchema": TWO_HASHES["KeySchema"]},
    "second KeySchemaElement": with_global(TWO_HASHES, names="ab") | {"LocalSecondaryIndexes": [TWO_HASHES]},
    "are not used": with_global(index("one", "a"), names="ab"),
    "List of GlobalSecondaryIndexes is empty": with_global(),
    "per-table limit of 20": with_global(*(index(f"index{number}", "a") for number in range(25))),
    "at most 4 HASH": with_global(wide_index("one", "abcde"), names="abcde"),
    "4 RANGE": with_global(wide_index("one", "a", "bcdef"), names="abcdef"),
    "must precede": with_global(index("one") | HASH_LAST, names="abc"),
    "have the same name": with_global(wide_index("one", "ab", "b"), names="ab"),
    "Unknown ProjectionType": with_global(index("one", "a") | {"Projection": {}}),
    "less than or equal to 20": with_global(index("one", "a") | {"Projection": MANY_NAMES}),
    "should not be specified for index: one": with_global(index("one", "a") | {"ProvisionedThroughput": UNITS}),
    "MaxReadRequestUnits is out of bounds": {"OnDemandThroughput": {"MaxReadRequestUnits": 0}},
    "or both": {"WarmThroughput": {}},
    "Duplicate Tag Keys": {"Tags": [{"Key": "a", "Value": ""}] * 2},
    "AES256": {"SSESpecification": {"Enabled": True, "SSEType": "AES256"}},
    "streamEnabled": {"StreamSpecification": {"StreamViewType": "NEW_IMAGE"}},
    "streamViewType": {"StreamSpecification": {"StreamEnabled": True}},
}


@pytest.mark.parametrize("problem", BAD_TABLES)
def test_a_table_that_breaks_a_rule_is_not_created(clients, problem):
    table = Table(clients)
    good = {"AttributeDefinitions": definitions(a="S"), "KeySchema": key_schema("a"), "BillingMode": "PAY_PER_REQUEST"}
    with refused(INVALID, problem):
        table.create_table(**good | BAD_TABLES[problem])
    with refused(NOT_FOUND, f"Table: {table.name} not found"):
        table.describe_table()


def test_one_request_creates_or_deletes_only_one_index(table):
    for other, kind in (("one", INVALID), ("two", "LimitExceededException")):
        updates = [{"Create": index(name, "g")} for name in ("one", other)]
        with refused(kind, "simultaneously"):
            table.update_table(AttributeDefinitions=definitions(g="S"), GlobalSecondaryIndexUpdates=updates)
    assert "GlobalSecondaryIndexes" not in table.describe_table()["Table"]


def test_tags_are_remembered(table, clients):
    arn = table.describe_table()["Table"]["TableArn"]
    tags = [{"Key": "stage", "Value": "test"}, {"Key": "team", "Value": "shop"}]
    clients[0].tag_resource(ResourceArn=arn, Tags=tags)
    clients[1].untag_resource(ResourceArn=arn, TagKeys=["stage"])
    assert clients[2].list_tags_of_resource(ResourceArn=arn)["Tags"] == tags[1:]


def test_a_global_index_is_added_to_old_items_and_dropped(table, clients):
    table.write_batches([{"pk": "old", "g": 1, "hidden": 1}, {"pk": "wrong type", "g": "1"}, {"pk": "without"}])
    table.update_table(
        AttributeDefinitions=definitions(g="N"),
        GlobalSecondaryIndexUpdates=[{"Create": index("by_g", "g", projection="KEYS_ONLY")}],
    )
    wait_until(table.is_active)
    for _ in clients:
        assert table.find("g", 1, IndexName="by_g") == [{"pk": "old", "g": 1}]
    assert table.get(pk="wrong type")["g"] == "1"
    with refused(INVALID):
        table.put(pk="new", g="2")
    table.put(pk="wrong type", g=2)
    assert sorted(item["pk"] for item in table.items(IndexName="by_g")) == ["old", "wrong type"]

    table.update_table(GlobalSecondaryIndexUpdates=[{"Delete": {"IndexName": "by_g"}}])
    wait_until(lambda: all("GlobalSecondaryIndexes" not in table.describe_table()["Table"] for _ in clients))
    with refused(INVALID, "by_g"):
        table.find("g", 1, IndexName="by_g")
    table.put(pk="new", g="2")
    assert len(table.items()) == 4


def test_deletion_protection_stops_both_ways_to_drop_a_table(cluster, clients):
    table = Table(clients[:1]).create(DeletionProtectionEnabled=True)
    table.put(pk="a")
    with refused(INVALID, "protect"):
        table.delete_table()
    assert "protect" in cluster.refusal("keyspace", "drop", table.name, "--yes").lower()
    assert table.get(pk="a")
    table.update_table(DeletionProtectionEnabled=False)
    cluster.quoral("keyspace", "drop", table.name, "--yes")
    with refused(NOT_FOUND):
        table.describe_table()
