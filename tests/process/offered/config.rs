//! Observes the configuration keys with `config show`: their types, defaults, variables and choices.

use std::collections::BTreeMap;
use std::path::Path;

use quoral::node::config::Checked;
use serde_json::Value;

use super::json::{add_paths, answers};
use super::{Facts, assert_still_offered};

/// The defaults of these keys follow from the machine's memory and cores.
const BY_MACHINE: [&str; 4] =
    ["limits.request_ids", "runtime.threads", "storage.cache_bytes", "storage.stamp_cache_bytes"];

/// The least that a first node and a joining node need. If another key becomes required, these are refused.
const FILES: [&str; 2] = [
    r#"node = { id = "000000000000000a", name = "a", data_dir = "data" }
       bootstrap.nodes = [{ id = "000000000000000a", name = "a", address = "127.0.0.1:7401" }]"#,
    r#"node = { name = "b", data_dir = "data" }
       bootstrap.join = ["127.0.0.1:7411"]"#,
];

fn keys(shown: &Value) -> Vec<(String, &Value)> {
    let mut keys = Vec::new();
    for (section, of_section) in shown.as_object().expect("sections") {
        let of_section = of_section.as_object().unwrap_or_else(|| panic!("no section: {shown}"));
        keys.extend(of_section.iter().map(|(name, value)| (format!("{section}.{name}"), value)));
    }
    keys
}

fn as_variable(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(values) => values.iter().map(as_variable).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

/// Sets the key through its variable. If the key takes only some words, this tries each word of its explanation.
fn add_variable(facts: &mut Facts, file: &str, key: &str, value: &Value) {
    let variable = format!("QUORAL_{}", key.replace('.', "_").to_uppercase());
    let explanation = |value: &str| {
        let variables = BTreeMap::from([(variable.clone(), value.to_owned())]);
        let shown = Checked::parse(file, Path::new("quoral.toml"), &variables).ok()?.render();
        shown.lines().find(|line| line.contains(&variable)).map(str::to_owned)
    };
    let Some(text) = explanation(&as_variable(value)) else { return };
    facts.insert(format!(".{key}: variable {variable}"));
    if value.is_string() && explanation("nonsense").is_none() {
        let words = text.split(|c: char| !c.is_ascii_lowercase()).filter(|word| !word.is_empty());
        let taken = words.filter(|word| explanation(word).is_some());
        facts.extend(taken.map(|word| format!(".{key}: value {word}")));
    }
}

#[test]
fn configuration_keys_stay() {
    let mut facts = Facts::new();
    for (key, value) in keys(&answers(&["config", "show"])[0]) {
        if !BY_MACHINE.contains(&key.as_str()) {
            facts.insert(format!(".{key}: default {value}"));
        }
    }
    for text in FILES {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, text).expect("written");
        let shown = &answers(&["config", "show", file.path().to_str().expect("UTF-8")])[0];
        keys(shown).iter().for_each(|(key, value)| add_variable(&mut facts, text, key, value));
        add_paths(&mut facts, "", shown);
    }
    assert_still_offered("configuration", &facts);
}
