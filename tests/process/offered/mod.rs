//! Tests the promise that programs keep working: what a release has offered is offered by every later one.
//!
//! Each file in `lists` has one fact on each line, in sorted order. Each test here observes the facts of the product as it is,
//! and fails if a line of its list is not among them. So a fact that vanishes or changes is noticed, and an addition passes.
//!
//! `QUORAL_ADD_OFFERED=1 cargo test --test process offered` adds the new facts to the lists. It never removes a line.
//!
//! Invariants:
//! 1. A fact is so small that a harmless addition leaves it as it is. Where an addition would break programs, one fact names
//!    the whole set: the variants of a closed enum, or the required arguments of a verb.
//! 2. No fact depends on the machine or on timing.
//!
//! The lists hold names, types and defaults. What these mean is left to the other tests.

mod config;
mod json;
mod mock;
mod node;
mod options;
mod ports;
mod protobuf;
mod python;
mod rust;
mod rustdoc;

use std::collections::BTreeSet;
use std::path::Path;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

type Facts = BTreeSet<String>;

/// The lines of the list that are not among today's facts. With `should_add`, the list gains the facts that it lacks.
fn vanished(list: &Path, today: &Facts, should_add: bool) -> Vec<String> {
    let text = std::fs::read_to_string(list).unwrap_or_else(|error| panic!("{}: {error}", list.display()));
    let listed: Facts = text.lines().map(str::to_owned).collect();
    if should_add {
        let lines: String = listed.union(today).map(|fact| format!("{fact}\n")).collect();
        std::fs::write(list, lines).expect("the list can be written");
    } else {
        assert!(!listed.is_empty(), "{} is empty, so it checks nothing", list.display());
    }
    listed.difference(today).cloned().collect()
}

#[track_caller]
fn assert_still_offered(name: &str, today: &Facts) {
    let list = format!("tests/process/offered/lists/{name}.txt");
    let should_add = std::env::var_os("QUORAL_ADD_OFFERED").is_some_and(|value| value == "1");
    let vanished = vanished(&Path::new(ROOT).join(&list), today, should_add);
    assert!(
        vanished.is_empty(),
        "These lines of {list} are not true any more. Programs rely on them, so keep them true, and add what is \
         new beside them:\n  {}",
        vanished.join("\n  ")
    );
}

#[test]
fn the_comparison_notices_what_vanishes_or_changes_and_only_adds() {
    let list = tempfile::NamedTempFile::new().expect("a file");
    let listed = "a: string\nc: integer\n";
    std::fs::write(&list, listed).expect("written");
    let compare = |today: &[&str], should_add| {
        vanished(list.path(), &today.iter().map(ToString::to_string).collect(), should_add)
    };
    let text = || std::fs::read_to_string(&list).expect("read");

    assert!(compare(&["a: string", "b: string", "c: integer"], false).is_empty());
    assert_eq!(compare(&["a: string"], false), ["c: integer"]);
    assert_eq!(compare(&["a: string", "c: string"], false), ["c: integer"]);
    assert_eq!(text(), listed);

    assert_eq!(compare(&["a: string", "b: string"], true), ["c: integer"]);
    assert_eq!(text(), "a: string\nb: string\nc: integer\n");
}
