"""`ExecuteStatement`, `BatchExecuteStatement` and `ExecuteTransaction`."""

import itertools

import pytest
from tables import ALL_TYPES, CONDITION_FAILED, INVALID, NOT_FOUND, Table, index, plain, refused, statement, typed

CANCELLED = "TransactionCanceledException"
ITEMS = [
    {"pk": pk, "sk": sk, "g": "even" if sk % 2 == 0 else "odd", "n": 10 * pk + sk}
    for pk, sk in itertools.product(range(4), range(6))
]


@pytest.fixture(scope="module")
def filled(clients):
    """A table that no test changes."""
    table = Table(clients).create(
        {"pk": "N", "sk": "N", "g": "S", "n": "N"},
        GlobalSecondaryIndexes=[index("by_g", "g", "n"), index("keys", "g", projection="KEYS_ONLY")],
        LocalSecondaryIndexes=[index("by_n", "pk", "n", projection="KEYS_ONLY")],
    )
    table.write_batches(ITEMS)
    return table


def numbers(table, text, *parameters, **options):
    """The attribute `n` in all pages. Each page comes from another node."""
    found = []
    for _ in range(100):
        page = table.execute(text, *parameters, **options)
        assert len(page["Items"]) <= options.get("Limit", 100)
        found += [plain(item)["n"] for item in page["Items"]]
        if "NextToken" not in page:
            return found
        options["NextToken"] = page["NextToken"]
    raise AssertionError("the pages don't end")


@pytest.mark.parametrize("limit", [1, 4, 100])
@pytest.mark.parametrize(
    ("rest", "expected"),
    [
        ("WHERE pk = 1 AND sk = 2", [12]),
        ("WHERE pk = 1 AND sk = 2 AND g = 'odd'", []),
        ("WHERE pk = 1 AND pk = 2 AND sk = 2", []),
        ("WHERE (pk) = (1) AND (g = 'odd') = (sk > 2)", [10, 12, 13, 15]),
        ("WHERE pk = 1 AND FALSE", []),
        ("WHERE pk = 1 AND sk > 1 AND sk < 5 AND sk <> 3", [12, 14]),
        ("WHERE pk = 1 AND g = 'odd' ORDER BY sk DESC", [15, 13, 11]),
        ("WHERE pk IN [3, 9, 1, 3] AND sk >= 4", [14, 15, 34, 35]),
        ("WHERE pk IN [0, 2] AND sk < 2 ORDER BY pk DESC, sk", [20, 21, 0, 1]),
        ("WHERE pk IN (1, 9, 2) AND sk IN (0, 5) ORDER BY pk, sk DESC", [15, 10, 25, 20]),
        ("WHERE pk = 3 AND sk = 1 OR pk = 0 AND sk > 3", [4, 5, 31]),
        (""".by_g WHERE g = 'odd' AND n BETWEEN 13 AND 23 ORDER BY n DESC""", [23, 21, 15, 13]),
        ("""."by_g" WHERE g IN ['odd', 'even'] AND n IN [1, 2, 3]""", [2, 1, 3]),
        (".by_n WHERE pk = 2 AND n < 22 ORDER BY n DESC", [21, 20]),
    ],
)
def test_a_select_with_keys_finds_its_items_in_order(filled, rest, expected, limit):
    assert numbers(filled, f"SELECT * FROM $ {rest}", Limit=limit) == expected


@pytest.mark.parametrize("source", ["$", "$.by_g"])
def test_a_select_without_a_partition_key_scans(filled, source):
    found = numbers(filled, f"SELECT n FROM {source} WHERE pk = ? OR sk > ?", 0, 4, Limit=7)
    assert sorted(found) == [0, 1, 2, 3, 4, 5, 15, 25, 35]


def test_an_index_returns_what_it_projects_and_is_charged(filled):
    page = filled.execute("SELECT * FROM $.by_n WHERE pk = 1 AND n = 12", ReturnConsumedCapacity="INDEXES")
    assert page["Items"] == [typed(pk=1, sk=2, n=12)]
    assert page["ConsumedCapacity"]["LocalSecondaryIndexes"] == {"by_n": {"CapacityUnits": 0.5}}
    assert filled.execute("SELECT g FROM $.by_n WHERE pk = 1 AND n = 12")["Items"] == [typed(g="even")]
    with refused(INVALID, "Strongly consistent"):
        filled.execute("SELECT * FROM $.by_g", ConsistentRead=True)


def test_a_token_fits_only_its_own_statement(filled):
    text = "SELECT * FROM $ WHERE sk > ?"
    token = filled.execute(text, 1, Limit=1)["NextToken"]
    for other, parameter in ((text, 2), (f"{text} AND sk > 0", 1), ("DELETE FROM $ WHERE pk = ? AND sk = 0", 1)):
        with refused(INVALID, "NextToken does not match"):
            filled.execute(other, parameter, NextToken=token)
    with refused(INVALID, "Invalid NextToken"):
        filled.execute(text, 1, NextToken=token[:16])


def test_gets_of_large_items_end_a_page_at_a_megabyte(table):
    table.write_batches([{"pk": key, "n": number, "text": "x" * 390_000} for number, key in enumerate("abcd")])
    text = "SELECT * FROM $ WHERE pk IN ['a', 'b', 'c', 'd']"
    assert len(table.execute(text)["Items"]) == 3
    assert numbers(table, text) == [0, 1, 2, 3]


def test_a_column_is_called_like_the_end_of_its_path(table):
    table.put(pk="a", map={"inner": 1, "list": [2, {"x y": 3}]})
    for rest in ("", "WHERE pk = 'a'"):
        found = table.execute(f"""SELECT pk, map.inner, map.list[0], map.list[1]."x y", absent FROM $ {rest}""")
        assert found["Items"] == [typed(pk="a", inner=1, **{"list[0]": 2, "x y": 3})]


def test_parameters_of_all_types_stay_values(table):
    key = "a' OR pk <> '?"
    members = ", ".join(f"'{name}': ?" for name in ALL_TYPES)
    assert table.execute(f"INSERT INTO $ VALUE {{'pk': ?, {members}}}", key, *ALL_TYPES.values())["Items"] == []
    table.put(pk="a")
    assert [plain(item) for item in table.execute("SELECT * FROM $ WHERE pk = ?", key)["Items"]] == [
        {"pk": key, **ALL_TYPES}
    ]


def test_an_insert_does_not_replace_and_an_update_does_not_create(table):
    table.execute("INSERT INTO $ VALUE {'pk': 'a', 'n': 1}")
    with refused("DuplicateItemException"):
        table.execute("INSERT INTO $ VALUE {'pk': 'a', 'n': 2}")
    with refused(CONDITION_FAILED):
        table.execute("UPDATE $ SET n = 2 WHERE pk = 'b'")
    assert table.items() == [{"pk": "a", "n": 1}]


def test_an_update_does_all_its_parts(table):
    table.put(pk="a", n=1, list=[1, 2], more={1}, less={"x", "y"}, map={"old": 1}, gone=1)
    answer = table.execute(
        """UPDATE $ SET n = n - ?, list = LIST_APPEND(list, [<<3>>]) REMOVE gone, map.old
           SET more = set_add(more, <<2>>) SET less = set_delete(less, ?) SET map.new = {'on': TRUE}
           WHERE pk = ? AND n = 1 RETURNING ALL NEW *;""",
        *(3, {"x"}, "a"),
        ReturnConsumedCapacity="TOTAL",
    )
    new = {"pk": "a", "n": -2, "list": [1, 2, {3}], "more": {1, 2}, "less": {"y"}, "map": {"new": {"on": True}}}
    assert [plain(item) for item in answer["Items"]] == [new] == table.items()
    assert answer["ConsumedCapacity"] == {"TableName": table.name, "CapacityUnits": 1}


@pytest.mark.parametrize(
    ("text", "returned"),
    [
        ("UPDATE $ SET n = 2 WHERE pk = 'a' RETURNING ALL OLD *", [{"pk": "a", "n": 1}]),
        ("UPDATE $ SET n = 2 WHERE pk = 'a' RETURNING MODIFIED OLD *", [{"n": 1}]),
        ("UPDATE $ SET n = 2 WHERE pk = 'a' RETURNING MODIFIED NEW *", [{"n": 2}]),
        ("UPDATE $ REMOVE n WHERE pk = 'a' RETURNING MODIFIED NEW *", []),
        ("DELETE FROM $ WHERE pk = 'a' AND n = 1 RETURNING ALL OLD *", [{"pk": "a", "n": 1}]),
        ("DELETE FROM $ WHERE pk = 'absent' AND n = 1 RETURNING ALL OLD *", []),
    ],
)
def test_returning(table, text, returned):
    table.put(pk="a", n=1)
    assert [plain(item) for item in table.execute(text)["Items"]] == returned


@pytest.mark.parametrize("verb", ["UPDATE $ SET n = 3", "DELETE FROM $"])
def test_the_rest_of_a_where_is_a_condition(table, verb):
    table.put(pk="a", n=1)
    with refused(CONDITION_FAILED) as caught:
        table.execute(f"{verb} WHERE n > 1 AND pk = 'a'", ReturnValuesOnConditionCheckFailure="ALL_OLD")
    assert plain(caught.value.response["Item"]) == table.get(pk="a") == {"pk": "a", "n": 1}


@pytest.mark.parametrize(
    ("text", "naming"),
    [
        (" ", "the statement ends"),
        ("SELECT * FROM $ WHERE g = 'odd", "does not end"),
        ("SELECT * FROM $ WHERE pk = ?", "Number of parameters"),
        ("SELECT * FROM $ WHERE pk = '1'", "data type"),
        ("SELECT * FROM $ WHERE n < TRUE", "operand type: BOOL"),
        ("SELECT * FROM $ LIMIT 1", "parameter Limit"),
        ("SELECT * FROM $ ORDER BY sk", "Must have WHERE"),
        ("SELECT * FROM $ WHERE pk = 1 ORDER BY n", "part of the primary key"),
        ("SELECT * FROM $ WHERE pk IN [1, 2] ORDER BY sk", "hash key in ORDER BY"),
        ("SELECT * FROM $ WHERE pk = 1 ORDER BY sk, sk", "twice"),
        ("SELECT * FROM $ WHERE pk = :pk", "written as ?"),
        ("SELECT * FROM $.g-1", "hyphen needs double quotes"),
        ("INSERT INTO $ (pk, sk) VALUES (9, 9)", "takes one item"),
        ("SELECT count(*) FROM $", "function count"),
        ("SELECT a.n, b.n FROM $", "Duplicate identifiers"),
        ("SELECT sk.a FROM $ WHERE pk = 1 AND sk = 1", "must be scalars"),
        ("SELECT * FROM $.absent", "specified index"),
        ("SELECT n FROM $.keys", "does not project [n]"),
        ("SELECT * FROM $.keys WHERE g = 'odd' AND n = 1", "filter attributes: [n]"),
        ("INSERT INTO $ VALUE {'pk': 9}", "sk"),
        ("INSERT INTO $ VALUE {'pk': 9, 'sk': 9, '': 1}", "attribute name"),
        ("INSERT INTO $ VALUE {'pk': 9, 'sk': 9, 'g': 1}", "Type mismatch"),
        ("INSERT INTO $ VALUE {'pk': 9, 'sk': 9, 'a': <<>>}", "Empty bags"),
        ("INSERT INTO $ VALUE {'pk': 9, 'sk': 9, 'a': <<1, 1.0>>}", "duplicates"),
        ("INSERT INTO $ VALUE {'pk': 9, 'sk': 9, 'a': <<1, 'a'>>}", "only strings"),
        ("INSERT INTO $ VALUE {'pk': 9, 'sk': 9}, {'pk': 8, 'sk': 8}", "the end of the statement"),
        ("UPDATE $ SET n = 1 WHERE pk = 1", "mandatory equality"),
        ("UPDATE $ SET sk = 9 WHERE pk = 1 AND sk = 1", "part of the key"),
        ("UPDATE $ SET a = 1 REMOVE a WHERE pk = 1 AND sk = 1", "overlap"),
        ("UPDATE $ SET a = set_add(b, <<1>>) WHERE pk = 1 AND sk = 1", "first argument"),
        ("UPDATE $ SET a = set_add(a, 1) WHERE pk = 1 AND sk = 1", "second argument"),
        ("UPDATE $ SET a = 1, n = g + 1 WHERE pk = 1 AND sk = 1", "incorrect data type"),
        ("DELETE FROM $", "mandatory equality"),
        ("DELETE FROM $ WHERE pk = 1 AND sk = 1 OR n = 2", "mandatory equality"),
        ("DELETE FROM $ WHERE pk = 1 AND sk IN [1, 2]", "mandatory equality"),
        ("DELETE FROM $ WHERE pk = 1 AND sk = 1 RETURNING ALL NEW *", "Only RETURNING ALL OLD"),
        ("DELETE FROM $ WHERE pk = 1 AND sk = 1; DELETE FROM $", "the end of the statement"),
        ("DELETE FROM $.by_n WHERE pk = 1 AND n = 11", "index"),
        ("EXISTS(SELECT * FROM $ WHERE pk = 1 AND sk = 1 AND n = 11)", "ExecuteTransaction"),
    ],
)
def test_a_bad_statement_changes_nothing(filled, text, naming):
    with refused(INVALID, naming):
        filled.execute(text)
    assert sorted(filled.items(), key=lambda item: item["n"]) == ITEMS


def test_a_parameter_too_many_and_a_missing_table_are_refused(clients, table):
    with refused(INVALID, "Number of parameters"):
        table.execute("INSERT INTO $ VALUE {'pk': '?'}", "a")
    with refused(NOT_FOUND):
        Table(clients).execute("SELECT * FROM $")
    assert table.items() == []


def codes(answer):
    return [response.get("Error", {}).get("Code") for response in answer["Responses"]]


def test_each_write_of_a_batch_has_its_own_outcome(clients, table):
    table.write_batches([{"pk": key, "n": 1} for key in "abc"])
    answer = clients[0].batch_execute_statement(
        Statements=[
            statement(table, "INSERT INTO $ VALUE {'pk': ?}", "new"),
            statement(table, "INSERT INTO $ VALUE {'pk': 'a'}"),
            statement(table, "DELETE FROM $ WHERE pk = 'b' AND n = 2", ReturnValuesOnConditionCheckFailure="ALL_OLD"),
            statement(table, "DELETE FROM $ WHERE pk = 'c' RETURNING ALL OLD *"),
            statement(table, "DELETE everything"),
            statement(Table(clients), "DELETE FROM $ WHERE pk = 'a'"),
        ],
        ReturnConsumedCapacity="TOTAL",
    )
    failed = ["DuplicateItem", "ConditionalCheckFailed", None, "ValidationError", "ResourceNotFound"]
    assert codes(answer) == [None, *failed]
    assert answer["Responses"][2]["Error"]["Item"] == typed(pk="b", n=1)
    assert answer["Responses"][3] == {"TableName": table.name, "Item": typed(pk="c", n=1)}
    assert answer["ConsumedCapacity"] == [{"TableName": table.name, "CapacityUnits": 2}]
    assert {item["pk"] for item in table.items()} == {"a", "b", "new"}


def test_a_batch_and_a_transaction_read_single_items(clients, filled):
    gets = [
        statement(filled, "SELECT n FROM $ WHERE pk = ? AND sk = ?", 2, 1),
        statement(filled, "SELECT * FROM $ WHERE pk = 9 AND sk = 9"),
        statement(filled, "SELECT * FROM $ WHERE pk = 1 AND sk = 1 AND g = 'even'"),
    ]
    query = statement(filled, "SELECT * FROM $ WHERE pk = 1")
    answer = clients[0].batch_execute_statement(Statements=[*gets, query])
    assert codes(answer) == [None, None, None, "ValidationError"]
    assert [response.get("Item") for response in answer["Responses"]] == [typed(n=21), None, None, None]
    assert clients[1].execute_transaction(TransactStatements=gets)["Responses"] == [{"Item": typed(n=21)}, {}, {}]
    with refused(INVALID, "TransactStatements[3]"):
        clients[2].execute_transaction(TransactStatements=[*gets, query])


def test_a_batch_has_limits_on_its_answer_and_on_its_operands(clients, table):
    # JSON writes this character as six.
    for key in "abcdefgh":
        table.put(pk=key, text="\1" * 400_000)
    gets = [statement(table, "SELECT * FROM $ WHERE pk = ?", key) for key in "abcdefgh"]
    assert codes(clients[0].batch_execute_statement(Statements=gets)) == [None] * 6 + ["ThrottlingError"] * 2
    members = {str(number) for number in range(80_000)}
    updates = [statement(table, "UPDATE $ SET text = ? WHERE pk = ?", members, key) for key in "abcdefghij"]
    with refused(INVALID, "send fewer statements"):
        clients[0].batch_execute_statement(Statements=updates)


def test_a_bad_list_of_statements_changes_nothing(clients, table):
    inserts = [statement(table, "INSERT INTO $ VALUE {'pk': ?}", str(number)) for number in range(101)]
    read = statement(table, "SELECT * FROM $ WHERE pk = 'a'")
    returning = statement(table, "DELETE FROM $ WHERE pk = 'a' RETURNING ALL OLD *")
    large = [statement(table, "INSERT INTO $ VALUE {'pk': ?, 'v': ?}", key, "x" * 400_000) for key in "abcdefghijk"]
    for bad in ([], inserts[:26], [inserts[0], read], [inserts[0], inserts[1], inserts[0]]):
        with refused(INVALID):
            clients[0].batch_execute_statement(Statements=bad)
    for bad in ([], inserts, [inserts[0], read], [inserts[0], inserts[0]], [inserts[0], returning], large):
        with refused(INVALID):
            clients[0].execute_transaction(TransactStatements=bad)
    assert table.items() == []


def test_a_transaction_is_cancelled_as_a_whole_and_applies_once_for_its_token(clients, table):
    table.write_batches([{"pk": "shop", "open": False}, {"pk": "stock", "n": 5}, {"pk": "order"}])
    statements = [
        statement(table, "UPDATE $ SET n = n - ? WHERE pk = 'stock'", 2),
        statement(table, "INSERT INTO $ VALUE {'pk': 'order', 'n': 2}"),
        statement(
            table,
            "EXISTS(SELECT * FROM $ WHERE pk = 'shop' AND open = true)",
            ReturnValuesOnConditionCheckFailure="ALL_OLD",
        ),
    ]
    with refused(CANCELLED, "[None, DuplicateItem, ConditionalCheckFailed]") as caught:
        clients[0].execute_transaction(TransactStatements=statements)
    assert caught.value.response["CancellationReasons"][2]["Item"] == typed(pk="shop", open=False)
    table.write_batches([{"pk": "shop", "open": True}], deletes=[{"pk": "order"}])
    for client in clients:
        answer = client.execute_transaction(TransactStatements=statements, ClientRequestToken=table.name)
        assert answer["Responses"] == []
    with refused("IdempotentParameterMismatchException"):
        clients[0].execute_transaction(TransactStatements=statements[:1], ClientRequestToken=table.name)
    assert (table.get(pk="stock")["n"], table.get(pk="order")["n"]) == (3, 2)


def test_a_select_fixes_the_attributes_of_a_longer_index_key_in_their_order(clients):
    wide = index("wide")
    wide["KeySchema"] = [{"AttributeName": name, "KeyType": "HASH" if name in "ab" else "RANGE"} for name in "abcd"]
    table = Table(clients).create({"pk": "N", **dict.fromkeys("abcd", "N")}, GlobalSecondaryIndexes=[wide])
    keys = enumerate(itertools.product(range(2), repeat=4))
    table.write_batches([{"pk": number, "n": number, **dict(zip("abcd", key))} for number, key in keys])
    select = "SELECT n FROM $.wide WHERE a = 1 AND"
    assert numbers(table, f"{select} b IN [0, 1] AND d > 0 ORDER BY b, c DESC, d DESC", Limit=1) == [11, 9, 15, 13]
    assert numbers(table, f"{select} b = 0 AND c IN [0, 1] AND d < 1 ORDER BY c DESC", Limit=1) == [10, 8]
    assert sorted(numbers(table, f"{select} c = 1 AND d = 1")) == [11, 15]
    with refused(INVALID, "c must come next"):
        table.execute(f"{select} b = 0 ORDER BY d")
    with refused(INVALID, "one direction"):
        table.execute(f"{select} b = 0 ORDER BY c, d DESC")
