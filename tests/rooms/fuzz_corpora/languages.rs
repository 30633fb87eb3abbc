//! The seeds of the targets that read the languages of other databases.

use quoral::redis::table::COMMANDS;

use super::seeds::Seeds;

/// Each command of the table as a client sends it, after one that makes a value of its type.
pub fn redis() -> Seeds {
    let types = [
        ("string", "set k 1.5"),
        ("generic", "set k 1 ex 9"),
        ("hash", "hset k 1 2 a b"),
        ("list", "rpush k 1 2 a"),
        ("set", "sadd k 1 2 a"),
        ("sorted-set", "zadd k 1 1 2.5 a"),
    ];
    let seed = |(group, first): (&'static str, &str)| {
        let commands = COMMANDS.iter().filter(|spec| spec.group == group).map(|spec| {
            let words = [spec.name, "k", "1", "2", "3"].into_iter().take(spec.arity.unsigned_abs() as usize);
            let bulks: Vec<_> = words.map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
            format!("{first}\r\n*{}\r\n{}", bulks.len(), bulks.concat())
        });
        (group, commands.collect::<String>().into_bytes())
    };
    types.map(seed).into()
}

pub fn dynamodb() -> Seeds {
    let seeds = [
        ("item", r#"{"a":{"L":[{"NS":["1e3","-.5"]},{"M":{"b":{"B":"AA=="}}},{"BOOL":true}]}}"#),
        ("projection", "l[1].b, n"),
        (
            "update",
            "SET l[3] = list_append(if_not_exists(x, :l), l), x = n - :n REMOVE l[0] ADD n :n DELETE t :t",
        ),
        (
            "condition",
            "NOT (n BETWEEN :n AND size(l) OR s IN (:s, t)) AND contains(t, :s) AND attribute_type(s, :s)",
        ),
        ("scan", r#"{"TableName":"abc","Limit":1,"ScanFilter":{"a":{"ComparisonOperator":"NULL"}}}"#),
        ("batch", r#"{"RequestItems":{"abc":[{"PutRequest":{"Item":{"a":{"S":"b"}}}}]}}"#),
        (
            "table",
            r#"{"TableName":"abc","BillingMode":"PAY_PER_REQUEST","KeySchema":[{"AttributeName":"a","KeyType":"HASH"}],
            "AttributeDefinitions":[{"AttributeName":"a","AttributeType":"S"}]}"#,
        ),
    ];
    seeds.map(|(name, text)| (name, text.into())).into()
}

pub fn partiql() -> Seeds {
    let seeds = [
        (
            "select",
            r#"SELECT l[1].b, "n" FROM "abc"."i" WHERE s IN [?, 'it''s'] AND n >= -1e2 AND n < 10 ORDER BY s DESC"#,
        ),
        (
            "keys",
            "SELECT * FROM abc WHERE s = ? AND n = ? OR (s = 'b' AND n IN (1, 2) AND NOT size(l) <> 2) -- end",
        ),
        ("insert", "INSERT INTO abc VALUE {'s': ?, 'l': [?, TRUE, null, <<1, .5>>, {'m': <<'a'>>}]};"),
        (
            "update",
            "UPDATE abc SET s = ?, n = n + ? SET t = set_add(t, ?), x = list_append(l, ?) REMOVE l[1]['b'] WHERE s = 'ab' AND n = 9 RETURNING ALL NEW *",
        ),
        (
            "delete",
            "DELETE FROM abc WHERE s = ? AND n = ? AND x IS NOT MISSING AND contains(t, 'a') /* end */",
        ),
        ("exists", "EXISTS(SELECT * FROM abc WHERE s = ? AND n = ? AND n NOT BETWEEN 1 AND 2)"),
    ];
    seeds.map(|(name, text)| (name, text.into())).into()
}
