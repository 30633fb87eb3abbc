"""The attempts of one call of an SDK take effect once, through whichever nodes they come."""

import json
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from nodes import NODES, Cluster, headers_of
from tables import CONDITION_FAILED, Table, plain, typed, values

#: More writes than an item keeps receipts for.
MANY = 60
#: The seconds for which an item keeps the receipts of all first attempts.
ANNEX_LIFE = 10


class Call:
    """One call of an SDK, whose attempts go to the nodes in turn."""

    def __init__(self, cluster, operation, name=None, **request):
        self.cluster = cluster
        self.headers = {**headers_of(operation), "amz-sdk-invocation-id": name or str(uuid.uuid4())}
        self.body = json.dumps(request)

    def attempt(self, number):
        headers = {**self.headers, "amz-sdk-request": f"ttl=20260131T235959Z; attempt={number}; max=10"}
        return json.loads(self.cluster.http(self.cluster.ports[number % NODES], "POST", "/", self.body, headers)[2])


def addition(table, amount=1):
    return {"TableName": table.name, "Key": typed(pk="a"), "UpdateExpression": "ADD n :n", **values(n=amount)}


def add(cluster, table, **more):
    return Call(cluster, "UpdateItem", ReturnValues="ALL_NEW", **addition(table), **more)


@pytest.mark.parametrize("others", [0, MANY])
@pytest.mark.parametrize("order", [(1, 2, 3), (2, 1, 3), (3, 2, 1)])
def test_all_attempts_get_the_values_of_the_one_write(cluster, table, order, others):
    call = add(cluster, table)
    first = call.attempt(order[0])
    assert plain(first["Attributes"]) == {"pk": "a", "n": 1}
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda _: add(cluster, table).attempt(1), range(others)))
    assert [call.attempt(number) for number in order[1:]] == [first, first]
    assert table.get(pk="a")["n"] == 1 + others


def test_the_headers_of_php_work_too(cluster, table):
    call = add(cluster, table)
    call.headers["aws-sdk-invocation-id"] = call.headers.pop("amz-sdk-invocation-id")
    assert cluster.post({**call.headers, "aws-sdk-retry": "0/0"}, call.body) == (200, "")
    for _ in range(MANY):
        add(cluster, table).attempt(1)
    assert cluster.post({**call.headers, "aws-sdk-retry": "1/50"}, call.body) == (200, "")
    assert table.get(pk="a")["n"] == 1 + MANY


def test_the_winner_of_a_lock_hears_that_it_has_won(cluster, table):
    lock = {"TableName": table.name, "Item": typed(pk="a"), "ConditionExpression": "attribute_not_exists(pk)"}
    winner, loser = Call(cluster, "PutItem", **lock), Call(cluster, "PutItem", **lock)
    assert [winner.attempt(1), winner.attempt(2)] == [{}, {}]
    assert loser.attempt(2)["__type"].endswith(CONDITION_FAILED)
    table.delete_item(Key=typed(pk="a"))
    assert loser.attempt(1)["__type"].endswith(CONDITION_FAILED)
    assert table.get(pk="a") is None


def test_a_delete_and_a_batch_do_not_undo_later_writes(cluster, table):
    table.put(pk="a", v="old")
    delete = Call(cluster, "DeleteItem", TableName=table.name, Key=typed(pk="a"), ReturnValues="ALL_OLD")
    puts = [{"PutRequest": {"Item": typed(pk=key, v="batch")}} for key in "bc"]
    batch = Call(cluster, "BatchWriteItem", RequestItems={table.name: puts})
    answers = [delete.attempt(1), batch.attempt(1)]
    assert [table.get(pk=key) for key in "abc"] == [None, {"pk": "b", "v": "batch"}, {"pk": "c", "v": "batch"}]
    for key in "abc":
        table.put(pk=key, v="later")
    assert [delete.attempt(2), batch.attempt(2)] == answers
    assert [table.get(pk=key)["v"] for key in "abc"] == ["later"] * 3


def test_a_transaction_without_a_token_and_a_statement_count_once(cluster, table):
    transaction = Call(cluster, "TransactWriteItems", TransactItems=[{"Update": addition(table)}])
    statement = Call(cluster, "ExecuteStatement", Statement=f"""UPDATE "{table.name}" SET n = n + 10 WHERE pk = 'a'""")
    for call in (transaction, statement):
        first = call.attempt(1)
        assert "__type" not in first and call.attempt(2) == first
    assert table.get(pk="a")["n"] == 11


def test_another_request_with_the_same_name_is_another_call(cluster, table):
    for amount in (1, 10):
        assert Call(cluster, "UpdateItem", name="same", **addition(table, amount)).attempt(2) == {}
    assert table.get(pk="a")["n"] == 11


def writes_of_one(table: Table) -> dict[str, dict]:
    """For each operation that can count, a request that adds one."""
    statement = {"Statement": f"""UPDATE "{table.name}" SET n = n + 1 WHERE pk = 'a'"""}
    return {
        "UpdateItem": addition(table),
        "TransactWriteItems": {"TransactItems": [{"Update": addition(table)}]},
        "ExecuteStatement": statement,
        "BatchExecuteStatement": {"Statements": [statement]},
        "ExecuteTransaction": {"TransactStatements": [statement]},
    }


@pytest.mark.parametrize(("order", "calls"), [((1, 1, 1), 3), ((1, 2, 1, 2), 2), ((2, 1), 1)])
def test_each_first_attempt_is_another_call_unless_a_retry_has_overtaken_it(
    cluster: Cluster, table: Table, order: tuple[int, ...], calls: int
) -> None:
    for operation, request in writes_of_one(table).items():
        table.put(pk="a", n=0)
        call = Call(cluster, operation, **request)
        assert not any("__type" in call.attempt(number) for number in order), operation
        assert table.get(pk="a")["n"] == calls, operation


@pytest.mark.parametrize(
    ("agent", "numbers"),
    [
        pytest.param("aws-sdk-ruby3/3.211.0 ua/2.1", (0, 1, 2), id="ruby counts from 0"),
        pytest.param("aws-sdk-ruby3/3.240.0 ua/2.1", (1, 2, 3), id="ruby counts from 1"),
        pytest.param("aws-sdk-ruby3/3.211.0 ua/2.1", (None, None, None), id="ruby in legacy mode"),
        pytest.param("shop/1.0", (None, None, None), id="another client that does not count"),
    ],
)
def test_a_retry_counts_once_although_its_headers_do_not_mark_it(
    cluster: Cluster, table: Table, agent: str, numbers: tuple[int | None, ...]
) -> None:
    for operation, request in writes_of_one(table).items():
        table.put(pk="a", n=0)
        call = Call(cluster, operation, **request)
        for number in numbers:
            count = {} if number is None else {"amz-sdk-request": f"attempt={number}; max=3"}
            assert cluster.post({**call.headers, "User-Agent": agent, **count}, call.body) == (200, ""), operation
        assert table.get(pk="a")["n"] == 1, operation


def test_one_of_many_workers_with_the_same_ids_gets_a_lock(cluster: Cluster, table: Table) -> None:
    lock = {"TableName": table.name, "Item": typed(pk="lock"), "ConditionExpression": "attribute_not_exists(pk)"}
    for call in (Call(cluster, "PutItem", **lock), Call(cluster, "TransactWriteItems", TransactItems=[{"Put": lock}])):
        with ThreadPoolExecutor(8) as pool:
            assert list(pool.map(call.attempt, [1] * 8)).count({}) == 1
        table.delete_item(Key=typed(pk="lock"))


def test_workers_with_the_same_ids_get_different_numbers(cluster: Cluster, table: Table) -> None:
    call = add(cluster, table)
    with ThreadPoolExecutor(8) as pool:
        answers = pool.map(call.attempt, [1] * MANY)
        assert sorted(plain(answer["Attributes"])["n"] for answer in answers) == list(range(1, MANY + 1))


@pytest.mark.parametrize(
    ("agent", "count"),
    [
        ("aws-sdk-cpp/1.11.352 ua/2.0 md/aws-crt#0.26.9", 3),
        ("aws-sdk-rust/1.3.9 os/linux lang/rust/1.87.0", 3),
        ("aws-sdk-kotlin/1.3.81 ua/2.1 api/dynamodb#1.3.81", 3),
        ("aws-sdk-java/1.12.750 Linux/5.10 java/1.8.0_412", 3),
        ("b\xfccher/1.0 aws-sdk-java/2.31.78 md/io#sync ua/2.1", 3),
        ("aws-sdk-js/3.600.0 ua/2.0 lang/js", 1),
        ("aws-sdk-go-v2/1.26.1 os/linux lang/go#1.22.4", 1),
    ],
)
def test_each_attempt_of_an_sdk_whose_ids_can_repeat_is_applied(
    cluster: Cluster, table: Table, agent: str, count: int
) -> None:
    for operation, request in writes_of_one(table).items():
        table.put(pk="a", n=0)
        call = Call(cluster, operation, **request)
        call.headers["User-Agent"] = agent
        assert not any("__type" in call.attempt(number) for number in (2, 1, 3)), operation
        assert table.get(pk="a")["n"] == count, operation


def test_a_late_retry_counts_once_beside_a_stream_and_transactions(cluster: Cluster, clients: list) -> None:
    table = Table(clients).create(StreamSpecification={"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"})
    call = Call(cluster, "UpdateItem", **addition(table))
    assert call.attempt(1) == {}
    time.sleep(ANNEX_LIFE + 2)
    for _ in range(3):
        clients[0].transact_write_items(TransactItems=[{"Update": addition(table, 10)}])
    assert call.attempt(2) == {}
    assert table.get(pk="a")["n"] == 31


def test_a_busy_item_refuses_no_retry(cluster, table):
    calls = 1_100
    with ThreadPoolExecutor(16) as pool:
        answers = pool.map(lambda _: add(cluster, table).attempt(2), range(calls))
        assert sorted(plain(answer["Attributes"])["n"] for answer in answers) == list(range(1, calls + 1))
