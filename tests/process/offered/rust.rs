//! Observes the public names of the Rust client with their signatures, and the traits that its types implement.
//!
//! A program can build a struct whose fields are all public, and match an enum without a catch-all arm. Such a type is *closed*:
//! one more field or variant would break the program. So one fact names all its members.
//!
//! The module `proto` is listed only as a whole. Its generated types may grow, and follow from the protobuf files.

use serde_json::Value;

use super::rustdoc::{Crate, join, list, text, variant};
use super::{Facts, assert_still_offered};

/// Traits that the compiler implements by itself, and that programs can't name or hardly rely on.
const INCIDENTAL: [&str; 5] = ["Freeze", "RefUnwindSafe", "StructuralPartialEq", "UnsafeUnpin", "UnwindSafe"];

struct Observer<'a> {
    client: &'a Crate,
    facts: Facts,
}

impl Observer<'_> {
    fn note(&mut self, path: &str, fact: impl AsRef<str>) {
        self.facts.insert(format!("{path}: {}", fact.as_ref()));
    }

    fn add_below(&mut self, parent: &str, ids: &Value) {
        let client = self.client;
        // The id of a private field in a tuple is null.
        for item in list(ids).iter().filter(|id| !id.is_null()).map(|id| client.item(id)) {
            let Some(export) = item["inner"].get("use") else {
                self.add(&format!("{parent}::{}", text(&item["name"])), item);
                continue;
            };
            let name = if export["is_glob"] == true { "*" } else { text(&export["name"]) };
            match client.item(&export["id"]) {
                Value::Null => {
                    self.note(&format!("{parent}::{name}"), format!("use {}", client.path(&path_to(export))))
                }
                target => self.add(&format!("{parent}::{name}"), target),
            }
        }
    }

    fn add(&mut self, path: &str, item: &Value) {
        let client = self.client;
        let (kind, of) = variant(&item["inner"]);
        let (parameters, clause) = client.generics(&of["generics"]);
        match kind {
            "module" => {
                self.note(path, "mod");
                self.add_below(path, &of["items"]);
            }
            "struct" | "enum" | "variant" => {
                self.note(path, format!("{kind}{parameters}{clause}"));
                self.add_members(path, item);
                list(&of["impls"])
                    .iter()
                    .for_each(|id| self.add_impl(path, &client.item(id)["inner"]["impl"]));
            }
            "function" => {
                // Callers don't write the names of arguments.
                let inputs = list(&of["sig"]["inputs"]).iter().map(|input| match client.type_of(&input[1]) {
                    receiver if input[0] == "self" => receiver.replace("Self", "self"),
                    other => other,
                });
                let (inputs, output) = (join(inputs, ", "), client.output(&of["sig"]["output"]));
                let word = if of["header"]["is_async"] == true { "async fn" } else { "fn" };
                self.note(path, format!("{word}{parameters}({inputs}){output}{clause}"));
                if of["header"]["is_const"] == true {
                    self.note(path, "is const");
                }
            }
            "struct_field" => self.note(path, client.type_of(of)),
            "constant" | "assoc_const" => self.note(path, format!("const {}", client.type_of(&of["type"]))),
            "type_alias" => self.note(path, format!("type{parameters} = {}", client.type_of(&of["type"]))),
            _ => panic!("{path}: this test can't describe a {kind} yet"),
        }
    }

    /// Adds the fields of a struct or variant, or the variants of an enum.
    fn add_members(&mut self, path: &str, item: &Value) {
        let (ids, has_private) = match variant(&item["inner"]) {
            ("enum", of) => (&of["variants"], of["has_stripped_variants"] == true),
            (_, of) => match variant(&of["kind"]) {
                ("tuple", ids) => (ids, list(ids).contains(&Value::Null)),
                (_, named) => (&named["fields"], named["has_stripped_fields"] == true),
            },
        };
        self.add_below(path, ids);
        if !has_private && !list(&item["attrs"]).contains(&"non_exhaustive".into()) {
            let names = list(ids).iter().map(|id| text(&self.client.item(id)["name"]).to_owned());
            let mut names: Vec<String> = names.collect();
            // The order of variants decides how they compare. That of named fields does not matter.
            if item["inner"].get("enum").is_none() {
                names.sort();
            }
            self.note(path, format!("closed {{{}}}", names.join(", ")));
        }
    }

    fn add_impl(&mut self, path: &str, of: &Value) {
        let client = self.client;
        if !of["blanket_impl"].is_null() || of["is_negative"] == true {
            return;
        }
        let (parameters, clause) = client.generics(&of["generics"]);
        let implementor = client.type_of(&of["for"]);
        if of["trait"].is_null() {
            if !clause.is_empty() {
                self.note(path, format!("impl{parameters} {implementor}{clause}"));
            }
            return self.add_below(path, &of["items"]);
        }
        let name = client.path(&of["trait"]);
        if INCIDENTAL.contains(&name.as_str()) {
            return;
        }
        self.note(path, format!("impl{parameters} {name} for {implementor}{clause}"));
        for item in list(&of["items"]).iter().map(|id| client.item(id)) {
            if let Some(associated) = item["inner"].get("assoc_type") {
                self.note(
                    path,
                    format!("{name}::{} = {}", text(&item["name"]), client.type_of(&associated["type"])),
                );
            }
        }
    }
}

fn path_to(export: &Value) -> Value {
    serde_json::json!({ "id": export["id"], "path": export["source"] })
}

#[test]
fn names_of_the_rust_client_stay() {
    let Some(client) = Crate::client() else { return };
    let mut observer = Observer { client: &client, facts: Facts::new() };
    observer.add("quoral_client", client.root());
    assert_still_offered("rust-client", &observer.facts);
}
