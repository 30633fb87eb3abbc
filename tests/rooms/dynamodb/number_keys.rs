//! Numeric keys, as people type and read them.

use bytes::Bytes;
use proptest::prelude::*;
use quoral::dynamodb::keys::{KeySchema, sort_key};
use quoral::dynamodb::number::Number;
use quoral::dynamodb::value::Scalar;
use quoral::text::number_keys::NumberKeys;

use super::seeded;

fn numbers() -> NumberKeys {
    let json = r#"{"partition":{"name":"pk","kind":"number"},"sort":{"name":"sk","kind":"number"}}"#;
    NumberKeys::of(&serde_json::from_str::<KeySchema>(json).expect("a schema"))
}

proptest! {
    #![proptest_config(seeded())]

    /// The second pattern gives numbers that look like stored forms.
    #[test]
    fn the_stored_and_the_shown_form_name_the_same_item(
        text in "-?[019]{1,19}(\\.[019]{0,19})?(e-?[0-9]{1,2})?|1(48|50|51)[0-9]{2,8}",
    ) {
        let number: Number = text.parse().expect("a number");
        let stored = sort_key(&Scalar::Number(number));
        prop_assert_eq!(numbers().sort_number(&stored).map(|shown| shown.parse()), Some(Ok(number)));
        prop_assert_eq!(numbers().sort_key(&stored).0, stored.clone());
        prop_assert_eq!(numbers().sort_key(&numbers().shown(&stored)), (stored.clone(), None));
        let (found, remark) = numbers().sort_key(&Bytes::from(text));
        prop_assert!(found == stored || remark.is_some(), "another item is named silently");
    }

    #[test]
    fn a_key_changes_only_in_a_table_and_only_if_its_schema_is_asked_for(text in "[-+019:.eé]{1,12}") {
        let typed = Bytes::from(text);
        prop_assert_eq!(NumberKeys::default().sort_key(&typed), (typed.clone(), None));
        prop_assert_eq!(NumberKeys::default().partition_key(&typed), typed.clone());
        if !NumberKeys::may_apply(&typed, &typed) {
            prop_assert_eq!(numbers().sort_key(&typed).0, typed.clone());
            prop_assert_eq!(numbers().partition_key(&typed), typed);
        }
    }
}
