"""What Amazon accepts is accepted, and what it refuses is refused in its words, on which programs match."""

import json
import re
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
from nodes import headers_of, wait_until
from tables import INVALID, NOT_FOUND, Table, definitions, index, key_schema, refused, typed, values

KEY = typed(pk="a", sk="b")
ITEM = {"pk": "a", "sk": "b", "g": "c", "l": "d", "n": 1, "s": "text"}
OPERANDS = typed(a="a", empty="", one=1, two=2, texts={"a"}, yes=True)
TYPES = {"pk": "S", "sk": "S", "g": "S", "l": "S"}
INDEXES = {
    "GlobalSecondaryIndexes": [index("by_g", "g", projection="KEYS_ONLY")],
    "LocalSecondaryIndexes": [index("by_l", "pk", "l", projection="KEYS_ONLY")],
}


@pytest.fixture(scope="module")
def shared(clients):
    table = Table(clients).create(TYPES, **INDEXES)
    table.put(**ITEM)
    return table


@pytest.fixture
def table(shared):
    """A table that must be the same after the test."""
    yield shared
    assert shared.items() == [ITEM]


def expressions(**texts):
    """The parameters for these expressions, with those of OPERANDS that they use."""
    used = {f":{name}": value for name, value in OPERANDS.items() if f":{name}" in " ".join(texts.values())}
    parameters = {f"{kind}Expression": text for kind, text in texts.items()}
    return parameters | ({"ExpressionAttributeValues": used} if used else {})


def comparison(operator, *names):
    return {"ComparisonOperator": operator, "AttributeValueList": [OPERANDS[name] for name in names]}


def send(cluster, operation, node=0, **body):
    """Sends JSON that no SDK would write, and returns the headers and the body of the answer."""
    _, headers, answer = cluster.http(cluster.ports[node], "POST", "/", json.dumps(body), headers_of(operation))
    return headers, json.loads(answer)


@pytest.mark.parametrize("update", ["REMOVE s", "REMOVE s, g DELETE t :texts"])
def test_an_update_that_only_removes_leaves_a_missing_item_missing(table, clients, update):
    parameters = {"Key": typed(pk="gone", sk="b"), **expressions(Update=update)}
    assert "Attributes" not in table.update_item(**parameters, ReturnValues="ALL_NEW")
    clients[0].transact_write_items(TransactItems=[{"Update": {"TableName": table.name, **parameters}}])
    with refused(INVALID, "invalid for update"):
        table.update_item(Key=parameters["Key"], UpdateExpression="REMOVE m.x")


@pytest.mark.parametrize(
    ("condition", "words"),
    [
        ("((n = :one))", "The expression has redundant parentheses;"),
        ("n > ((s))", "redundant parentheses"),
        ("NOT((n = :one))", "redundant parentheses"),
        ("n BETWEEN :two AND :one", "lower bound operand: AttributeValue: {N:2}, upper bound operand"),
        ("n BETWEEN :a AND :one", "requires same data type for lower and upper bounds; lower bound operand"),
        ("n < :yes", "operator or function: <, operand type: BOOL"),
        ("begins_with(s, size(n))", "operator or function: begins_with, operand type: N"),
        ("attribute_type(s, size(n))", "operator or function: attribute_type, operand type: N"),
        ("attribute_type(s, n)", "operator or function: attribute_type, operand type: {"),
        ("attribute_type(s, :a)", "Invalid attribute type name found; type: a, valid types: {"),
        ("attribute_exists(:a)", "requires a document path"),
        ("contains(s, s)", "must be distinct from the remaining operands"),
        ("size(size(s)) > n", "operator or function: size, operand type: N"),
        ("size(:yes) > n", "operator or function: size, operand type: BOOL"),
        ("size(s, n) > n", "operator or function: size, number of operands: 2"),
        ("size(s)", "not allowed to be used this way in an expression; function: size"),
        ("contains(s, :a) = :yes", "not allowed to be used this way in an expression; function: contains"),
        ("if_not_exists(n, :one) = :one", "not allowed in a condition expression; function: if_not_exists"),
        ("Contains(s, :a)", "Invalid function name; function: Contains"),
        ("n = :one AND OR s = :a", 'Syntax error; token: "OR"'),
        pytest.param(f"n IN ({', '.join([':one'] * 101)})", "too many operands; number of operands: 101", id="IN"),
        pytest.param(" OR ".join(["n = :one"] * 151), "too many operators; operator count: 301", id="operators"),
    ],
)
def test_a_bad_condition(table, condition, words):
    with refused(INVALID, words):
        table.delete_item(Key=KEY, **expressions(Condition=condition))
    with refused(INVALID, "Invalid FilterExpression: "):
        table.scan(**expressions(Filter=condition))


@pytest.mark.parametrize(
    "condition",
    [
        "((n = :one) AND (s <> :a))",
        "n IN ((:one))",
        "size((s)) > (:two)",
        "size(:a) = n",
        "NOT (NOT (n = :one))",
        pytest.param(" OR ".join(["n = :one"] * 150), id="operators"),
    ],
)
def test_an_odd_condition_that_holds(table, condition):
    assert table.items(**expressions(Filter=condition)) == [ITEM]


@pytest.mark.parametrize(
    ("update", "words"),
    [
        ("SET n = ((:one))", "Invalid UpdateExpression: The expression has redundant parentheses;"),
        ("SET n = (n + :one) + :one", 'Syntax error; token: "+"'),
        ("SET n = n + (n + :one)", 'Syntax error; token: "+"'),
        ("SET n = if_not_exists(x, (n + :one))", 'Syntax error; token: "+"'),
        ("SET remove = :one", 'Syntax error; token: "remove"'),
        ("SET n = size(s)", "not allowed in an update expression; function: size"),
        ("SET n = if_not_exist(n, :one)", "Invalid function name; function: if_not_exist"),
        ("SET n = if_not_exists(n)", "operator or function: if_not_exists, number of operands: 1"),
        ("ADD n :a", "operator: ADD, operand type: STRING"),
        ("DELETE n :one", "operator: DELETE, operand type: NUMBER"),
        ("SET m.x = :one REMOVE m", "path one: [m, x], path two: [m]"),
        ("SET n = if_not_exists(pk.x, :one)", "Key attributes must be scalars"),
        ("REMOVE g[0]", "are not allowed: IndexKey: g"),
        ("SET g = :one", "Type mismatch for Index Key g Expected: S Actual: N IndexName: by_g"),
        ("SET g = :empty", "attempted to update a secondary index key to a value that is not supported"),
        ("SET g = n", "attempted to update the secondary index key to unsupported type"),
        pytest.param("SET " + ",".join(f"a{n}=n+n" for n in range(301)), "operator count: 301", id="operators"),
    ],
)
def test_a_bad_update(table, update, words):
    with refused(INVALID, words):
        table.update_item(Key=KEY, **expressions(Update=update))


def test_a_sum_and_its_operands_may_stand_in_brackets(table):
    table.update_item(Key=KEY, **expressions(Update="SET n = ((:two) - (if_not_exists(x, :one)))"))


@pytest.mark.parametrize(
    ("entry", "words"),
    [
        (comparison("EQ"), "Invalid number of argument(s) for the EQ ComparisonOperator"),
        (comparison("NULL", "a"), "Invalid number of argument(s) for the NULL ComparisonOperator"),
        (comparison("IN", "a", "one"), "AttributeValues inside AttributeValueList must be of same type"),
        (comparison("IN", "texts"), "ComparisonOperator IN is not valid for SS AttributeValue type"),
        (comparison("NOT_CONTAINS", "texts"), "ComparisonOperator NOT_CONTAINS is not valid for SS"),
        (comparison("BEGINS_WITH", "one"), "ComparisonOperator BEGINS_WITH is not valid for N"),
        (comparison("BETWEEN", "two", "one"), "the lower bound is greater than the upper bound"),
    ],
)
def test_a_bad_comparison_of_the_old_parameters(table, entry, words):
    with refused(INVALID, words):
        table.delete_item(Key=KEY, Expected={"n": entry})
    with refused(INVALID, words):
        table.scan(ScanFilter={"n": entry})


ONE = OPERANDS["one"]
OF_A = expressions(KeyCondition="pk = :a")
BAD_REQUESTS = {
    "Value and AttributeValueList": ("delete_item", {"Expected": {"n": comparison("EQ", "one") | {"Value": ONE}}}),
    "Exists and ComparisonOperator cannot": ("delete_item", {"Expected": {"n": comparison("NULL") | {"Exists": True}}}),
    "can only be used with a ComparisonOperator": ("delete_item", {"Expected": {"n": {"AttributeValueList": [ONE]}}}),
    "Value must be provided when Exists is null": ("delete_item", {"Expected": {"n": {}}}),
    "Value cannot be used when Exists is false": ("delete_item", {"Expected": {"n": {"Exists": False, "Value": ONE}}}),
    "has two or more elements": ("delete_item", {"Expected": {"n": {"Value": ONE}}, "ConditionalOperator": "OR"}),
    "cannot be used without Filter or Expected": ("delete_item", {"ConditionalOperator": "AND"}),
    "DELETE action with value is not": ("update_item", {"AttributeUpdates": {"n": {"Action": "DELETE", "Value": ONE}}}),
    "Duplicate value in attribute name: n": ("get_item", {"AttributesToGet": ["n", "s", "n"]}),
    "are not allowed: Key: sk": ("get_item", {"ProjectionExpression": "sk.x"}),
    "a key that is too long": (
        "get_item",
        {"ProjectionExpression": "#" + "n" * 255, "ExpressionAttributeNames": {"#" + "n" * 255: "n"}},
    ),
    "Size of hashkey has exceeded": ("put_item", {"Item": typed(pk="x" * 2049, sk="b")}),
    "Aggregated size of all range keys": ("put_item", {"Item": typed(pk="a", sk="x" * 1025)}),
    "Type mismatch for Index Key g": ("put_item", {"Item": KEY | typed(g=1)}),
    "empty string value. IndexName: by_g, IndexKey: g": ("put_item", {"Item": KEY | typed(g="")}),
    "not an indexable operation": ("query", {"KeyConditions": {"pk": comparison("NE", "a")}}),
    "Expression when choosing to get only the Count": ("scan", {"Select": "COUNT", "ProjectionExpression": "n"}),
    "the AttributesToGet when choosing": ("scan", {"Select": "ALL_ATTRIBUTES", "AttributesToGet": ["n"]}),
    "FilterExpression is null": ("scan", {"ProjectionExpression": "n", **values(a="a")}),
    "are not allowed: IndexKey: l": ("scan", {"FilterExpression": "attribute_exists(l.x)"}),
    "index by_g does not project [n, s]": ("scan", {"IndexName": "by_g", "ProjectionExpression": "pk, n, g, s"}),
    "one or more filter attributes: [n]": ("query", {"IndexName": "by_l", "FilterExpression": "n <> sk", **OF_A}),
}


@pytest.mark.parametrize("words", BAD_REQUESTS)
def test_a_bad_request(table, words):
    operation, parameters = BAD_REQUESTS[words]
    key = {"Key": KEY} if operation in ("get_item", "update_item", "delete_item") else {}
    with refused(INVALID, words):
        getattr(table, operation)(**key, **parameters)


def test_a_local_index_fetches_what_it_does_not_project(table):
    assert table.items("query", IndexName="by_l", ProjectionExpression="s", **OF_A) == [{"s": "text"}]


@pytest.mark.parametrize(
    ("kind", "verb", "parameters"),
    [
        (INVALID, "Delete", {"Key": typed(pk="", sk="b")}),
        (INVALID, "Put", {"Item": KEY | typed(g="")}),
        (INVALID, "Update", {"Key": KEY, **expressions(Update="SET g = :empty")}),
        (INVALID, "Update", {"Key": KEY, **expressions(Update="SET sk = :a")}),
        ("TransactionCanceledException", "Delete", {"Key": typed(pk="a")}),
        ("TransactionCanceledException", "Put", {"Item": KEY | typed(g=1)}),
        ("TransactionCanceledException", "Update", {"Key": KEY, **expressions(Update="SET g = :one")}),
    ],
)
def test_only_a_key_that_does_not_match_the_schema_cancels_a_transaction(table, clients, kind, verb, parameters):
    with refused(kind):
        clients[0].transact_write_items(TransactItems=[{verb: {"TableName": table.name, **parameters}}])


def test_json_that_amazon_takes_although_no_sdk_writes_it(cluster, clients):
    table = Table(clients).create()
    item = {"pk": {"S": "a", "note": [{}]}, "yes": {"BOOL": "true"}, "no": {"BOOL": "False"}, "nil": {"NULL": "1"}}
    assert send(cluster, "PutItem", TableName=table.name, Item=item, ConsistentRead=True)[1] == {}
    _, page = send(cluster, "Scan", TableName=table.name, paginate=False, Limit=2.0, ConsistentRead="true")
    assert page["Items"] == [typed(pk="a", yes=True, no=False, nil=None)]
    assert "Serialization" in send(cluster, "Scan", TableName=table.name, ConsistentRead="maybe")[1]["__type"]


def test_a_misspelt_setting_alone_is_no_update_of_a_table(cluster, table):
    _, answer = send(cluster, "UpdateTable", TableName=table.name, DeletionProtection=True)
    assert answer["message"].startswith("At least one of")


def spoiled(shape, value):
    """Yields the name of each parameter of each object in `value`, and a copy in which that parameter is nonsense."""
    if shape.type_name == "list":
        yield from ((name, [copy]) for name, copy in spoiled(shape.member, value[0]))
    elif shape.type_name == "map" and shape.value.name != "AttributeValue":
        for key, inner in value.items():
            yield from ((name, {key: copy}) for name, copy in spoiled(shape.value, inner))
    elif shape.type_name == "structure":
        for member, inner in shape.members.items():
            yield member, value | {member: [[7]]}
            if member in value:
                yield from ((name, value | {member: copy}) for name, copy in spoiled(inner, value[member]))


def test_no_parameter_of_amazons_api_model_is_ignored(cluster, clients, table):
    """Unknown members are ignored, so this test is what notices a parameter that Amazon has added."""
    missing = {"TableName": "missing"}
    keyed = missing | {"Key": KEY}
    schema = {"KeySchema": key_schema("pk", "sk"), "AttributeDefinitions": definitions(**TYPES), **INDEXES}
    recovery = {"PointInTimeRecoveryEnabled": True}
    for operation, body in [
        ("GetItem", keyed),
        ("PutItem", missing | {"Item": KEY, "Expected": {"n": {"Exists": False}}}),
        ("UpdateItem", keyed | {"AttributeUpdates": {"n": {"Action": "DELETE"}}}),
        ("DeleteItem", keyed),
        ("Query", missing | {"KeyConditions": {"pk": comparison("EQ", "a")}}),
        ("Scan", missing),
        ("BatchGetItem", {"RequestItems": {"missing": {"Keys": [KEY]}}}),
        ("BatchWriteItem", {"RequestItems": {"missing": [{"PutRequest": {"Item": KEY}}]}}),
        ("TransactGetItems", {"TransactItems": [{"Get": keyed}]}),
        ("TransactWriteItems", {"TransactItems": [{"Update": keyed | {"UpdateExpression": "REMOVE n"}}]}),
        ("CreateTable", {"TableName": table.name, "BillingMode": "PAY_PER_REQUEST", **schema}),
        ("UpdateTable", missing | {"GlobalSecondaryIndexUpdates": [{"Delete": {"IndexName": "by_g"}}]}),
        ("DescribeTable", missing),
        ("DeleteTable", missing),
        ("UpdateTimeToLive", missing | {"TimeToLiveSpecification": {"AttributeName": "ends", "Enabled": True}}),
        ("UpdateContinuousBackups", missing | {"PointInTimeRecoverySpecification": recovery}),
        ("RestoreTableToPointInTime", {"SourceTableName": "missing", "TargetTableName": "new", "RestoreDateTime": 1}),
        ("ListTagsOfResource", {"ResourceArn": "arn:aws:dynamodb:::table/missing"}),
    ]:
        _, kind = cluster.post(headers_of(operation), json.dumps(body))
        assert kind in (NOT_FOUND, "TableNotFoundException", "ResourceInUseException", "AccessDeniedException"), (
            operation
        )
        for name, copy in spoiled(clients[0].meta.service_model.operation_model(operation).input_shape, body):
            _, kind = cluster.post(headers_of(operation), json.dumps(copy))
            assert kind in (INVALID, "SerializationException"), (operation, name)


def test_no_two_answers_have_the_same_request_id(start):
    with start() as cluster:
        answers = [send(cluster, operation, node) for node in range(3) for operation in ("ListTables", "Unknown")]
    assert len({headers["x-amzn-RequestId"] for headers, _ in answers}) == len(answers)


def test_the_log_has_the_request_ids_of_some_unknown_outcomes(start):
    with start() as cluster, ThreadPoolExecutor(60) as pool:
        table = Table([cluster.client()]).create()
        unknown = set()

        def put(number):
            return send(cluster, "PutItem", TableName=table.name, Item=typed(pk=str(number)))

        def has_many_unknown_outcomes():
            """A node that has noticed that it is alone knows that its writes fail. So this may take several turns."""
            wait_until(lambda: put(0)[1] == {})
            cluster.send_signal(signal.SIGSTOP, 1, 2)
            try:
                answers = list(pool.map(put, range(60)))
            finally:
                cluster.send_signal(signal.SIGCONT, 1, 2)
            unknown.update(headers["x-amzn-RequestId"] for headers, body in answers if "Internal" in str(body))
            return len(unknown) > 20

        wait_until(has_many_unknown_outcomes)
        log = cluster.folder / "n1/log"
        logged = wait_until(lambda: unknown.intersection(re.findall("[0-9A-F]{32}", log.read_text())))
        assert logged < unknown
