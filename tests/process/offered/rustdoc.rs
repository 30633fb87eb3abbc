//! Gets rustdoc's description of the Rust client as JSON, and writes its types as Rust does.
//!
//! Reading the source would not do, because macros generate some methods. rustdoc is called directly, with the libraries that
//! cargo has built for this test, so nothing is compiled. Its JSON is not a stable format: it needs `RUSTC_BOOTSTRAP`, and this
//! file may need a change when `rust-toolchain.toml` names another release. A shape that it does not know causes a panic.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use super::ROOT;
use crate::cluster::said;

fn stdout_of(command: &mut Command) -> String {
    let output = command.current_dir(ROOT).env("RUSTC_BOOTSTRAP", "1").output().expect("it starts");
    assert!(output.status.success(), "{command:?}: {}", said(&output));
    String::from_utf8(output.stdout).expect("UTF-8")
}

fn read_toml(file: &str) -> toml::Table {
    std::fs::read_to_string(Path::new(ROOT).join(file)).expect(file).parse().expect(file)
}

/// The `--extern` arguments for the client's dependencies. The folder can have several builds of each, so the compiler is asked
/// which of them the latest build of the client has used.
fn dependencies(folder: &Path) -> Vec<String> {
    let files = std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    let is_client = |file: &PathBuf| {
        let name = file.file_name().expect("a name").to_string_lossy();
        name.starts_with("libquoral_client-") && name.ends_with(".rlib")
    };
    let latest = files.filter(is_client).max_by_key(|file| file.metadata().and_then(|of| of.modified()).ok());
    let used = stdout_of(Command::new("rustc").arg("-Zls=root").arg(latest.expect("a build of the client")));
    let manifest = read_toml("client/Cargo.toml");
    let argument = |package: &String| {
        let name = package.replace('-', "_");
        // A dependency that no code uses is not named.
        let build = used.split_whitespace().find(|word| word.starts_with(&format!("{name}-")))?;
        Some(format!("--extern={name}={}/lib{build}.rlib", folder.display()))
    };
    manifest["dependencies"].as_table().expect("dependencies").keys().filter_map(argument).collect()
}

pub struct Crate(Value);

impl Crate {
    /// `None` with a toolchain other than the project's.
    pub fn client() -> Option<Crate> {
        let toolchain = read_toml("rust-toolchain.toml");
        let release = toolchain["toolchain"]["channel"].as_str().expect("a release");
        if !stdout_of(Command::new("rustdoc").arg("--version")).contains(release) {
            // The test harness would hide the output of `eprintln`.
            let _ = writeln!(std::io::stderr(), "SKIPPED: the Rust client's names: rustdoc is not {release}");
            return None;
        }
        let test = std::env::current_exe().expect("the path of this test");
        let folder = test.parent().expect("cargo's folder `deps`");
        let json = stdout_of(
            Command::new("rustdoc")
                .args(["client/src/lib.rs", "--crate-name=quoral_client", "--edition=2024"])
                .args(["-Zunstable-options", "--output-format=json", "--out-dir=-"])
                .arg(format!("-Ldependency={}", folder.display()))
                .args(dependencies(folder)),
        );
        Some(Crate(serde_json::from_str(&json).expect("JSON")))
    }

    pub fn root(&self) -> &Value {
        self.item(&self.0["root"])
    }

    /// Null for an item of another crate.
    pub fn item(&self, id: &Value) -> &Value {
        &self.0["index"][id.to_string()]
    }

    /// The crate and the name of a type or trait, with its arguments. Modules are left out, because private ones may change.
    pub fn path(&self, path: &Value) -> String {
        let parts = list(&self.0["paths"][path["id"].to_string()]["path"]);
        let name = match parts.iter().map(text).collect::<Vec<_>>()[..] {
            ["quoral_client" | "std" | "core" | "alloc", .., name] => name.to_owned(),
            [of_crate, .., name] => format!("{of_crate}::{name}"),
            _ => text(&path["path"]).to_owned(),
        };
        name + &self.arguments(&path["args"])
    }

    fn arguments(&self, arguments: &Value) -> String {
        if arguments.is_null() {
            return String::new();
        }
        match variant(arguments) {
            ("parenthesized", of) => format!("({}){}", self.types(&of["inputs"]), self.output(&of["output"])),
            ("angle_bracketed", of) => {
                let plain = list(&of["args"]).iter().map(|argument| match variant(argument) {
                    ("lifetime", lifetime) => text(lifetime).to_owned(),
                    (_, of) => self.type_of(of),
                });
                let bound = list(&of["constraints"]).iter().map(|constraint| {
                    let equal = self.type_of(&constraint["binding"]["equality"]["type"]);
                    format!("{} = {equal}", text(&constraint["name"]))
                });
                enclosed("<", plain.chain(bound), ">")
            }
            other => panic!("unknown arguments: {other:?}"),
        }
    }

    fn types(&self, types: &Value) -> String {
        join(list(types).iter().map(|of| self.type_of(of)), ", ")
    }

    pub fn output(&self, output: &Value) -> String {
        if output.is_null() { String::new() } else { format!(" -> {}", self.type_of(output)) }
    }

    pub fn type_of(&self, value: &Value) -> String {
        let lifetime = |of: &Value, after: &str| of["lifetime"].as_str().map(|name| format!("{name}{after}"));
        match variant(value) {
            ("generic" | "primitive", name) => text(name).to_owned(),
            ("resolved_path", path) => self.path(path),
            ("tuple", types) => format!("({})", self.types(types)),
            ("slice", of) => format!("[{}]", self.type_of(of)),
            ("array", of) => format!("[{}; {}]", self.type_of(&of["type"]), text(&of["len"])),
            ("impl_trait", bounds) => format!("impl {}", self.bounds(bounds)),
            ("qualified_path", of) => format!("{}::{}", self.type_of(&of["self_type"]), text(&of["name"])),
            ("borrowed_ref", of) => {
                let mutable = if of["is_mutable"] == true { "mut " } else { "" };
                format!("&{}{mutable}{}", lifetime(of, " ").unwrap_or_default(), self.type_of(&of["type"]))
            }
            ("dyn_trait", of) => {
                let traits = list(&of["traits"]).iter().map(|bound| self.path(&bound["trait"]));
                format!("dyn {}", join(traits.chain(lifetime(of, "")), " + "))
            }
            other => panic!("an unknown type: {other:?}"),
        }
    }

    fn bounds(&self, bounds: &Value) -> String {
        let bound = |bound| match variant(bound) {
            ("trait_bound", of) if of["modifier"] == "maybe" => format!("?{}", self.path(&of["trait"])),
            ("trait_bound", of) => self.path(&of["trait"]),
            ("outlives", lifetime) => text(lifetime).to_owned(),
            ("use", captured) => {
                format!("use<{}>", join(list(captured).iter().map(|of| text(variant(of).1).into()), ", "))
            }
            other => panic!("an unknown bound: {other:?}"),
        };
        join(list(bounds).iter().map(bound), " + ")
    }

    /// The generic parameters, and the `where` clause with all their bounds.
    pub fn generics(&self, generics: &Value) -> (String, String) {
        let mut parameters = list(&generics["params"]).to_vec();
        // An argument with the type `impl Trait` is among the parameters too.
        parameters.retain(|parameter| parameter["kind"]["type"]["is_synthetic"] != true);
        let name = |parameter: &Value| text(&parameter["name"]).to_owned();
        let inline = parameters.iter().map(|of| (name(of), self.bounds(&of["kind"]["type"]["bounds"])));
        let predicates = list(&generics["where_predicates"]).iter().map(|of| &of["bound_predicate"]);
        let predicates = predicates.map(|of| (self.type_of(&of["type"]), self.bounds(&of["bounds"])));
        let bounded = inline.chain(predicates).filter(|(_, bounds)| !bounds.is_empty());
        let clause = enclosed(" where ", bounded.map(|(of, bounds)| format!("{of}: {bounds}")), "");
        (enclosed("<", parameters.iter().map(name), ">"), clause)
    }
}

/// The name and the content of an enum's variant, as serde writes it.
pub fn variant(value: &Value) -> (&str, &Value) {
    match value {
        Value::Object(fields) => {
            fields.iter().next().map(|(name, of)| (name.as_str(), of)).expect("a variant")
        }
        name => (text(name), &Value::Null),
    }
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}"))
}

/// Empty for null.
pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub fn join(parts: impl Iterator<Item = String>, separator: &str) -> String {
    parts.collect::<Vec<_>>().join(separator)
}

/// Nothing if there are no parts.
fn enclosed(before: &str, parts: impl Iterator<Item = String>, after: &str) -> String {
    let inside = join(parts, ", ");
    if inside.is_empty() { inside } else { format!("{before}{inside}{after}") }
}
