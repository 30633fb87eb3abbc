"""`TransactWriteItems` and `TransactGetItems`."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from tables import INVALID, NOT_FOUND, Table, index, plain, refused, typed, values

CANCELLED = "TransactionCanceledException"


def put(table, **item):
    return {"Put": {"TableName": table.name, "Item": typed(**item)}}


def on_key(verb, table, pk, **parameters):
    return {verb: {"TableName": table.name, "Key": typed(pk=pk), **parameters}}


def add(table, pk, amount):
    return on_key("Update", table, pk, UpdateExpression="ADD n :amount", **values(amount=amount))


def test_all_four_actions_take_effect_in_two_tables_and_an_index(clients, table):
    orders = Table(clients).create({"pk": "S", "buyer": "S"}, GlobalSecondaryIndexes=[index("buyers", "buyer")])
    table.put(pk="cart")
    actions = [
        put(orders, pk="order", buyer="ada"),
        add(table, "sold", 2),
        on_key("Delete", table, "cart"),
        on_key("ConditionCheck", table, "closed", ConditionExpression="attribute_not_exists(pk)"),
    ]
    answer = clients[0].transact_write_items(TransactItems=actions, ReturnConsumedCapacity="TOTAL")
    units = {each["TableName"]: each["WriteCapacityUnits"] for each in answer["ConsumedCapacity"]}
    assert units == {orders.name: 2, table.name: 6}
    assert orders.find("buyer", "ada", IndexName="buyers") == [{"pk": "order", "buyer": "ada"}]
    assert table.items() == [{"pk": "sold", "n": 2}]
    gets = [on_key("Get", table, "cart"), on_key("Get", orders, "order", ProjectionExpression="buyer")]
    assert clients[1].transact_get_items(TransactItems=gets)["Responses"] == [{}, {"Item": typed(buyer="ada")}]


def test_the_reasons_of_a_cancellation_are_in_the_order_of_the_request(clients, table):
    table.put(pk="text", n="one")
    table.put(pk="a")
    absent = {"ConditionExpression": "attribute_not_exists(pk)", "ReturnValuesOnConditionCheckFailure": "ALL_OLD"}
    actions = [put(table, pk="z"), add(table, "text", 1), on_key("Delete", table, "a", **absent)]
    with refused(CANCELLED, "[None, ValidationError, ConditionalCheckFailed]") as caught:
        clients[0].transact_write_items(TransactItems=actions)
    assert caught.value.response["CancellationReasons"][2]["Item"] == typed(pk="a")
    assert {item["pk"] for item in table.items()} == {"a", "text"}


def test_a_token_applies_once_and_can_be_used_again_after_a_cancellation(clients, table):
    actions = [add(table, "sold", 1), on_key("Delete", table, "cart", ConditionExpression="attribute_exists(pk)")]
    with refused(CANCELLED):
        clients[0].transact_write_items(TransactItems=actions, ClientRequestToken=table.name)
    table.put(pk="cart")
    for client in clients:
        client.transact_write_items(TransactItems=actions, ClientRequestToken=table.name)
    with refused("IdempotentParameterMismatchException"):
        clients[0].transact_write_items(TransactItems=actions[:1], ClientRequestToken=table.name)
    assert table.items() == [{"pk": "sold", "n": 1}]


@pytest.mark.parametrize(
    ("kind", "naming", "others"),
    [
        (INVALID, "multiple operations on one item", lambda table: [add(table, "a", 1)]),
        (INVALID, "less than or equal to 100", lambda table: [put(table, pk=str(n)) for n in range(100)]),
        (INVALID, "4 MB", lambda table: [put(table, pk=str(n), text="x" * 400_000) for n in range(11)]),
        (INVALID, "only contain one", lambda table: [put(table, pk="b") | add(table, "c", 1)]),
        (INVALID, "conditionExpression", lambda table: [on_key("ConditionCheck", table, "b")]),
        (CANCELLED, "[None, ValidationError]", lambda table: [put(table, pk=1)]),
        (NOT_FOUND, "", lambda _: [put(Table([], "missing"), pk="b")]),
    ],
)
def test_a_bad_transaction_changes_nothing(clients, table, kind, naming, others):
    with refused(kind, naming):
        clients[0].transact_write_items(TransactItems=[put(table, pk="a"), *others(table)])
    assert table.items() == []


def test_concurrent_transfers_keep_their_sum(clients, table):
    def transfer(client):
        client.transact_write_items(TransactItems=[add(table, "a", -1), add(table, "b", 1)])
        found = client.transact_get_items(TransactItems=[on_key("Get", table, pk) for pk in "ab"])["Responses"]
        return sum(plain(each["Item"])["n"] for each in found)

    with ThreadPoolExecutor(len(clients)) as pool:
        assert set(pool.map(transfer, clients * 5)) == {0}
    assert table.get(pk="b")["n"] == len(clients) * 5
