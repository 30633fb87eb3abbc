//! Finds files of a crate that import each other in a circle, and imports between the folders of `src/node` that lead
//! upwards.
//!
//! Why: files in a circle can only be understood, tested and changed together.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::reader::paths;

/// The folders of `src/node` and their levels. A folder may import itself and folders of a lower level.
const FOLDERS: [(&str, u8); 15] = [
    ("host", 1),
    ("config", 1),
    ("admission", 2),
    ("store", 2),
    ("peers", 3),
    ("cluster", 4),
    ("hinted", 4),
    ("consensus", 5),
    ("antientropy", 6),
    ("maintenance", 6),
    ("rebalance", 7),
    ("requests", 7),
    ("history", 8),
    ("service", 9),
    ("lifecycle", 10),
];

/// The module that a file is, as a path from the root of its crate: `src/ring/mod.rs` is `["ring"]`.
fn module_of(file: &str, root: &str) -> Vec<String> {
    let inner = file.strip_prefix(root).unwrap_or(file).trim_start_matches('/').trim_end_matches(".rs");
    let mut parts: Vec<String> = inner.split('/').map(String::from).collect();
    if parts.last().is_some_and(|last| ["mod", "lib", "main"].contains(&last.as_str())) {
        parts.pop();
    }
    parts
}

/// The text without the test module at its end, whose `super` means another module.
fn without_tests(text: &str) -> &str {
    let start = text.match_indices("#[cfg(test)]\nmod ").find(|(at, _)| {
        let line = text[at + "#[cfg(test)]\n".len()..].lines().next().unwrap_or("");
        line.ends_with('{')
    });
    start.map_or(text, |(at, _)| &text[..at])
}

/// The modules that a file names, from the root of the crate; the last parts may be items in them.
fn named_modules(module: &[String], children: &BTreeSet<String>, text: &str) -> Vec<(usize, Vec<String>)> {
    let mut named = Vec::new();
    for (line, path) in paths(without_tests(text)) {
        let mut parts = path.split("::").map(String::from).collect::<VecDeque<_>>();
        let mut from = match parts.front().map(String::as_str) {
            Some("crate") => {
                parts.pop_front();
                Vec::new()
            }
            Some("self") => {
                parts.pop_front();
                module.to_vec()
            }
            Some("super") => module.to_vec(),
            Some(first) if children.contains(first) => module.to_vec(),
            _ => continue,
        };
        while parts.front().is_some_and(|part| part == "super") {
            parts.pop_front();
            from.pop();
        }
        from.extend(parts);
        named.push((line, from));
    }
    named
}

/// For each file, by its index, the files that it imports.
fn imports(files: &[(String, String)], root: &str) -> Vec<BTreeSet<usize>> {
    let modules: Vec<Vec<String>> = files.iter().map(|(file, _)| module_of(file, root)).collect();
    let by_module: BTreeMap<&[String], usize> =
        modules.iter().enumerate().map(|(index, module)| (&module[..], index)).collect();
    let imports_of = |(index, (_, text)): (usize, &(String, String))| {
        let module = &modules[index];
        let is_child = |other: &&Vec<String>| other.len() == module.len() + 1 && other.starts_with(module);
        let children = modules.iter().filter(is_child).filter_map(|child| child.last().cloned()).collect();
        let mut imported = BTreeSet::new();
        for (_, path) in named_modules(module, &children, text) {
            // The longest part of the path that is a file is the module; what follows is an item in it.
            let target = (0..=path.len()).rev().find_map(|length| by_module.get(&path[..length]));
            imported.extend(target.copied().filter(|target| *target != index));
        }
        imported
    };
    files.iter().enumerate().map(imports_of).collect()
}

/// The shortest way along imports from a file back to itself, if there is one.
fn circle_through(start: usize, imports: &[BTreeSet<usize>]) -> Option<Vec<usize>> {
    let mut came_from = BTreeMap::new();
    let mut queue = VecDeque::from([start]);
    while let Some(file) = queue.pop_front() {
        for next in &imports[file] {
            if *next == start {
                let mut way = vec![start];
                let mut at = file;
                while at != start {
                    way.insert(1, at);
                    at = came_from[&at];
                }
                return Some(way);
            }
            if let std::collections::btree_map::Entry::Vacant(entry) = came_from.entry(*next) {
                entry.insert(file);
                queue.push_back(*next);
            }
        }
    }
    None
}

/// One finding for each circle of imports between the files of a crate whose sources are below `root`.
pub fn check_circles(files: &[(String, String)], root: &str) -> Vec<String> {
    let imports = imports(files, root);
    let mut findings = Vec::new();
    let mut told = BTreeSet::new();
    for start in 0..files.len() {
        if told.contains(&start) {
            continue;
        }
        if let Some(way) = circle_through(start, &imports) {
            let names: Vec<&str> = way.iter().chain([&start]).map(|file| &files[*file].0[..]).collect();
            findings.push(format!("a circle of imports: {}", names.join(" -> ")));
            told.extend(way);
        }
    }
    findings
}

/// What a file of `src/node` imports from a folder that is not below its own.
pub fn check_folders(file: &str, text: &str) -> Vec<String> {
    let level = |name: &str| FOLDERS.iter().find(|(folder, _)| *folder == name).map(|(_, level)| *level);
    let module = module_of(file, "src");
    let [node, own, ..] = &module[..] else { return Vec::new() };
    if node != "node" {
        return Vec::new();
    }
    let Some(own_level) = level(own) else { return vec![format!("{file}: the folder {own} has no level")] };
    let mut findings = Vec::new();
    for (line, path) in named_modules(&module, &BTreeSet::new(), text) {
        let [node, other, ..] = &path[..] else { continue };
        if node != "node" || other == own {
            continue;
        }
        match level(other) {
            Some(other_level) if other_level < own_level => {}
            Some(other_level) => findings.push(format!(
                "{file}:{line}: {own} (level {own_level}) imports {other} (level {other_level})"
            )),
            None => findings.push(format!("{file}:{line}: the folder {other} has no level")),
        }
    }
    findings
}

#[test]
fn the_circle_check_refuses_circles() {
    let crate_of = |files: &[(&str, &str)]| -> Vec<(String, String)> {
        files.iter().map(|(file, text)| (format!("src/{file}"), (*text).to_string())).collect()
    };
    let circles = |files: &[(&str, &str)]| check_circles(&crate_of(files), "src");
    let found = circles(&[("a.rs", "use crate::b::X;"), ("b.rs", "fn f() { super::a::g(); }")]);
    assert_eq!(found, ["a circle of imports: src/a.rs -> src/b.rs -> src/a.rs"]);
    let through_three =
        [("a.rs", "use crate::b;"), ("b.rs", "use crate::{c::X};"), ("c.rs", "use crate::a::Y;")];
    assert_eq!(circles(&through_three).len(), 1);
    let parent_and_child = [("a/mod.rs", "mod b;\nuse b::X;"), ("a/b.rs", "use super::Y;")];
    assert_eq!(circles(&parent_and_child).len(), 1);
    let by_the_root = [("lib.rs", "pub mod a;\npub use a::X;"), ("a.rs", "use crate::X;")];
    assert_eq!(circles(&by_the_root).len(), 1);

    let declared_only = [("a/mod.rs", "pub mod b;\npub struct Y;"), ("a/b.rs", "use super::Y;")];
    assert_eq!(circles(&declared_only), [""; 0]);
    let in_tests = [("a.rs", "use crate::b;\n#[cfg(test)]\nmod tests {\n use super::*;\n}"), ("b.rs", "")];
    assert_eq!(circles(&in_tests), [""; 0]);
}

#[test]
fn the_folder_check_refuses_imports_that_lead_upwards() {
    let bad = |file: &str, text: &str| check_folders(file, text).len();
    assert_eq!(bad("src/node/store/a.rs", "use crate::node::peers::Links;"), 1, "upwards");
    assert_eq!(bad("src/node/store/a.rs", "use super::super::requests::Coordinator;"), 1, "by super");
    assert_eq!(bad("src/node/rebalance/a.rs", "use crate::node::requests::Coordinator;"), 1, "same level");
    assert_eq!(bad("src/node/attic/a.rs", ""), 1, "a folder without a level");
    assert_eq!(bad("src/node/peers/a.rs", "use crate::node::{store::Committer, host::env, peers::b};"), 0);
    assert_eq!(bad("src/quorum/a.rs", "use crate::ring::layout;"), 0);
}
