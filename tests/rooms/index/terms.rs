//! Terms and entries are stored formats. Never change a line of their fixtures: stored entries could not be found any more.

use quoral::types::index::Index;
use quoral::types::key::Key;
use quoral::version::entries::{Bounds, Filter, entry, key_of};
use quoral::version::terms::{Term, Terms};
use rand::RngExt;
use rand::rngs::StdRng;

use super::text_index;
use crate::cas::{pick, seeds};

fn index(field: &str, is_number: bool) -> Index {
    Index { field: field.into(), is_number, ..text_index() }
}

fn term(index: &Index, text: &str) -> Term {
    Term::new(index, text.into()).unwrap_or_else(|| panic!("{text} is no term"))
}

#[test]
fn values_have_the_terms_of_level_8() {
    // The value, its terms as text, and its terms as numbers.
    let fixtures: [(&[u8], &str, &str); 19] = [
        (br#"{"a":{"b":"x"}}"#, "x", ""),
        (b" {\n\"c\": [1], \"a\" : { \"b\" : 1.50 } }\n", "1.50", "1.50"),
        (br#"{"a":{"b":"7"}}"#, "7", ""),
        (br#"{"a":{"b":[true,"x",null,-2e3,["y"],{"b":"z"},"x",""]}}"#, "true|x|-2e3|x|", "-2e3"),
        (br#"{"\u0061":{"b":"\u00e9\n\ud83d\ude00\u0000"}}"#, "é\n😀\0", ""),
        (br#"{"a":1,"a":{"b":"first","b":"last"}}"#, "last", ""),
        (br#"{"\ud800":"\ud800","a":{"b":["\ud800","x"]}}"#, "x", ""),
        (
            br#"{"a":{"b":[1e4998,1e4999,1e-5001,1e-5002,1e99999999999]}}"#,
            "1e4998|1e4999|1e-5001|1e-5002|1e99999999999",
            "1e4998|1e-5001",
        ),
        (br#"{"a":[{"b":"x"}]}"#, "", ""),
        (br#"{"a.b":"x","A":{"b":"x"}}"#, "", ""),
        (br#"{"a":{"b":null}}"#, "", ""),
        (br#"[{"a":{"b":"x"}}]"#, "", ""),
        (b"7", "", ""),
        (b"", "broken", "broken"),
        (br#"{"a":{"b":"x"}"#, "broken", "broken"),
        (br#"{"a":{"b":"x"}} x"#, "broken", "broken"),
        (br#"{"a":{"b":01}}"#, "broken", "broken"),
        (b"{\"a\":{\"b\":\"x\"},\"c\":\"\xff\"}", "broken", "broken"),
        (b"\xef\xbb\xbf{\"a\":{\"b\":\"x\"}}", "x", ""),
    ];
    for (value, text, numbers) in fixtures {
        let show = |is_number| match Terms::of(&index("a.b", is_number), value) {
            Terms { is_broken: true, terms, .. } if terms.is_empty() => "broken".into(),
            Terms { terms, .. } => Vec::from_iter(terms.into_iter().map(|term| term.text)).join("|"),
        };
        assert_eq!([show(false), show(true)], [text, numbers], "{}", value.escape_ascii());
    }
}

#[test]
fn entries_have_the_bytes_of_level_8() {
    let key = Key::new("pk", "s").expect("valid");
    let bytes = |is_number, is_per_key, text: &str| {
        let index = Index { is_per_key, ..index("f", is_number) };
        entry(&index, &term(&index, text), &key)
    };
    assert_eq!(bytes(false, false, "a\0"), b"b\x01\0\0\x02pks");
    assert_eq!(bytes(false, true, "a"), b"\0\x02pkb\0s");
    assert_eq!(bytes(false, false, &"a".repeat(300)), [&[b'b'; 256][..], b"\0\0\x02pks"].concat());
    assert_eq!(bytes(true, false, "120.50"), b"261142316\0\0\x02pks");
    assert_eq!(bytes(true, false, "-0.012"), b".611198;\0\0\x02pks");
    assert_eq!(bytes(true, false, "-0.0"), b"1\0\0\x02pks");
}

#[test]
fn deep_values_and_long_arrays_are_taken() {
    let deep = "[".repeat(200_000) + &"]".repeat(200_000);
    let terms = Terms::of(&text_index(), format!(r#"{{"g":{deep},"f":[{deep},"x"]}}"#).as_bytes());
    assert_eq!(terms.terms, [term(&text_index(), "x")]);
    for (elements, is_cut) in [(256, false), (257, true), (10_000, true)] {
        let terms =
            Terms::of(&text_index(), format!("{{\"f\":{:?}}}", Vec::from_iter(0..elements)).as_bytes());
        assert_eq!((terms.terms.len(), &*terms.terms[255].text, terms.is_cut), (256, "255", is_cut));
    }
}

#[test]
fn numbers_are_ordered_by_their_exact_values() {
    let index = index("f", true);
    for (seed, mut random) in seeds(3_000) {
        // The number in thousandths, and one of its spellings.
        let mut number = || {
            let base =
                pick(&mut random, &[0, 1_000, -1_000, i128::from(u64::MAX) * 1_000, i128::from(i64::MIN)]);
            let value: i128 = base + random.random_range(-12..12) * pick(&mut random, &[1, 100]);
            let plain = format!(
                "{}{}.{:03}",
                if value < 0 { "-" } else { "" },
                value.abs() / 1_000,
                value.abs() % 1_000
            );
            (value, pick(&mut random, &[plain, format!("{value}e-3"), format!("{value}00.0E-5")]))
        };
        let [(a, a_text), (b, b_text)] = [number(), number()];
        assert_eq!(
            term(&index, &a_text).order().cmp(term(&index, &b_text).order()),
            a.cmp(&b),
            "seed {seed}"
        );
    }
    for text in ["", "-", "x", "1x", "1e", "--1", "NaN", "1.2.3", " 1", "é"] {
        assert_eq!(Term::new(&index, text.into()), None, "{text}");
    }
}

/// Short text, or text whose end lies around the cut.
fn text(random: &mut StdRng, front: usize) -> String {
    let end = (0..random.random_range(0..4)).map(|_| pick(random, &['\0', 'a', 'b', 'é', char::MAX]));
    "a".repeat(front) + &String::from_iter(end)
}

#[test]
fn the_range_of_a_query_has_the_entries_of_its_terms_and_only_of_its_key() {
    let _guard = crate::canaries::keep_out();
    for (seed, mut random) in seeds(10_000) {
        let index = Index { is_per_key: random.random_bool(0.5), ..text_index() };
        let front = pick(&mut random, &[0, 254, 255]);
        let mut maybe = || random.random_bool(0.35).then(|| text(&mut random, front));
        let filter = Filter { eq: maybe(), prefix: maybe(), start: maybe(), end: maybe() };
        let text = text(&mut random, front);
        let passes = filter.eq.iter().all(|eq| text == *eq)
            && filter.prefix.iter().all(|prefix| text.starts_with(prefix))
            && filter.start.iter().all(|start| text >= *start)
            && filter.end.iter().all(|end| text < *end);
        let bounds = Bounds::of(&index, &filter).expect("text");
        assert_eq!(bounds.contains(&term(&index, &text)), passes, "seed {seed}");

        let parts: [&[u8]; 4] = [b"k", b"k\0", b"\0", b"\xff"];
        let key = Key::new(pick(&mut random, &parts), pick(&mut random, &parts)).expect("valid");
        let entry = entry(&index, &term(&index, &text), &key);
        assert_eq!(key_of(&index, &entry).as_ref(), Some(&key), "seed {seed}");
        let is_read = bounds.entries(index.is_per_key.then_some(b"k")).contains(&entry);
        let is_other_key = index.is_per_key && key.partition_key() != "k";
        if is_other_key || passes || front == 0 {
            assert_eq!(is_read, passes && !is_other_key, "seed {seed}");
        }
    }
}
