//! PartiQL's statements, from their text to their trees and their plans.

use proptest::prelude::*;
use quoral::dynamodb::condition::Condition;
use quoral::dynamodb::error::BadInput;
use quoral::dynamodb::keys::KeySchema;
use quoral::dynamodb::value::Item;
use quoral::frontend::dynamodb::fields::Field;
use quoral::frontend::dynamodb::partiql::Source;
use quoral::frontend::dynamodb::partiql::plan::Plan;
use quoral::frontend::dynamodb::partiql::statement::{Select, Verb, Write};
use quoral::types::attribute::{KeyAttribute, ScalarType};
use serde_json::{Value, json};

use super::{assert_refused, item, seeded, typed};

/// The attributes of the model's items. The first two are the key.
const NAMES: [&str; 3] = ["p", "s", "x"];
/// Each of them has the values from 0 to this one.
const GREATEST: u8 = 3;

fn parse(text: &str, parameters: &[Value]) -> Result<Verb, BadInput> {
    let parameters = Some(Vec::from_iter(parameters.iter().map(typed))).filter(|list| !list.is_empty());
    let body = json!({ "Statement": text, "Parameters": parameters }).to_string();
    Ok(Field::body(body.as_bytes())?.object(Source::read)?.parse()?.verb)
}

fn select(rest: &str) -> Result<Select, BadInput> {
    let Verb::Select(select) = parse(&format!("SELECT * FROM abc {rest}"), &[])? else { panic!("a write") };
    Ok(select)
}

fn clause(text: &str) -> Condition {
    select(&format!("WHERE {text}")).expect(text).clause.expect("a clause")
}

fn plan(rest: &str) -> Result<Plan, BadInput> {
    let number = |name: &str| KeyAttribute { name: name.into(), kind: ScalarType::Number };
    let schema = KeySchema { partition: number("p"), sort: Some(number("s")) };
    let select = select(rest)?;
    Plan::of(select.clause.as_ref(), &select.order, &schema.into(), false)
}

fn inserted(tuple: &str, parameters: &[Value]) -> Result<Item, BadInput> {
    let verb = parse(&format!("INSERT INTO abc VALUE {tuple}"), parameters)?;
    let Verb::Write(Write::Insert { json, .. }) = verb else { panic!("no insert") };
    Ok(Item::from_json(&json).expect("a stored item can be read"))
}

/// All items of the model, in the order of their keys.
fn rows() -> Vec<[u8; 3]> {
    let all = || 0..=GREATEST;
    all().flat_map(|p| all().flat_map(move |s| all().map(move |x| [p, s, x]))).collect()
}

fn item_of([p, s, x]: [u8; 3]) -> Item {
    item(json!({ "p": p, "s": s, "x": x }))
}

/// The items that a plan reads, in its order.
fn read_by(plan: &Plan) -> Vec<[u8; 3]> {
    let mut all = Vec::from_iter(rows().into_iter().map(|row| (row, item_of(row))));
    let mut read = Vec::new();
    match plan {
        Plan::Scan => return rows(),
        Plan::Gets(keys) => {
            for key in keys {
                read.extend(
                    all.iter().filter(|(_, item)| item.only(["p", "s"]) == *key).map(|(row, _)| *row),
                );
            }
        }
        Plan::Queries { conditions, reverse } => {
            if *reverse {
                all.reverse();
            }
            for condition in conditions {
                read.extend(all.iter().filter(|(_, item)| condition.holds(item)).map(|(row, _)| *row));
            }
        }
    }
    read
}

/// A clause, how tightly its outermost connective binds, and for each of the `rows` whether it holds.
type Model = (String, u8, Vec<bool>);

fn predicates() -> impl Strategy<Value = Model> {
    (0..NAMES.len(), 0..16, 0..=GREATEST, 0..=GREATEST).prop_map(|(at, kind, a, b)| {
        let name = NAMES[at];
        let (low, high) = (a.min(b), a.max(b));
        let (text, holds): (String, &dyn Fn(u8) -> bool) = match kind {
            0 => (format!("{name} < {a}"), &|value| value < a),
            1 => (format!("{name}>={a}"), &|value| value >= a),
            2 => (format!("{a} < {name}"), &|value| a < value),
            3 => (format!("{name} != {a}"), &|value| value != a),
            4 => (format!("{name} between {low} and {high}"), &|value| (low..=high).contains(&value)),
            5 => (format!("{name} NOT IN ({a}, {b})"), &|value| value != a && value != b),
            6 | 7 => (format!("\"{name}\" IN [{a}, {b}]"), &|value| value == a || value == b),
            8 => (format!("{a}.0 = {name}"), &|value| value == a),
            9 => (format!("(({name})) = ({a})"), &|value| value == a),
            10 => (format!("({name}) BETWEEN ({low}) AND ({high})"), &|value| (low..=high).contains(&value)),
            11 => (format!("({name}) IN (({a}), {b})"), &|value| value == a || value == b),
            12 => ((a < b).to_string(), &|_| a < b),
            _ => (format!("{name} = {a}"), &|value| value == a),
        };
        (text, 3, rows().into_iter().map(|row| holds(row[at])).collect())
    })
}

fn clauses() -> impl Strategy<Value = Model> {
    let within =
        |binding: u8, (text, own, _): &Model| if *own < binding { format!("({text})") } else { text.clone() };
    predicates().prop_recursive(4, 16, 2, move |inner| {
        (0..9, inner.clone(), inner).prop_map(move |(kind, a, b)| {
            let both = a.2.iter().zip(&b.2);
            match kind {
                0 => (format!("NOT {}", within(2, &a)), 2, a.2.iter().map(|a| !a).collect()),
                1 | 2 => (format!("{} OR {}", a.0, b.0), 0, both.map(|(a, b)| a | b).collect()),
                3 => (format!("({}) = ({})", a.0, b.0), 3, both.map(|(a, b)| a == b).collect()),
                4 => (format!("NOT ({}) <> NOT ({})", a.0, b.0), 2, both.map(|(a, b)| a != b).collect()),
                5 => (format!("FALSE <> ({})", a.0), 3, a.2),
                _ => (
                    format!("{} AND {}", within(1, &a), within(1, &b)),
                    1,
                    both.map(|(a, b)| a & b).collect(),
                ),
            }
        })
    })
}

fn values() -> impl Strategy<Value = Value> {
    let text = "[a?'\"\\\\ ä*/-]{1,6}";
    let scalar = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        (-1e30..1e30_f64).prop_map(Value::from),
        text.prop_map(Value::from),
    ];
    scalar.prop_recursive(3, 16, 4, move |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::Array),
            prop::collection::vec((text, inner), 0..4)
                .prop_map(|map| Value::Object(map.into_iter().collect())),
        ]
    })
}

fn literal(value: &Value) -> String {
    let quoted = |text: &str| format!("'{}'", text.replace('\'', "''"));
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::String(text) => quoted(text),
        Value::Array(list) => format!("[{}]", Vec::from_iter(list.iter().map(literal)).join(", ")),
        Value::Object(map) => {
            let members = map.iter().map(|(name, value)| format!("{}: {}", quoted(name), literal(value)));
            format!("{{{}}}", Vec::from_iter(members).join(","))
        }
    }
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn a_clause_means_what_it_does_in_sql((text, _, expected) in clauses()) {
        let clause = clause(&text);
        let found = Vec::from_iter(rows().into_iter().map(|row| clause.holds(&item_of(row))));
        prop_assert_eq!(found, expected, "{}", text);
    }

    #[test]
    fn a_plan_reads_each_wanted_item_once_and_in_order(
        (text, _, is_wanted) in clauses(),
        front in prop::sample::select(vec!["", "p IN [2, 0, 2, 3] AND "]),
        descends in any::<[bool; 2]>(),
    ) {
        let unordered = format!("WHERE {front}({text})");
        let order = descends.map(|descends| if descends { "DESC" } else { "ASC" });
        let ordered = plan(&format!("{unordered} ORDER BY p {}, s {}", order[0], order[1]));
        let Ok(ordered) = ordered else {
            prop_assert!(front.is_empty() && matches!(plan(&unordered), Ok(Plan::Scan)), "{}", unordered);
            return Ok(());
        };
        let wanted = rows().into_iter().zip(is_wanted).filter(|(row, is_wanted)| *is_wanted && (front.is_empty() || row[0] != 1));
        let wanted = Vec::from_iter(wanted.map(|(row, _)| row));
        let mut found = read_by(&ordered);
        found.retain(|row| wanted.contains(row));
        let rank = |row: &[u8; 3]| [0, 1].map(|at| if descends[at] { GREATEST - row[at] } else { row[at] });
        prop_assert!(found.is_sorted_by_key(rank), "{}", unordered);
        found.sort_unstable();
        prop_assert_eq!(found, wanted, "{}", unordered);
    }

    #[test]
    fn a_literal_and_a_parameter_give_the_same_value(value in values()) {
        let expected = Ok(item(json!({ "v": value })));
        prop_assert_eq!(&inserted(&format!("{{'v': {}}}", literal(&value)), &[]), &expected);
        prop_assert_eq!(&inserted("{'v': ?}", &[value]), &expected);
    }
}

#[test]
fn a_plan_reads_no_more_than_the_keys_allow() {
    let keys = |text: &str| {
        let mut keys = Vec::from_iter(read_by(&plan(text).expect(text)).iter().map(|[p, s, _]| 10 * p + s));
        keys.dedup();
        keys
    };
    assert_eq!(keys("WHERE x = 1 AND 2 = s AND p = 1"), [12]);
    assert_eq!(keys("WHERE p = 3 AND s = 0 OR p = 1 AND s IN [2, 1]"), [11, 12, 30]);
    assert_eq!(keys("WHERE (p = 1 OR p = 2) AND s > 2"), [13, 23]);
    assert_eq!(keys("WHERE p = 1 AND s >= 1 AND s <= 2 ORDER BY s DESC"), [12, 11]);
    assert_eq!(keys("WHERE ((p) = (1)) = TRUE AND TRUE AND (s) > 1 ORDER BY (s) DESC"), [13, 12]);
    assert!(matches!(plan("WHERE p IN [1, 2] AND s = 1"), Ok(Plan::Gets(_))));
}

#[test]
fn tests_of_types_and_functions_hold_as_their_expressions_do() {
    let item = item(json!({ "z": null, "s": "a'c", "l": [1, { "m n": 2 }], "t": { "SS": ["a", "b"] } }));
    let true_ones = "z IS NULL; z IS NOT MISSING; y is missing; y IS NOT NULL; s IS STRING; l[1] IS TUPLE; \
        l[1].\"m n\" = 2; l[1]['m n'] > l[0]; SIZE(l) = 2; Contains(t, 'a'); begins_with(\"s\", 'a'''); \
        attribute_type(t, 'SS'); t = <<'b', 'a'>>; l[0] NOT BETWEEN -1 AND .5; /* ? */ z = NULL -- or ?";
    for text in true_ones.split(';') {
        assert!(clause(text).holds(&item), "{text}");
    }
    for text in "y IS NULL; z IS MISSING; S = 'a''c'; s IS DECIMAL; t = ['a', 'b']; s < 1".split(';') {
        assert!(!clause(text).holds(&item), "{text}");
    }
}

#[test]
fn a_condition_can_be_compared_with_an_attribute() {
    let item = item(json!({ "yes": true, "no": false, "n": 1, "s": "ab" }));
    let true_ones = "yes = (n > 0); (n > 1) = no; yes = ((n > 1) <> TRUE); begins_with(s, 'a') = yes; \
        n IS NULL = no; y <> (n > 0); y <> (n > 1); (n > 0) <> NULL";
    for text in true_ones.split(';') {
        assert!(clause(text).holds(&item), "{text}");
    }
    for text in "no = (n > 0); yes <> (n > 0); y = (n > 0); y = (n > 1); n = (n > 0); FALSE".split(';') {
        assert!(!clause(text).holds(&item), "{text}");
    }
    for text in ["0 < n < 2", "(n > 0) = 1", "(n > 0) IN [TRUE]"] {
        assert_refused(select(&format!("WHERE {text}")), "can only be compared");
    }
    for text in ["yes", "(1)", "n = 1 AND (yes)", "NOT yes OR n = 1"] {
        assert_refused(select(&format!("WHERE {text}")), "Expected a comparison");
    }
    assert_refused(select(&format!("WHERE n = 1{}", " = yes".repeat(40))), "too deeply nested");
}

#[test]
fn brackets_around_an_operand_change_nothing() {
    let parts = |text: &str| match parse(text, &[]).expect(text) {
        Verb::Select(select) => format!("{:?} {:?}", select.columns, select.clause),
        Verb::Write(Write::Insert { json, .. }) => format!("{json:?}"),
        Verb::Write(Write::Update { update, clause, .. }) => format!("{update:?} {clause:?}"),
        Verb::Write(Write::Delete { clause, .. } | Write::Exists { clause }) => format!("{clause:?}"),
    };
    // Brackets may stand where these texts have guillemets.
    for text in [
        "SELECT «a», «b.c» FROM abc WHERE «size(«a»)» > «-«1»» AND «contains(«b», «'x'»)» AND «c» IS NOT MISSING",
        "INSERT INTO abc VALUE «{«'p'»: «1», 'l': «[«'a'», «<<«2»>>»]»}»",
        "UPDATE abc SET a = ««a» + «1»», b = «set_add(«b», «<<1>>»)», c = «list_append(«c», «[1]»)» WHERE «p» = «1»",
        "DELETE FROM abc WHERE ««p» IN [«1»]» AND «s» = «size(«x»)»",
    ] {
        let plain = parts(&text.replace(['«', '»'], ""));
        for (open, close) in [("(", ")"), ("((", "))")] {
            assert_eq!(parts(&text.replace('«', open).replace('»', close)), plain, "{text}");
        }
    }
}

#[test]
fn limits_are_checked_before_recursion_and_with_the_parameters() {
    for (front, opening) in [
        ("SELECT * FROM abc WHERE ", "("),
        ("SELECT * FROM abc WHERE ", "NOT "),
        ("SELECT * FROM abc WHERE ", "a = NOT "),
        ("SELECT * FROM abc WHERE a = ", "("),
        ("SELECT * FROM abc WHERE a = ", "["),
        ("SELECT * FROM abc WHERE a = ", "[("),
        ("SELECT * FROM abc WHERE a = ", "{"),
        ("SELECT * FROM abc WHERE a = ", "<<"),
        ("UPDATE abc SET a = ", "("),
        ("UPDATE abc SET a = ", "list_append("),
    ] {
        assert_refused(parse(&format!("{front}{}", opening.repeat(600)), &[]), "levels deep");
        assert_refused(
            parse(&format!("{front}{}", opening.repeat(9_000)), &[]),
            "less than or equal to 8192",
        );
    }
    let deepest = (0..31).fold(json!(1), |inner, _| json!([inner]));
    assert!(inserted("{'v': ?}", std::slice::from_ref(&deepest)).is_ok());
    assert_refused(inserted("{'v': [?]}", &[deepest]), "Nesting Levels");
    let half = json!("x".repeat(205 << 10));
    assert_refused(parse("UPDATE abc SET a = [?, ?] WHERE p = 1", &[half.clone(), half]), "Item size");
    let numbers = |count: u32| Vec::from_iter((0..count).map(|number| number.to_string())).join(",");
    assert!(plan(&format!("WHERE p IN [{}] AND s IN [{}]", numbers(50), numbers(100))).is_ok());
    assert_refused(plan(&format!("WHERE p IN [{}]", numbers(51))), "Too many");
}
