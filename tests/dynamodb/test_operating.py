"""What an operator sees of tables: the other front ends, monitoring, and nodes that die."""

import json
import subprocess
import zlib

from botocore.exceptions import ClientError
from nodes import headers_of, wait_until
from tables import CONDITION_FAILED, Table, index, refused, typed


def test_other_front_ends_read_a_table_but_do_not_change_it(cluster, table):
    table.put(pk="a", n=1)
    other = json.dumps(typed(pk="a", n=2))
    for words in (["put", "a", other], ["del", "a"], ["index", "create", "by_n", "--field", "n"]):
        assert "DynamoDB" in cluster.refusal(*words, "--keyspace", table.name)
    assert "UpdateTimeToLive" in cluster.refusal("keyspace", "update", table.name, "--ttl", "1h")
    port, path = cluster.base_port + 2, f"/v1/{table.name}/a"
    for method, body in (("PUT", other), ("DELETE", None)):
        status, _, answer = cluster.http(port, method, path, body)
        assert status == 400 and b"DynamoDB" in answer
    assert json.loads(cluster.http(port, "GET", path)[2]) == typed(pk="a", n=1)
    assert json.loads(cluster.quoral("get", "a", "--keyspace", table.name)) == typed(pk="a", n=1)


def test_each_node_answers_a_health_check(cluster):
    for port in cluster.ports:
        assert cluster.http(port, "GET", "/")[0] == 200
        assert cluster.http(port, "GET", "/other")[0] == 404


def test_answers_and_errors_have_a_checksum(cluster):
    for operation in ("ListTables", "GetItem"):
        _, headers, body = cluster.http(cluster.ports[0], "POST", "/", "{}", headers_of(operation))
        assert int(headers["x-amz-crc32"]) == zlib.crc32(body)


def test_the_metrics_count_by_operation_and_outcome(cluster, clients):
    table = Table(clients[:1]).create()
    before = cluster.metrics()
    table.put(pk="a")
    table.put(pk="b")
    with refused(CONDITION_FAILED):
        table.delete_item(Key=typed(pk="a"), ConditionExpression="attribute_exists(n)")
    after = cluster.metrics()
    for operation, outcome, count in (("PutItem", "ok", 2), ("DeleteItem", CONDITION_FAILED, 1)):
        series = f'quoral_dynamodb_requests_total{{operation="{operation}",outcome="{outcome}"}}'
        assert after[series] - before.get(series, 0) == count


def test_top_shows_a_busy_item(cluster, table):
    def is_shown():
        for _ in range(20):
            table.put(pk="busy-item")
        lines = cluster.quoral("top", "--limit", "20").splitlines()
        return any(table.name in line and "busy-item" in line for line in lines)

    wait_until(is_shown)


def test_status_counts_the_requests(cluster, table):
    with subprocess.Popen(cluster.command("status", "--watch", "-o", "json"), stdout=subprocess.PIPE) as watch:

        def are_counted():
            table.put(pk="a")
            table.get(pk="a")
            requests = json.loads(watch.stdout.readline()).get("requests")
            return requests and requests["writes"]["per_second"] > 0 and requests["reads"]["per_second"] > 0

        try:
            wait_until(are_counted)
        finally:
            watch.terminate()


def test_the_audit_log_has_the_keys_but_no_values(cluster, clients):
    table = Table(clients[:1]).create()
    wait_until(lambda: cluster.audit_log(keyspace=table.name, outcome="ok"))
    cluster.quoral("keyspace", "update", table.name, "--audit", "all")
    table.put(pk="audited", v="private value")
    table.get(pk="audited")
    table.delete_item(Key=typed(pk="audited"))
    wait_until(lambda: len(cluster.audit_log(keyspace=table.name, key="audited")) >= 3)
    entries = cluster.audit_log(keyspace=table.name, key="audited")
    assert [entry["what"] for entry in entries] == ["PutItem", "get", "DeleteItem"]
    assert "private value" not in str(cluster.audit_log())


def status_of_put(table, **item):
    try:
        table.put(**item)
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"]
    return 200


def test_two_nodes_serve_and_one_alone_answers_503(start):
    with start() as cluster:
        clients = [cluster.client(0), cluster.client(1)]
        table = Table(clients).create({"pk": "N", "g": "S"}, GlobalSecondaryIndexes=[index("by_g", "g")])
        table.write_batches({"pk": number, "g": "x"} for number in range(10))

        cluster.kill(2)
        # A write that was on its way to the dead node has an unknown outcome, and SDKs repeat it.
        wait_until(lambda: all(status_of_put(table, pk=number, g="x") == 200 for number in range(10, 20)))
        for items in (table.items(), table.find("g", "x", IndexName="by_g")):
            assert sorted(item["pk"] for item in items) == list(range(20))

        port, http_port = cluster.ports[0], cluster.base_port + 2
        checks = [(port, "/?majority"), (http_port, "/readyz?majority=true"), (port, "/"), (http_port, "/readyz")]
        assert [cluster.http(at, "GET", path)[0] for at, path in checks] == [200] * 4

        cluster.kill(1)
        alone = Table(clients[:1], table.name)
        for read in (lambda: alone.get(pk=0), alone.items, lambda: alone.find("g", "x", IndexName="by_g")):
            with refused("ServiceUnavailable", status=503):
                read()
        assert status_of_put(alone, pk=0) == 503

        # A load balancer learns of it, and gets the client's next attempt on a new connection.
        wait_until(lambda: [cluster.http(at, "GET", path)[0] for at, path in checks] == [503, 503, 200, 200])
        get = json.dumps({"TableName": table.name, "Key": typed(pk=0)})
        for status, headers, _ in (
            cluster.http(port, "POST", "/", get, headers_of("GetItem")),
            cluster.http(http_port, "GET", f"/v1/{table.name}/0"),
        ):
            assert (status, headers["Connection"]) == (503, "close")

        # The second statement is decided, so the batch succeeds. An earlier attempt may have applied the first.
        statements = [{"Statement": f'DELETE FROM "{table.name}" WHERE pk = 0'}, {"Statement": "DELETE"}]
        retry = {**headers_of("BatchExecuteStatement"), "amz-sdk-invocation-id": "1", "amz-sdk-request": "attempt=2"}
        answer = json.loads(cluster.http(port, "POST", "/", json.dumps({"Statements": statements}), retry)[2])
        assert [each["Error"]["Code"] for each in answer["Responses"]] == ["InternalServerError", "ValidationError"]


def test_tools_that_look_around_get_limits_and_their_own_endpoint(clients):
    client = clients[0]
    assert client.describe_limits()["TableMaxReadCapacityUnits"] == 40_000
    [endpoint] = client.describe_endpoints()["Endpoints"]
    assert client.meta.endpoint_url.endswith(f"//{endpoint['Address']}")
