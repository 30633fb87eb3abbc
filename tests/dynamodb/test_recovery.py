"""Point-in-time recovery."""

import datetime
import time

import pytest
from nodes import wait_until
from streams import specification
from tables import INVALID, NOT_FOUND, Table, index, refused

TYPES = {"pk": "S", "sk": "S", "g": "S", "l": "S"}
BY_G, BY_L = index("by_g", "g"), index("by_l", "pk", "l")
UNITS = {"ReadCapacityUnits": 3, "WriteCapacityUnits": 4}
LATEST = {"UseLatestRestorableTime": True}


def set_recovery(table, is_enabled=True, **settings):
    settings["PointInTimeRecoveryEnabled"] = is_enabled
    answer = table.update_continuous_backups(PointInTimeRecoverySpecification=settings)
    return answer["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"]


def recovery(table):
    return table.describe_continuous_backups()["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"]


def switch_on(table):
    assert set_recovery(table)["PointInTimeRecoveryStatus"] == "ENABLED"
    return wait_until(lambda: recovery(table).get("EarliestRestorableDateTime"))


def begin_restore(clients, source, target, **parameters):
    names = {"SourceTableName": source.name, "TargetTableName": target.name}
    return clients[0].restore_table_to_point_in_time(**names | parameters)["TableDescription"]


def restored(clients, source, **parameters):
    target = Table(clients)
    begin_restore(clients, source, target, **parameters)
    wait_until(target.is_active)
    return target


def sorted_items(table, **parameters):
    return sorted(table.items(**parameters), key=lambda item: item["pk"])


@pytest.fixture(scope="module")
def source(clients):
    indexes = {"GlobalSecondaryIndexes": [BY_G, index("other", "l")], "LocalSecondaryIndexes": [BY_L]}
    extras = {"Tags": [{"Key": "a", "Value": "b"}], "DeletionProtectionEnabled": True, **specification()}
    table = Table(clients).create(TYPES, **indexes, **extras)
    table.set_ttl(True)
    switch_on(table)
    table.put(pk="a", sk="b", g="c", l="d")
    return table


def test_a_table_is_restored_to_each_end_of_its_window_and_to_a_second_between(clients, table):
    before = [{"pk": f"{number:02}", "n": number} for number in range(30)]
    table.write_batches(before[:20])
    earliest = switch_on(table)
    wait_until(lambda: time.time() > earliest.timestamp() + 0.01)
    table.write_batches(before[20:])
    second = int(time.time()) + 1
    wait_until(lambda: time.time() > second + 0.01)
    table.write_batches([{"pk": "00"}, {"pk": "new"}], deletes=[{"pk": "01"}, {"pk": "25"}])

    target = Table(clients)
    described = begin_restore(clients, table, target, RestoreDateTime=second)
    summary = described["RestoreSummary"]
    assert (described["TableStatus"], summary["RestoreInProgress"]) == ("CREATING", True)
    assert summary["SourceTableArn"] == table.describe_table()["Table"]["TableArn"]
    assert summary["RestoreDateTime"].timestamp() == second
    wait_until(target.is_active)
    assert sorted_items(target) == before
    assert sorted_items(restored(clients, table, RestoreDateTime=earliest)) == before[:20]
    latest = recovery(table)["LatestRestorableDateTime"]
    for moment in (LATEST, {"RestoreDateTime": latest}):
        assert sorted_items(restored(clients, table, **moment)) == sorted_items(table)
    for outside in (earliest - datetime.timedelta(seconds=1), latest + datetime.timedelta(hours=1)):
        with refused("InvalidRestoreTimeException", "can be restored"):
            begin_restore(clients, table, Table(clients), RestoreDateTime=outside)


def test_a_restored_table_has_the_indexes_but_not_the_other_settings(clients, source):
    arn = source.describe_table()["Table"]["TableArn"]
    target = restored(clients, source, SourceTableName=None, SourceTableArn=arn, **LATEST)
    assert target.find("g", "c", IndexName="by_g") == target.find("pk", "a", IndexName="by_l") == source.items()
    described = target.describe_table()["Table"]
    assert described["TableId"] != source.describe_table()["Table"]["TableId"]
    assert not described["DeletionProtectionEnabled"] and "LatestStreamArn" not in described
    assert clients[0].list_tags_of_resource(ResourceArn=described["TableArn"])["Tags"] == []
    assert target.describe_time_to_live()["TimeToLiveDescription"] == {"TimeToLiveStatus": "DISABLED"}
    assert recovery(target) == {"PointInTimeRecoveryStatus": "DISABLED"}
    target.put(pk="new", sk="b")


def test_overrides(clients, source):
    target = restored(
        clients,
        source,
        BillingModeOverride="PROVISIONED",
        ProvisionedThroughputOverride=UNITS,
        GlobalSecondaryIndexOverride=[BY_G | {"ProvisionedThroughput": UNITS}],
        LocalSecondaryIndexOverride=[],
        SSESpecificationOverride={"Enabled": True},
        **LATEST,
    )
    described = target.describe_table()["Table"]
    assert [each["IndexName"] for each in described["GlobalSecondaryIndexes"]] == ["by_g"]
    assert [each["AttributeName"] for each in described["AttributeDefinitions"]] == ["g", "pk", "sk"]
    assert "LocalSecondaryIndexes" not in described and "SSEDescription" in described
    assert UNITS.items() <= described["ProvisionedThroughput"].items()
    assert target.find("g", "c", IndexName="by_g") == source.items()


@pytest.mark.parametrize(
    ("kind", "words", "parameters"),
    [
        (INVALID, "Exactly one of RestoreDateTime", {"UseLatestRestorableTime": False}),
        (INVALID, "Exactly one of RestoreDateTime", {"RestoreDateTime": 1}),
        (INVALID, "Exactly one of SourceTableName", {"SourceTableName": None}),
        (INVALID, "does not match", {"GlobalSecondaryIndexOverride": [index("by_g", "l")]}),
        (INVALID, "does not match", {"GlobalSecondaryIndexOverride": [BY_L]}),
        (INVALID, "Duplicate index name", {"GlobalSecondaryIndexOverride": [BY_G, BY_G]}),
        (INVALID, "must both be specified", {"BillingModeOverride": "PROVISIONED"}),
        ("TableNotFoundException", "missing", {"SourceTableName": "missing"}),
    ],
)
def test_a_bad_restore_creates_nothing(clients, source, kind, words, parameters):
    target = Table(clients)
    with refused(kind, words):
        begin_restore(clients, source, target, **LATEST | parameters)
    with refused(NOT_FOUND):
        target.describe_table()


def test_a_restore_never_overwrites_a_table(clients, source, table):
    for target in (table, source):
        with refused("TableAlreadyExistsException", f"Table already exists: {target.name}"):
            begin_restore(clients, source, target, **LATEST)
    assert table.items() == []


def test_a_stream_alone_is_no_recovery(clients):
    table = Table(clients).create(**specification())
    switch_on(table)
    assert set_recovery(table, False) == recovery(table) == {"PointInTimeRecoveryStatus": "DISABLED"}
    assert "StreamSpecification" in table.describe_table()["Table"]
    with refused("PointInTimeRecoveryUnavailableException", table.name):
        begin_restore(clients, table, Table(clients), **LATEST)
    with refused("TableNotFoundException", "missing"):
        set_recovery(Table(clients, "missing"))


def test_the_period_is_never_longer_than_the_window_of_the_cluster(start):
    with start() as cluster:
        table = Table([cluster.client()]).create()
        with refused(INVALID, "quoral history keep 7d"):
            set_recovery(table, RecoveryPeriodInDays=7)
        assert recovery(table) == {"PointInTimeRecoveryStatus": "DISABLED"}
        assert set_recovery(table)["RecoveryPeriodInDays"] == 2
        cluster.quoral("history", "keep", "10d")
        assert recovery(table)["RecoveryPeriodInDays"] == 10
        assert set_recovery(table, RecoveryPeriodInDays=7)["RecoveryPeriodInDays"] == 7
        cluster.quoral("history", "keep", "2h", "--yes")
        assert "RecoveryPeriodInDays" not in recovery(table)
