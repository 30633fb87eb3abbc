//! Conditions, updates and projections, from their text to their result.

use proptest::prelude::*;
use quoral::dynamodb::error::BadInput;
use quoral::dynamodb::value::Item;
use quoral::frontend::dynamodb::expression::{Expressions, Kind};
use quoral::frontend::dynamodb::fields::Field;
use serde_json::json;

use super::{assert_refused, item, parse, seeded};

fn holds(text: &str) -> bool {
    let item = item(json!({ "n": 1, "s": "abc", "l": [1, { "m": 2 }], "t": { "SS": ["a", "b"] } }));
    parse(Kind::Condition, text).expect(text).condition.expect("a condition").holds(&item)
}

fn updated(old: &Item, text: &str) -> Result<Item, BadInput> {
    parse(Kind::Update, text)?.update.expect("an update").apply(old).map(|updated| updated.item)
}

/// A condition with as few brackets as it needs, how tightly its outermost connective binds, and whether it holds.
fn conditions() -> impl Strategy<Value = (String, u8, bool)> {
    let within = |binding: u8, (text, own, _): &(String, u8, bool)| {
        if *own < binding { format!("({text})") } else { text.clone() }
    };
    let test =
        any::<bool>().prop_map(|is_true| (if is_true { "n = :1" } else { "n = :2" }.to_owned(), 3, is_true));
    test.prop_recursive(5, 24, 2, move |inner| {
        (0..3_u8, inner.clone(), inner).prop_map(move |(binding, a, b)| match binding {
            0 => (format!("{} OR {}", a.0, b.0), 0, a.2 || b.2),
            1 => (format!("{} and {}", within(1, &a), within(1, &b)), 1, a.2 && b.2),
            _ => (format!("NOT {}", within(2, &a)), 2, !a.2),
        })
    })
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn connectives_bind_as_in_sql((text, _, expected) in conditions()) {
        prop_assert_eq!(holds(&text), expected, "{}", text);
    }
}

#[test]
fn only_inequality_holds_for_missing_attributes_and_other_types() {
    let true_ones = "((n) = (:1)); x <> :1; s <> :1; n BETWEEN :1 AND :2; n IN (:a, :1); l[1].m > n; size(l) = :2; contains(t, :a); \
        contains(l, :1); contains(s, :a); begins_with(s, :a); attribute_type(n, :N); attribute_not_exists(l[2])";
    let false_ones = "x = y; x < :1; s < :1; s >= :1; size(n) = :1; contains(n, :1); begins_with(t, :a); attribute_exists(n.m)";
    for (texts, expected) in [(true_ones, true), (false_ones, false)] {
        for text in texts.split("; ") {
            assert_eq!(holds(text), expected, "{text}");
        }
    }
    assert!(holds(&format!("{}n = :1{}", "NOT(".repeat(298), ")".repeat(298))), "depth takes no stack");
}

#[test]
fn an_update_reads_operands_and_positions_from_the_old_item() {
    for (old, text, new) in [
        (json!({ "a": 1, "b": 2 }), "SET a = b, b = a", json!({ "a": 2, "b": 1 })),
        (json!({ "a": 1 }), "REMOVE a SET b = a - :2 ADD c :2", json!({ "b": -1, "c": 2 })),
        (json!({ "l": [5, 6, 7, 8] }), "REMOVE l[0], l[2] SET l[1] = :a", json!({ "l": ["a", 8] })),
        (json!({ "l": [] }), "SET l[7] = :2, l[3] = :1 REMOVE l[0]", json!({ "l": [1, 2] })),
        (json!({}), "SET l = list_append(if_not_exists(l, :l), :l)", json!({ "l": [9, 9] })),
        (json!({ "a": 1 }), "SET a = if_not_exists(a, x) + :1", json!({ "a": 2 })),
        (json!({ "t": { "SS": ["a", "b"] } }), "ADD t :t", json!({ "t": { "SS": ["a", "b", "c"] } })),
        (json!({ "t": { "SS": ["a"] } }), "DELETE t :t, x :t", json!({})),
    ] {
        assert_eq!(updated(&item(old), text), Ok(item(new)), "{text}");
    }
}

#[test]
fn an_update_never_makes_an_item_that_could_not_be_put() {
    let deep = (0..31).fold(json!(1), |inner, _| json!([inner]));
    let old = item(json!({ "big": "x".repeat(300_000), "deep": deep, "m": {} }));
    assert!(updated(&old, "SET a = big, b = deep REMOVE big").is_ok());
    for (text, part) in [
        ("SET a = big", "Item size"),
        ("SET m.a = deep", "Nesting"),
        ("SET a = x", "does not exist"),
        ("SET x.y = :1", "invalid for update"),
        ("ADD big :1", "incorrect data type"),
    ] {
        assert_refused(updated(&old, text), part);
    }
}

#[test]
fn an_update_reports_list_elements_where_it_has_written_them() {
    let update =
        parse(Kind::Update, "SET l[1] = :a, l[99] = :N REMOVE l[0]").expect("valid").update.expect("one");
    let updated = update.apply(&item(json!({ "l": [0, 1, 2] }))).expect("applied");
    assert_eq!(updated.written, item(json!({ "l": ["a", "N"] })));
}

#[test]
fn a_tree_of_appends_fails_after_a_few_copies() {
    let tree = (0..8).fold("l".to_owned(), |inner, _| format!("list_append({inner},{inner})"));
    let old = item(json!({ "l": ["x".repeat(200_000)] }));
    assert_refused(updated(&old, &format!("SET b = {tree}")), "Item size");
    // The copies count although their result is thrown away.
    assert_refused(
        updated(&old, &format!("SET a = if_not_exists(l, {tree}), b = list_append(:l, :l)")),
        "Item size",
    );
}

#[test]
fn numbers_with_many_zeros_count_with_the_length_of_their_json() {
    let body = json!({
        "ConditionExpression": format!("a IN ({})", [":v"; 99].join(",")),
        "ExpressionAttributeValues": { ":v": { "L": vec![json!({ "N": "1e125" }); 1_000] } },
    });
    let read = |body: &str| {
        Field::body(body.as_bytes())?.object(|fields| Expressions::read(fields, &[Kind::Condition]))
    };
    assert_refused(read(&body.to_string()), "have over");
    assert!(read(&body.to_string().replace("1e125", "1")).is_ok());
}

#[test]
fn a_projection_keeps_the_shape_of_what_it_finds() {
    let projection =
        parse(Kind::Projection, "l[2].a, x, l[0], m.x, l[9]").expect("valid").projection.expect("one");
    let found = projection.of(&item(json!({ "l": [1, 2, { "a": 3, "b": 4 }], "m": { "a": 5 }, "n": 6 })));
    assert_eq!(found, item(json!({ "l": [1, { "a": 3 }] })));
}

#[test]
fn bad_expressions_are_refused_with_their_cause() {
    for (kind, text, part) in [
        (Kind::Condition, "(a = :1", r#"token: "<EOF>""#),
        (Kind::Condition, "a = :1) é", r#"token: ")", near: ":1) é""#),
        (Kind::Condition, "((a = :1))", "redundant"),
        (Kind::Condition, "a BETWEEN :2 AND :1", "upper bound"),
        (Kind::Condition, "a < :l", "operand type: L"),
        (Kind::Condition, "contains(a)", "number of operands"),
        (Kind::Condition, "Name = :1", "reserved keyword"),
        (Kind::Update, "SET a = :1 SET b = :1", "only be used once"),
        (Kind::Update, "SET a.b = :1 REMOVE a", "overlap"),
        (Kind::Update, "ADD a :l", "operand type: LIST"),
        (Kind::Update, &format!("SET a = {}", "(".repeat(4_000)), "nested"),
        (Kind::Projection, "a[0], a.b", "conflict"),
        (Kind::Projection, &["a"; 33].join("."), "nesting levels"),
        (Kind::Projection, &"a".repeat(4_097), "Expression size"),
    ] {
        assert_refused(parse(kind, text), part);
    }
}
