"""Signatures and rights in a cluster that requires TLS and logins."""

import base64
import contextlib
import copy
import datetime
import hashlib
import http.client
import json
from unittest import mock

import pytest
import zstandard
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from nodes import NODES, REGION, headers_of, wait_until
from streams import Stream, specification
from tables import Table, index, refused, statement, typed, values

DENIED = "AccessDeniedException"
BAD_SIGNATURE = "InvalidSignatureException"
UNKNOWN_CLIENT = "UnrecognizedClientException"


def keys_of(token):
    """The access key and the secret key."""
    return token.split("_")[1], token.strip()


@pytest.fixture(scope="module")
def secure(start):
    with start("--secure") as running:
        yield running


@pytest.fixture(scope="module")
def admin_keys(secure):
    return keys_of(secure.token_file.read_text())


@pytest.fixture
def table(secure, admin_keys):
    table = Table([secure.client(keys=admin_keys)])
    return table.create({"pk": "S", "g": "S"}, GlobalSecondaryIndexes=[index("by_g", "g")])


def new_user(secure, name, *rights):
    """Returns a client of the new user."""
    secure.quoral("user", "add", name, *rights)
    return secure.client(keys=keys_of(secure.quoral("user", "token", "add", name, "--dynamodb")))


def signed(secure, keys, operation, body, minutes_off=0):
    """The headers of a signed request."""
    request = AWSRequest("POST", secure.urls[0], headers_of(operation), body)
    moment = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(minutes=minutes_off)
    with mock.patch("botocore.auth.get_current_datetime", return_value=moment):
        SigV4Auth(Credentials(*keys), "dynamodb", REGION).add_auth(request)
    return dict(request.headers)


def test_a_token_works_on_each_node_and_in_any_region(secure, admin_keys, table):
    table.put(pk="a")
    for node in range(NODES):
        assert Table([secure.client(node, admin_keys, "eu-north-1")], table.name).get(pk="a") == {"pk": "a"}


def test_the_same_call_of_another_user_is_no_retry(secure, admin_keys, table):
    secure.quoral("user", "add", "twin", "--write", table.name)
    twin_keys = keys_of(secure.quoral("user", "token", "add", "twin", "--dynamodb"))
    body = json.dumps({"TableName": table.name, "Key": typed(pk="a"), "UpdateExpression": "ADD n :n", **values(n=1)})
    retry = {"amz-sdk-invocation-id": "same", "amz-sdk-request": "attempt=2"}
    for keys in (admin_keys, twin_keys, twin_keys):
        assert secure.post({**signed(secure, keys, "UpdateItem", body), **retry}, body) == (200, "")
    assert table.get(pk="a")["n"] == 2


def test_wrong_keys_are_refused(secure, admin_keys):
    with refused(BAD_SIGNATURE):
        secure.client(keys=(admin_keys[0], admin_keys[1] + "0")).list_tables()
    with refused(UNKNOWN_CLIENT):
        secure.client().list_tables()
    assert secure.post(headers_of("ListTables"), "{}") == (400, UNKNOWN_CLIENT)


def test_a_signature_covers_the_body_the_operation_and_the_host(secure, admin_keys, table):
    table.put(pk="a")
    body = json.dumps({"TableName": table.name, "Key": typed(pk="a")})
    headers = signed(secure, admin_keys, "GetItem", body)
    assert secure.post(headers, body) == (200, "")
    assert secure.post(headers, body.replace('"a"', '"b"')) == (400, BAD_SIGNATURE)
    assert secure.post(headers | headers_of("DeleteItem"), body) == (400, BAD_SIGNATURE)
    assert secure.post(headers | {"Host": f"localhost:{secure.ports[0]}"}, body) == (400, BAD_SIGNATURE)
    assert table.get(pk="a")


@pytest.mark.parametrize("minutes_off", [-16, -14, 14, 16])
def test_a_date_may_be_15_minutes_off(secure, admin_keys, minutes_off):
    answer = secure.post(signed(secure, admin_keys, "ListTables", "{}", minutes_off), "{}")
    assert answer == ((200, "") if abs(minutes_off) < 15 else (400, BAD_SIGNATURE))


def test_an_ordinary_token_does_not_sign(secure):
    with refused(UNKNOWN_CLIENT, "--dynamodb"):
        secure.client(keys=keys_of(secure.quoral("user", "token", "add", "dev"))).list_tables()


def test_a_revoked_token_is_refused_on_its_open_connection(secure):
    keys = keys_of(secure.quoral("user", "token", "add", "dev", "--dynamodb"))
    client = secure.client(keys=keys)
    client.list_tables()
    secure.quoral("user", "token", "revoke", "dev", keys[0])
    with refused(UNKNOWN_CLIENT):
        client.list_tables()


def test_a_body_whose_signature_is_not_checked_yet_takes_no_room_from_known_clients(start):
    room = 2 << 20
    with start("--secure", variables=[f"QUORAL_LIMITS_BYTES_IN_FLIGHT={room}"]) as secure:
        keys = keys_of(secure.token_file.read_text())
        table = Table([secure.client(keys=keys)]).create()
        body = "{}".ljust(100_000)
        headers = signed(secure, keys, "ListTables", body)

        def is_refused():
            try:
                return secure.post(headers, body) == (400, "ThrottlingException")
            except OSError:
                # The node may close the connection before the whole body is sent.
                return False

        def put_beside_a_stalled_body():
            with secure.connection(secure.ports[0]) as stalled:
                stalled.request("POST", "/", " " * room, headers | {"Content-Length": str(room + 1)})
                # The node refuses the stalled body instead if its end arrives during a probe.
                if not any(is_refused() for _ in range(20)):
                    return False
                table.put(pk="a", large=body)
                return True

        wait_until(put_beside_a_stalled_body)
        assert table.get(pk="a")["large"] == body


def test_a_write_that_tells_about_the_item_needs_the_right_to_read(secure, table):
    writer = Table([new_user(secure, "writer", "--write", table.name)], table.name)
    writer.put(pk="a", n=1)
    with refused(DENIED):
        writer.get(pk="a")
    for telling in (
        {"ConditionExpression": "attribute_exists(n)"},
        {"Expected": {"n": {"Value": {"N": "1"}}}},
        {"ReturnValues": "ALL_OLD"},
    ):
        with refused(DENIED):
            writer.delete_item(Key=typed(pk="a"), **telling)
    assert table.get(pk="a") == {"pk": "a", "n": 1}
    wait_until(lambda: secure.audit_log(who="writer", keyspace=table.name, outcome="refused"))


def test_a_reader_does_not_write(secure, table):
    reader = Table([new_user(secure, "reader", "--read", table.name)], table.name)
    with refused(DENIED):
        reader.update_item(Key=typed(pk="a"), UpdateExpression="ADD n :v", **values(v=1))
    assert reader.items() == reader.find("g", "x", IndexName="by_g") == []


def test_rights_on_a_prefix(secure, table):
    client = new_user(secure, "europe", "--read", f"{table.name}:eu/", "--write", f"{table.name}:eu/")
    limited = Table([client], table.name)
    own = {"pk": "eu/".ljust(2048, "x")}
    limited.put_item(Item=typed(**own), ConditionExpression="attribute_not_exists(pk)")
    assert limited.find("pk", own["pk"]) == [own]
    for request in (
        lambda: limited.put(pk="us/a"),
        lambda: limited.get(pk="us/a"),
        lambda: limited.find("pk", "us/a"),
        lambda: limited.find("g", "eu/a", IndexName="by_g"),
        lambda: limited.write_batches([{"pk": "eu/a"}, {"pk": "us/a"}]),
        lambda: client.batch_get_item(RequestItems={table.name: {"Keys": [typed(**own), typed(pk="us/a")]}}),
        limited.scan,
    ):
        with refused(DENIED):
            request()
    assert table.items() == [own]


def test_a_statement_needs_the_rights_of_its_operation(secure, table):
    client = new_user(secure, "asia", "--read", f"{table.name}:as/", "--write", table.name)
    limited = Table([client], table.name)
    table.put(pk="us/a")
    limited.execute("INSERT INTO $ VALUE {'pk': 'as/a'}")
    assert limited.execute("SELECT * FROM $ WHERE pk IN ['as/a', 'as/b']")["Items"] == [typed(pk="as/a")]
    for text in (
        "SELECT * FROM $",
        "SELECT * FROM $ WHERE pk IN ['as/a', 'us/a']",
        "SELECT * FROM $.by_g WHERE g = 'as/a'",
        "INSERT INTO $ VALUE {'pk': 'us/a'}",
        "DELETE FROM $ WHERE pk = 'us/a' RETURNING ALL OLD *",
    ):
        with refused(DENIED):
            limited.execute(text)
    gets = [statement(table, "SELECT * FROM $ WHERE pk = ?", key) for key in ("as/a", "us/a")]
    own, foreign = client.batch_execute_statement(Statements=gets)["Responses"]
    assert (own["Item"], foreign["Error"]["Code"]) == (typed(pk="as/a"), "AccessDenied")
    with refused(DENIED):
        client.execute_transaction(TransactStatements=gets)
    limited.execute("DELETE FROM $ WHERE pk = 'us/a'")
    assert table.items() == [{"pk": "as/a"}]


def test_only_an_administrator_changes_tables(secure, table):
    client = new_user(secure, "program", "--read", "*", "--write", "*")
    used = Table([client], table.name)
    before = used.describe_table()["Table"]
    for request in (
        Table([client]).create,
        used.delete_table,
        lambda: used.update_table(DeletionProtectionEnabled=True),
        lambda: used.set_ttl(True),
        lambda: client.tag_resource(ResourceArn=before["TableArn"], Tags=[{"Key": "a", "Value": "b"}]),
    ):
        with refused(DENIED):
            request()
    assert table.describe_table()["Table"] == before


def reveals(content, digest):
    """Whether the digest is there as bytes, in hex, in base64, or as a list of numbers."""
    numbers = ",".join(map(str, digest)).encode()
    texts = [digest.hex().encode(), digest.hex().upper().encode(), numbers]
    texts += [encode(digest).rstrip(b"=") for encode in (base64.b64encode, base64.urlsafe_b64encode)]
    without_spaces = b"".join(content.split())
    return digest in content or any(text in without_spaces for text in texts)


def unpacked(path):
    content = path.read_bytes()
    return zstandard.decompress(content) if content.startswith(zstandard.FRAME_HEADER) else content


def test_the_search_for_a_digest_finds_planted_ones():
    digest = hashlib.sha256(b"canary").digest()
    for planted in (digest, digest.hex().encode(), base64.b64encode(digest), str(list(digest)).encode()):
        assert reveals(b"key: " + planted + b"\n", digest)


def answers(secure, keys):
    """Uses a token, and yields what a client or an administrator can see then, each with its source."""
    table = Table([secure.client(keys=keys)]).create()
    table.put(pk="a")
    body = json.dumps({"TableName": table.name})
    for secret, wanted in ((keys[1], 200), ("wrong", 400)):
        request = signed(secure, (keys[0], secret), "DescribeTable", body)
        status, headers, answer = secure.http(secure.ports[0], "POST", "/", body, request)
        assert status == wanted
        yield f"the answer {status}", bytes(headers) + answer

    secure.kill(2)
    commands = ["user list", "user token list dev", "whoami", "status", "keyspace list", "inspect layout"]
    of_stopped_node = ["inspect", "layout", "--data-dir", secure.folder / "n3/data"]
    for words in [*map(str.split, commands), of_stopped_node]:
        for form in ([], ["-o", "json"]):
            yield str(words + form), secure.quoral(*words, *form).encode()


def test_the_digest_that_signs_does_not_leave_the_nodes(start, tmp_path):
    with start("--secure", variables=["QUORAL_LOG_LEVEL=info,quoral=trace"]) as secure:
        added = secure.run("user", "token", "add", "dev", "--dynamodb", "-o", "json")
        token = json.loads(added.stdout)["token"]
        secure.quoral("backup", "create", tmp_path)
        seen = dict(answers(secure, keys_of(token)), added=(added.stdout + added.stderr).encode())
        logs = {path: path.read_bytes() for path in secure.folder.glob("n*/log")}
    backup = {path: unpacked(path) for path in tmp_path.rglob("*") if path.is_file()}
    assert any(b'"admin"' in content for content in backup.values()), "the backup lacks the rights of the users"
    assert any(b"DEBUG" in content for content in logs.values())

    digest = hashlib.sha256(f"AWS4{token}".encode()).digest()
    assert [place for place, content in (seen | backup | logs).items() if reveals(content, digest)] == []


def test_the_list_of_tokens_marks_those_that_sign(secure):
    new_user(secure, "marked")
    lines = secure.quoral("user", "token", "list", "marked").splitlines()
    assert [line.split()[-1] for line in lines] == ["DYNAMODB", "no", "yes"]


def test_a_request_without_tls_gets_advice_for_sdks(secure):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", secure.ports[0], timeout=60)) as connection:
        connection.request("POST", "/", "{}", headers_of("ListTables"))
        assert "AWS_CA_BUNDLE" in json.load(connection.getresponse())["message"]


def test_a_user_with_a_narrow_right_names_a_key_by_its_number(secure, admin_keys, tmp_path):
    table = Table([secure.client(keys=admin_keys)]).create({"pk": "S", "sk": "N"})
    table.put(pk="ada", sk=9)
    (tmp_path / "token").write_text(secure.quoral("user", "add", "narrow", "--read", f"{table.name}:ada"))
    (tmp_path / "token").chmod(0o600)
    narrow = copy.copy(secure)
    narrow.token_file = tmp_path / "token"
    assert '"N":"9"' in narrow.quoral("get", "ada", "--sort", "9", "--keyspace", table.name)


def test_each_call_on_a_stream_needs_the_right_to_read_the_whole_table(secure, admin_keys):
    table = Table([secure.client(keys=admin_keys)]).create(**specification())
    table.put(pk="a")
    stream = Stream(secure, table, keys=admin_keys)
    shard = stream.shards[0]
    iterator = stream.iterator(shard)

    def stream_for(user, *rights):
        secure.quoral("user", "add", user, *rights)
        return Stream(secure, table, keys=keys_of(secure.quoral("user", "token", "add", user, "--dynamodb")))

    def assert_denied(other):
        for call in (other.describe, lambda: other.iterator(shard), lambda: other.follow(iterator)):
            with refused(DENIED):
                call()

    assert_denied(stream_for("prefix-consumer", "--read", f"{table.name}:a", "--write", table.name))
    stranger = stream_for("other-consumer", "--read", "default")
    assert_denied(stranger)
    assert stranger.list_streams()["Streams"] == []
    reader = stream_for("consumer", "--read", table.name)
    wait_until(lambda: reader.keys() == ["a"])
    table.delete_table()
    assert_denied(reader)
    assert stream.keys() == ["a"]
