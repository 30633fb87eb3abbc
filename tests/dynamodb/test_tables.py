"""Creates, changes and deletes tables and their indexes."""

from nodes import wait_until
from tables import INVALID, NOT_FOUND, Table, definitions, index, refused, typed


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
