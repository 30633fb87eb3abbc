//! EDN, the notation of Jepsen's files: a writer, and a reader that understands a little more than the writer
//! uses.
//!
//! The writer puts each value on one line, so a history has one map per line. Reading a written value gives
//! the same value. The only exception are keywords with characters that EDN does not allow: these become `_`.
//!
//! Symbols, ratios and characters are not supported as types of their own, and the reader skips tags.

mod read;
mod value;

pub use read::EdnError;
pub use value::Edn;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_edn() -> impl Strategy<Value = Edn> {
        let leaf = prop_oneof![
            Just(Edn::Nil),
            any::<bool>().prop_map(Edn::Bool),
            any::<i64>().prop_map(Edn::Int),
            any::<f64>().prop_filter("is not equal to itself", |f| !f.is_nan()).prop_map(Edn::Float),
            any::<String>().prop_map(Edn::Str),
            "[a-z*!?][a-z0-9.+-]{0,6}(/[a-z]{1,4})?".prop_map(Edn::Keyword),
        ];
        leaf.prop_recursive(4, 40, 6, |inner| {
            prop_oneof![
                proptest::collection::vec(inner.clone(), 0..6).prop_map(Edn::Vector),
                proptest::collection::vec(inner.clone(), 0..6).prop_map(Edn::Set),
                proptest::collection::vec((inner.clone(), inner), 0..6).prop_map(Edn::Map),
            ]
        })
    }

    proptest! {
        #[test]
        fn what_is_written_reads_back(value in any_edn()) {
            let text = value.to_string();
            prop_assert!(!text.contains('\n'));
            prop_assert_eq!(Edn::parse(&text), Ok(value));
        }

        #[test]
        fn any_text_is_refused_at_one_of_its_lines_or_reads_back(text in "[\\[\\]{}()#:;\\\\\"a-f0-9 ,.+\n_-]{0,40}") {
            match Edn::parse_all(&text) {
                Err(error) => prop_assert!((1..=text.split('\n').count()).contains(&error.line), "{}", error),
                Ok(values) => {
                    // The writer changes some keywords, so only its texts are compared.
                    for written in values.iter().map(Edn::to_string) {
                        prop_assert_eq!(Edn::parse(&written).map(|value| value.to_string()), Ok(written));
                    }
                }
            }
        }
    }

    #[test]
    fn it_is_written_as_clojure_does() {
        let value = Edn::map([
            ("index", Edn::Int(3)),
            ("f", Edn::keyword("read")),
            ("value", Edn::Vector(vec![Edn::Int(0), Edn::Nil])),
            ("share", Edn::Float(1.0)),
            ("set", Edn::Set(vec![Edn::Int(1), Edn::Int(2)])),
            ("error", Edn::from("a \"b\"\n\\")),
        ]);
        let text = r#"{:index 3, :f :read, :value [0 nil], :share 1.0, :set #{1 2}, :error "a \"b\"\n\\"}"#;
        assert_eq!(value.to_string(), text);
        assert_eq!(value.get("f").and_then(Edn::as_name), Some("read"));
        assert_eq!(Edn::keyword("a b").to_string(), ":a_b");
        assert_eq!(Edn::Float(f64::NAN).to_string(), "##NaN");
    }
}
