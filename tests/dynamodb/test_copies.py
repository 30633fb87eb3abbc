"""Backups, `dump` and `load` keep tables and all types of their items."""

import base64
import datetime
import gzip
import json
import time

import pytest
from nodes import wait_until
from tables import ALL_TYPES, Table, index, typed

ITEMS = [{"pk": b"\xff\0", "sk": number, "l": -number, "g": "x", **ALL_TYPES} for number in range(-2, 4)]


def indexed_table(clients, name=None):
    return Table(clients, name).create(
        {"pk": "B", "sk": "N", "l": "N", "g": "S"},
        LocalSecondaryIndexes=[index("local", "pk", "l")],
        GlobalSecondaryIndexes=[index("global", "g", "sk")],
    )


def assert_has(table, items):
    wait_until(table.is_active)
    assert table.items() == items
    assert table.find("g", "x", IndexName="global") == items
    assert table.find("pk", ITEMS[0]["pk"], IndexName="local") == items[::-1]


def export_lines(items):
    lines = [json.dumps({"Item": typed(**item)}, default=lambda raw: base64.b64encode(raw).decode()) for item in items]
    return "\n".join(lines) + "\n"


def settings(table):
    description = table.describe_table()["Table"]
    # Counts and sizes are estimates, which each node updates in the background.
    del description["ItemCount"], description["TableSizeBytes"]
    for each in description["LocalSecondaryIndexes"] + description["GlobalSecondaryIndexes"]:
        del each["ItemCount"], each["IndexSizeBytes"]
    return description, table.describe_time_to_live()["TimeToLiveDescription"]


@pytest.mark.parametrize("length", [10, 255])
def test_a_restored_table_is_the_same(cluster, clients, tmp_path, length):
    table = indexed_table(clients, "r" * length)
    table.set_ttl(True)
    table.write_batches(ITEMS)
    before = settings(table)
    cluster.quoral("backup", "create", tmp_path, "--keyspace", table.name)
    Table(clients[:1], table.name).delete_table()
    cluster.quoral("backup", "restore", tmp_path, "--keyspace", table.name)
    assert_has(table, ITEMS)
    assert settings(table) == before


def test_a_deleted_table_gets_its_items_and_indexes_of_a_time_before_its_backup(cluster, clients, tmp_path):
    table = indexed_table(clients)
    table.set_ttl(True)
    table.write_batches(ITEMS[:4])
    before = settings(table)
    table.update_continuous_backups(PointInTimeRecoverySpecification={"PointInTimeRecoveryEnabled": True})
    wait_until(lambda: "EarliestRestorableDateTime" in str(table.describe_continuous_backups()))
    table.write_batches(ITEMS[4:])
    at = datetime.datetime.now(datetime.timezone.utc)
    wait_until(lambda: time.time() > at.timestamp() + 0.01)
    moved, added = ITEMS[1] | {"l": 7, "g": "y"}, ITEMS[2] | {"sk": 8}
    table.write_batches([moved, added], deletes=[{"pk": item["pk"], "sk": item["sk"]} for item in (ITEMS[0], ITEMS[5])])
    cluster.quoral("backup", "create", tmp_path, "--keyspace", table.name)
    Table(clients[:1], table.name).delete_table()

    moment = at.isoformat(timespec="milliseconds")
    cluster.quoral("backup", "restore", tmp_path, "--keyspace", table.name, "--at", moment)
    assert_has(table, ITEMS)
    assert table.find("g", "y", IndexName="global") == []
    assert settings(table) == before


def test_incremental_backups_of_a_table_with_the_longest_name(cluster, clients, tmp_path):
    table = indexed_table(clients, "i" * 255)
    cluster.quoral("keyspace", "update", table.name, "--feed")

    def back_up(*options):
        report = cluster.quoral("backup", "create", tmp_path, "--keyspace", table.name, "-o", "json", *options)
        return json.loads(report)

    table.write_batches(ITEMS[:3])
    first = back_up()
    table.write_batches(ITEMS[3:], deletes=[{"pk": ITEMS[0]["pk"], "sk": ITEMS[0]["sk"]}])
    second = back_up()
    assert second["keyspaces"][0]["kind"] == "incremental"

    # The second backup still needs the files of the first.
    cluster.quoral("backup", "delete", tmp_path, first["ended"])
    copy = Table(clients, "i" * 254 + "2")
    cluster.quoral("backup", "restore", tmp_path, "--keyspace", table.name, "--as", copy.name)
    assert_has(copy, ITEMS[1:])

    old_files = list(tmp_path.glob("chains/*/*"))
    back_up("--full")
    cluster.quoral("backup", "delete", tmp_path, second["ended"])
    assert old_files and not any(path.exists() for path in old_files)
    cluster.quoral("backup", "verify", tmp_path)


def test_a_file_is_loaded_with_all_types(cluster, clients, tmp_path):
    table = indexed_table(clients)
    (tmp_path / "items.json").write_text(export_lines(ITEMS))
    cluster.quoral("load", tmp_path / "items.json", "--dynamodb", "--keyspace", table.name)
    assert_has(table, ITEMS)


def test_the_folder_of_an_export_is_loaded_with_all_types(cluster, clients, tmp_path):
    (tmp_path / "data").mkdir()
    summary = {"itemCount": len(ITEMS), "outputFormat": "DYNAMODB_JSON"}
    (tmp_path / "manifest-summary.json").write_text(json.dumps(summary))
    with (tmp_path / "manifest-files.json").open("w") as manifest:
        for name, items in (("data/a.json.gz", ITEMS[:2]), ("data/b.json.gz", ITEMS[2:])):
            (tmp_path / name).write_bytes(gzip.compress(export_lines(items).encode()))
            print(json.dumps({"itemCount": len(items), "dataFileS3Key": f"AWSDynamoDB/01/{name}"}), file=manifest)
    table = indexed_table(clients)
    cluster.quoral("load", tmp_path, "--dynamodb", "--keyspace", table.name)
    assert_has(table, ITEMS)


def test_the_dump_of_a_table_is_loaded_into_another(cluster, clients):
    source, target = indexed_table(clients), indexed_table(clients)
    source.write_batches(ITEMS)
    cluster.quoral("load", "-", "--keyspace", target.name, stdin=cluster.quoral("dump", "--keyspace", source.name))
    assert_has(target, ITEMS)


def test_only_items_are_loaded(cluster, table):
    load = ["load", "-", "--keyspace", table.name]
    for value in ("no item", json.dumps(typed(pk="another key"))):
        assert "line 1" in cluster.refusal(*load, stdin=json.dumps({"key": "a", "value": value}))
    assert "add --dynamodb" in cluster.refusal(*load, stdin=export_lines([{"pk": "a"}]))
    for item in ({"pk": 1}, {"other": "a"}):
        assert "pk" in cluster.refusal(*load, "--dynamodb", stdin=export_lines([item]))
    assert table.items() == []


def test_the_copy_from_a_history_has_no_ttl_and_the_command_says_so(cluster, clients):
    table = indexed_table(clients)
    table.set_ttl(True)
    table.write_batches(ITEMS)
    table.update_continuous_backups(PointInTimeRecoverySpecification={"PointInTimeRecoveryEnabled": True})
    wait_until(lambda: "EarliestRestorableDateTime" in str(table.describe_continuous_backups()))
    copy = Table(clients, table.name + "_copy")
    ended = cluster.run("history", "restore", table.name, "--as", copy.name)
    assert ended.returncode == 0 and f'the TTL on "ends" is off in {copy.name}' in ended.stderr, ended.stderr
    assert_has(copy, ITEMS)
    assert copy.describe_time_to_live()["TimeToLiveDescription"] == {"TimeToLiveStatus": "DISABLED"}
