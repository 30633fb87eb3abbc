//! Numbers, typed JSON, and the order of keys.

use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use quoral::dynamodb::keys::{ordered_text, sort_key};
use quoral::dynamodb::limits::{ITEM_BYTES, NESTING};
use quoral::dynamodb::number::Number;
use quoral::dynamodb::value::{Item, Scalar, Value};

use super::{assert_refused, seeded};

fn number(text: &str) -> Number {
    text.parse().expect(text)
}

fn scalars() -> impl Strategy<Value = Scalar> {
    prop_oneof![
        "[a\\x00\"é]{0,3}".prop_map(Scalar::String),
        "-?[019]{1,19}(\\.[019]{0,19})?(e-?[0-9]{1,2})?".prop_map(|text| Scalar::Number(number(&text))),
        vec(any::<u8>(), 0..3).prop_map(Scalar::Binary),
    ]
}

fn values() -> impl Strategy<Value = Value> {
    let set = btree_set(scalars(), 1..5).prop_map(|members| {
        let kind = members.first().map(Scalar::kind);
        Value::Set(members.into_iter().filter(|member| Some(member.kind()) == kind).collect())
    });
    let leaf = prop_oneof![
        scalars().prop_map(Value::Scalar),
        any::<bool>().prop_map(Value::Bool),
        Just(Value::Null),
        set
    ];
    leaf.prop_recursive(3, 16, 4, |inner| {
        let map =
            vec(("[ab\"]{1,2}", inner.clone()), 0..4).prop_map(|attributes| Value::Map(attributes.into()));
        prop_oneof![vec(inner, 0..4).prop_map(Value::List), map]
    })
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn numbers_add_and_compare_like_integers(a: i64, b: i64, shift in 0..18_u32, exponent in -100..80) {
        let (a, b) = (i128::from(a) * 10_i128.pow(shift), i128::from(b));
        let scaled = |whole: i128| number(&format!("{whole}e{exponent}"));
        prop_assert_eq!(scaled(a).plus(scaled(b)), Ok(scaled(a + b)));
        prop_assert_eq!(scaled(a).plus(-scaled(a)), Ok(number("0")));
        prop_assert_eq!(scaled(a).cmp(&scaled(b)), a.cmp(&b));
    }

    #[test]
    fn keys_and_terms_sort_like_their_values(all in btree_set(scalars(), 12)) {
        for (a, b) in all.iter().zip(all.iter().skip(1)).filter(|(a, b)| a.kind() == b.kind()) {
            prop_assert!(sort_key(a) < sort_key(b) && ordered_text(a) < ordered_text(b), "{a:?} {b:?}");
        }
    }

    #[test]
    fn the_reader_counts_exactly_the_size_of_what_was_written(value in values()) {
        let mut json = Vec::new();
        value.write_json(&mut json);
        prop_assert!(value.size() == 0 || Value::from_json(&json, value.size() - 1).is_err());
        prop_assert_eq!(Value::from_json(&json, value.size()), Ok(value));
    }
}

#[test]
fn a_number_is_never_rounded() {
    let nines = "9".repeat(38);
    assert_eq!(number(&nines).plus(number("1")), Ok(number("1e38")));
    assert_eq!(number("1e38").plus(number("-1")), Ok(number(&nines)));
    assert_refused(number(&nines).plus(number(&nines)), "38 significant digits");
    assert_refused(number("1e125").plus(number("1e-130")), "38 significant digits");
    assert_refused(number("9e125").plus(number("1e125")), "overflow");
    assert_refused("1e-131".parse::<Number>(), "underflow");
    for text in ["", "-", ".", "1e", "e1", " 1", "1.2.3", "--1", "NaN", "1e99999999999"] {
        assert_refused(text.parse::<Number>(), "cannot be converted");
    }
}

#[test]
fn items_are_refused_exactly_at_their_limits() {
    let read = |value: &str| Item::from_json(format!(r#"{{"a":{value}}}"#).as_bytes());
    let text = |length| format!(r#"{{"S":"{}"}}"#, "x".repeat(length));
    let nested = |lists| format!(r#"{}{{"NULL":true}}{}"#, r#"{"L":["#.repeat(lists), "]}".repeat(lists));
    assert!(read(&text(ITEM_BYTES - 1)).is_ok() && read(&nested(NESTING - 1)).is_ok());
    assert_refused(read(&text(ITEM_BYTES)), "Item size");
    assert_refused(read(&nested(NESTING)), "Nesting");
    assert_refused(read(&nested(100_000)), "Nesting");
    assert_refused(read(r#"{"SS":["","",never read"#), "duplicates");
    assert_refused(read(r#"{"NS":["1","1.0"]}"#), "duplicates");
    assert_refused(read(r#"{"S":"a","N":"1"}"#), "more than one");
    assert_eq!(read(r#"{"S":null,"N":"1"}"#), read(r#"{"N":"1"}"#));
}
