"""The command line and the page know tables: plain files, numeric keys, and copies of a schema."""

import json
import os
import pty
import random
import subprocess
from decimal import Decimal

import pytest
from nodes import PATIENCE, Cluster, wait_until
from tables import Table, index, typed

LONG = "12345678901234567890.123456789012345678"


@pytest.fixture
def orders(clients):
    table = Table(clients).create({"pk": "S", "sk": "N", "g": "B"}, GlobalSecondaryIndexes=[index("by-g", "g")])
    table.set_ttl(True)
    return table


def load(table, *options):
    return "load", "-", "--keyspace", table.name, *options


def page_data(cluster, path):
    return json.loads(cluster.http(cluster.base_port + 2, "GET", f"/page/data/{path}")[2])


def test_plain_json_keeps_its_types_and_digits(cluster, orders):
    first = f'{{"pk": 7, "sk": "1", "g": "/w==", "n": {LONG}, "more": [true, null, {{"S": "1"}}]}}'
    second = '{"PK": "7", "sk": 2e0, "g": null}'
    for text in (f"{first}\n{second}\n", f"\ufeff[\r\n{first},\r\n{second}]"):
        cluster.quoral(*load(orders), stdin=text)
        assert orders.items() == [
            {"pk": "7", "sk": 1, "g": b"\xff", "n": Decimal(LONG), "more": [True, None, {"S": "1"}]},
            {"pk": "7", "sk": 2},
        ]
        orders.write_batches(deletes=[{"pk": "7", "sk": 1}, {"pk": "7", "sk": 2}])


def test_any_plain_json_becomes_the_item_that_an_sdk_would_write(cluster, table):
    draw = random.Random(1)

    def value(depth):
        kinds = [lambda: None, lambda: draw.random() < 0.5, lambda: draw.randrange(-(10**38) + 1, 10**38), text]
        if depth < 4:
            kinds += [lambda: [value(depth + 1) for _ in range(draw.randrange(4))], lambda: fields(depth + 1)]
        return draw.choice(kinds)()

    def text():
        return "".join(draw.choices('SN"\\{}[,\n\0é😀', k=draw.randrange(1, 4)))

    def fields(depth):
        return {text(): value(depth) for _ in range(draw.randrange(4))}

    items = [{**fields(0), "pk": f"{number:03}"} for number in range(100)]
    cluster.quoral(*load(table), stdin=json.dumps(items, indent=1))
    assert sorted(table.items(), key=lambda item: item["pk"]) == items


def test_cells_get_their_types_from_the_schema_and_the_header(cluster, orders):
    text = f"PK;sk;zip;price (N);ends;G\r\n007;{LONG};01234;2.50;9999999999;\r\n007;-1;;;;1\r\n"
    assert "become strings: zip, G." in cluster.run(*load(orders), stdin=text).stderr
    assert orders.items() == [
        {"pk": "007", "sk": -1, "G": "1"},
        {"pk": "007", "sk": Decimal(LONG), "zip": "01234", "price": Decimal("2.5"), "ends": 9999999999},
    ]


def test_a_bad_row_names_its_cause_and_stores_nothing(cluster, orders):
    for text, cause in [
        ('{"pk": "a"}', "sk: is missing"),
        ('{"pk": "a", "sk": "one"}', "wants a number"),
        ('{"pk": "a", "sk": 1, "sk": 2}', "sk: is given twice"),
        ('{"pk": ["a"], "sk": 1}', "pk: must be a string or a number"),
        ('{"pk": "a", "sk": 1, "g": "*"}', "g: is not base64"),
        ('{"pk": "a", "sk": 1, "n": [1e999]}', "n: Number overflow"),
        ('{"pk": "a", "sk": 1, "n": ' + "[" * 100_000 + "]" * 100_000 + "}", "n: is nested deeper"),
        (json.dumps({"pk": "a", "sk": 1, "text": "x" * 500_000}), "size"),
        ("pk,sk\na,1.23457E+11", "rounded"),
        ("pk,sk,price (N)\na,1,1.23457E+11", "rounded"),
        ('pk,sk,tags\na,1,"[{""S"":""a""}]"', "`tags (L)`"),
        ("pk,sk,ends\na,1,2027-01-01", "ends: is"),
        ("pk,sk (S)\na,1", "Type mismatch"),
        ("id,sk\na,1", 'the column "pk"'),
    ]:
        assert cause in cluster.refusal(*load(orders), stdin=text)
    assert orders.items() == []


def test_advice_works_when_it_is_followed(cluster, orders):
    plain, item = {"pk": "a", "sk": 1}, typed(pk="a", sk=1)
    for text, options, advice, better in [
        (json.dumps(item), [], "add --dynamodb", ["--dynamodb"]),
        (json.dumps({"Item": item}), [], "add --dynamodb", ["--dynamodb"]),
        (json.dumps({"Items": [item]}), [], "add --dynamodb", ["--dynamodb"]),
        (json.dumps(plain), ["--dynamodb"], "leave out --dynamodb", []),
        ("pk,sk\na,1", ["--dynamodb"], "leave out --dynamodb", []),
        (json.dumps(plain), ["--key-field", "sk"], "leave out --key-field", []),
    ]:
        assert advice in cluster.refusal(*load(orders, *options), stdin=text)
        cluster.quoral(*load(orders, *better), stdin=text)
    assert """jq '.["rows"]'""" in cluster.refusal(*load(orders), stdin=json.dumps({"rows": [plain]}))
    assert "--sort-field" not in cluster.run(*load(orders), stdin=json.dumps([plain, plain])).stderr
    assert orders.items() == [plain]


def test_a_table_whose_key_is_named_key_takes_plain_rows_and_its_dump(cluster, clients):
    table = Table(clients)
    table.create_table(
        KeySchema=[{"AttributeName": "key", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "key", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
    )
    cluster.quoral(*load(table), stdin='{"key": "a", "value": 1}')
    for options in ([], ["--key-field", "key"]):
        cluster.quoral(*load(table, *options), stdin=cluster.quoral("dump", "--keyspace", table.name))
    assert table.items() == [{"key": "a", "value": 1}]


@pytest.fixture
def numbered(cluster, clients):
    """The stored form of 9 is 150019."""
    table = Table(clients).create({"pk": "N", "sk": "N"})
    cluster.quoral("keyspace", "update", table.name, "--feed")
    table.write_batches([{"pk": -1, "sk": number} for number in (-5, 9, 10, 150019)])
    return table


def test_a_number_names_its_item(cluster, numbered):
    def run(*words):
        return cluster.run(*words, "--keyspace", numbered.name)

    for sort, number in [("9", 9), ("9.00", 9), ("-5", -5), ("150019.0", 150019), ("150019", 9)]:
        ended = run("get", "-1.0", "--sort", sort)
        assert json.loads(ended.stdout) == typed(pk=-1, sk=number)
        assert ("write 150019.0" in ended.stderr) == (sort == "150019")
    assert run("scan", "-1", "--start", "-5", "--end", "10", "--count").stdout == "2\n"
    assert "--start and --end" in run("scan", "-1", "--prefix", "1").stderr
    (result,) = json.loads(run("transact", "get -1 --sort 150019.0", "-o", "json").stdout)["results"]
    assert result["current"] and result["sort_number"] == "150019.0"
    assert run("inspect", "record", "-1", "--sort", "9").returncode == 0
    found = page_data(cluster, f"key?keyspace={numbered.name}&key=-1&sort=9")
    assert any(replica["version"] != "none" for replica in found["replicas"]) and found["remark"] is None
    assert "write 150019.0" in page_data(cluster, f"key?keyspace={numbered.name}&key=-1&sort=150019")["remark"]


@pytest.mark.parametrize(("bound", "has_note"), [("1500", True), ("-4", True), ("1500.0", False), ("1e3", False)])
def test_a_scan_says_that_a_whole_number_is_no_part_of_a_stored_form(
    cluster: Cluster, numbered: Table, bound: str, has_note: bool
) -> None:
    for option in ("--start", "--end"):
        ended = cluster.run("scan", "-1", option, bound, "--keyspace", numbered.name)
        assert ended.stdout and (f"the bound {bound} is read as a number" in ended.stderr) == has_note


def test_programs_get_the_stored_form_and_people_the_number(cluster, numbered):
    watch = ["watch", "--from", "start", "--until-mark"]
    for words in (["get", "-1", "--sort", "9"], ["explain", "-1", "--sort", "9"], ["scan"], watch):
        rows = map(json.loads, cluster.quoral(*words, "--keyspace", numbered.name, "-o", "json").splitlines())
        assert ("150019", "9") in [(row.get("sort"), row.get("sort_number")) for row in rows]
    for words in (["scan"], watch):
        words = [*words, "--keyspace", numbered.name]
        assert "-1\t150019\t" in cluster.quoral(*words)
        screen, terminal = pty.openpty()
        subprocess.run(cluster.command(*words), stdout=terminal, timeout=PATIENCE, check=True)
        shown = b""
        while shown.count(b"\n") < 4:
            shown += os.read(screen, 4096)
        os.close(screen)
        os.close(terminal)
        assert all(f"-1\t{sort}\t" in shown.decode() for sort in ("-5", "9", "10", "150019.0"))


def test_a_table_is_copied_with_its_schema(cluster, clients, orders):
    def schema(table):
        wait_until(table.is_active)
        described = table.describe_table()["Table"]
        tags = clients[0].list_tags_of_resource(ResourceArn=described["TableArn"])["Tags"]
        indexes = [(each["IndexName"], each["KeySchema"]) for each in described["GlobalSecondaryIndexes"]]
        return described["KeySchema"], indexes, tags, table.describe_time_to_live()["TimeToLiveDescription"]

    original = orders.describe_table()["Table"]
    clients[0].tag_resource(ResourceArn=original["TableArn"], Tags=[{"Key": "team", "Value": "shop"}])
    orders.put(pk="a", sk=1, g=b"x")
    copy = Table(clients)
    orders.update_table(DeletionProtectionEnabled=True)
    cluster.quoral("keyspace", "create", copy.name, "--like", orders.name)
    orders.update_table(DeletionProtectionEnabled=False)
    assert not copy.describe_table()["Table"]["DeletionProtectionEnabled"]
    assert schema(copy) == schema(orders) and copy.items() == []
    assert copy.describe_table()["Table"]["TableId"] != original["TableId"]
    cluster.quoral(*load(copy), stdin=cluster.quoral("dump", "--keyspace", orders.name))
    assert copy.find("g", b"x", IndexName="by-g") == orders.items()
    assert "not a DynamoDB table" in cluster.refusal("keyspace", "create", "other", "--like", "default")


def test_dump_and_load_say_that_the_schema_is_not_copied(cluster, table):
    table.put(pk="a")
    dumped = cluster.run("dump", "--keyspace", table.name)
    assert f"--like {table.name}" in dumped.stderr
    assert "is no table" in cluster.run("load", "-", stdin=dumped.stdout).stderr


def test_the_page_knows_tables_and_the_internal_keyspace(cluster, clients, orders):
    puts = [{"Put": {"TableName": orders.name, "Item": typed(pk=key, sk=1)}} for key in "ab"]
    clients[0].transact_write_items(TransactItems=puts)
    expected = {"ttl_attribute": "ends", "indexes": ["by-g"]}

    def is_marked():
        policies = page_data(cluster, "cluster")["policies"]
        is_internal = policies.get("@transactions", {}).get("internal")
        return is_internal and policies.get(orders.name, {}).get("table") == expected

    wait_until(is_marked)
