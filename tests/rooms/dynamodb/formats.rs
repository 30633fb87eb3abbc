//! Pins the stored forms of items, keys, terms and replies.

use quoral::dynamodb::keys::{partition_key, sort_key, term};
use quoral::dynamodb::value::{Item, Scalar};
use quoral::dynamodb::write::ItemReply;
use quoral::types::attribute::{KeyAttribute, ScalarType, TermAttributes};

#[test]
fn an_item_is_stored_sorted_and_normalized() {
    let sent = br#"{ "b": {"NS": ["1E2", "-0.50", "+.1e-2", "-0"]}, "a": {"M": {"y": {"B": "/w=="}, "x": {"S": "\u00e9\n"}}} }"#;
    let stored = r#"{"a":{"M":{"x":{"S":"é\n"},"y":{"B":"/w=="}}},"b":{"NS":["-0.5","0","0.001","100"]}}"#;
    assert_eq!(Item::from_json(sent).expect("an item").to_json(), stored);
}

#[test]
fn keys_have_these_bytes() {
    let number = Scalar::Number("-1.50".parse().expect("a number"));
    assert_eq!((partition_key(&number), sort_key(&number)), ("-1.5".into(), "-499884:".into()));
    assert_eq!(partition_key(&Scalar::Binary(vec![7; 991])), vec![7; 991]);
    let hashed = [&[7; 960][..], blake3::hash(&[7; 992]).as_bytes()].concat();
    assert_eq!(partition_key(&Scalar::Binary(vec![7; 992])), hashed);
}

#[test]
fn only_an_item_with_valid_key_attributes_has_a_term() {
    let attribute = |name: &str, kind| vec![KeyAttribute { name: name.into(), kind }];
    let index = TermAttributes {
        hashed: attribute("h", ScalarType::String),
        ordered: attribute("o", ScalarType::Binary),
    };
    let term_of = |json: &str| term(&index, &Item::from_json(json.as_bytes()).expect(json));
    let hash = blake3::hash(b"a").to_hex();
    assert_eq!(term_of(r#"{"h":{"S":"a"},"o":{"B":"AP8="}}"#), Some(format!("{}00ff", &hash[..32])));
    for json in
        [r#"{"h":{"S":"a"}}"#, r#"{"h":{"S":"a"},"o":{"N":"1"}}"#, r#"{"h":{"S":""},"o":{"B":"AP8="}}"#]
    {
        assert_eq!(term_of(json), None, "{json}");
    }
}

#[test]
fn a_term_of_several_attributes_has_these_bytes() {
    let attributes =
        |names: [&str; 2]| names.map(|name| KeyAttribute { name: name.into(), kind: ScalarType::String });
    let index =
        TermAttributes { hashed: attributes(["g", "h"]).into(), ordered: attributes(["o", "p"]).into() };
    let item = br#"{"g":{"S":"a"},"h":{"S":"b"},"o":{"S":"x\u0000\u0001"},"p":{"S":"y\u0000"}}"#;
    let hashes = [&blake3::hash(b"a").as_bytes()[..16], &blake3::hash(b"b").as_bytes()[..16]].concat();
    let expected = format!("{}x\x01\x01\x01\x02\0y\0", &blake3::hash(&hashes).to_hex()[..32]);
    assert_eq!(term(&index, &Item::from_json(item).expect("an item")), Some(expected));
}

#[test]
fn replies_in_receipts_have_these_bytes() {
    assert_eq!(ItemReply::Applied { attributes: None, write_units: 2 }.encode(), &b"D\0\0\x02"[..]);
    assert_eq!(ItemReply::ConditionFailed(None).encode(), &b"D\x01\0"[..]);
}
