"""What the operator allows by the settings in `[dynamodb]`: encryption as a table's claim, and web pages."""

import subprocess

import pytest
from nodes import headers_of
from tables import INVALID, Table, refused

PAGE = "https://app.example.com"
KEY = "arn:aws:kms:us-east-1:000000000000:key/orders"


@pytest.fixture(scope="module")
def strict(start):
    """A cluster without encrypted disks, which lists one origin by name and admits all others."""
    variables = ["QUORAL_DYNAMODB_ENCRYPTED_DISKS=false", f"QUORAL_DYNAMODB_CORS_ORIGINS={PAGE},*"]
    with start(variables=variables) as running:
        yield running


def encryption(table):
    return table.describe_table()["Table"].get("SSEDescription")


def test_encryption_is_described_as_it_was_set(clients):
    table = Table(clients).create(SSESpecification={"Enabled": True})
    assert encryption(table)["KMSMasterKeyArn"].endswith(":alias/aws/dynamodb")
    table.update_table(SSESpecification={"Enabled": True, "SSEType": "KMS", "KMSMasterKeyId": KEY})
    table.update_table(TableClass="STANDARD")
    assert encryption(table) == {"Status": "ENABLED", "SSEType": "KMS", "KMSMasterKeyArn": KEY}
    table.update_table(SSESpecification={"Enabled": False})
    assert encryption(table) is None


def test_encryption_needs_the_statement_of_the_operator(strict):
    table = Table([strict.client()])
    with refused(INVALID, "dynamodb.encrypted_disks"):
        table.create(SSESpecification={"Enabled": True})
    table.create(SSESpecification={"Enabled": False})
    with refused(INVALID, "dynamodb.encrypted_disks"):
        table.update_table(SSESpecification={"Enabled": True})


def test_a_restored_table_claims_encryption_only_on_encrypted_disks(cluster, clients, strict, tmp_path):
    table = Table(clients).create(SSESpecification={"Enabled": True})
    cluster.quoral("backup", "create", tmp_path, "--keyspace", table.name)
    for target, expected in ((cluster, encryption(table)), (strict, None)):
        target.quoral("backup", "restore", tmp_path, "--keyspace", table.name, "--as", "claims")
        assert encryption(Table([target.client()], "claims")) == expected


def preflight(cluster, origin):
    asked = {"Access-Control-Request-Method": "POST", "Access-Control-Request-Headers": "authorization,x-amz-target"}
    return cluster.http(cluster.ports[0], "OPTIONS", "/", headers={"Origin": origin, **asked})[:2]


def list_tables(cluster, origin):
    return cluster.http(cluster.ports[0], "POST", "/", b"{}", headers_of("ListTables") | {"Origin": origin})[:2]


def test_a_listed_page_may_use_the_port(strict):
    status, headers = preflight(strict, PAGE)
    assert (status, headers["Access-Control-Allow-Origin"]) == (200, PAGE)
    assert headers["Access-Control-Allow-Headers"] == "authorization,x-amz-target"
    status, headers = list_tables(strict, PAGE)
    assert (status, headers["Access-Control-Allow-Origin"]) == (200, PAGE)
    assert all(name in headers for name in headers["Access-Control-Expose-Headers"].split(", "))


@pytest.mark.parametrize("origin", [f"{PAGE}.example", f"{PAGE}:8443", "null", "*"])
def test_the_star_admits_other_pages_but_not_without_a_token(strict, origin):
    assert preflight(strict, origin)[0] == 200
    status, headers = list_tables(strict, origin)
    assert (status, headers["Access-Control-Allow-Origin"]) == (400, origin)


def test_no_page_is_admitted_by_default(cluster):
    for (status, headers), expected in ((preflight(cluster, PAGE), 403), (list_tables(cluster, PAGE), 400)):
        assert (status, headers["Access-Control-Allow-Origin"]) == (expected, None)


@pytest.mark.parametrize("origin", ["app.example.com", f"{PAGE}/", f"{PAGE}:443", "https://*.example.com", "null"])
def test_an_origin_that_could_never_match_is_refused(cluster, origin):
    show = [cluster.program, "config", "show", cluster.folder / "n1/quoral.toml"]
    ended = subprocess.run(["env", f"QUORAL_DYNAMODB_CORS_ORIGINS={origin}", *show], capture_output=True, text=True)
    assert ended.returncode != 0 and "without a path" in ended.stderr
