//! Limits the length of each page of the manual, and checks that whatever names a page or a section finds it.
//!
//! The manual as a whole has no limit, because such a limit is met by squeezing sentences. A page that grows
//! too long is split by subject.
//!
//! Words are counted as `wc -w` counts them, and anchors are made from headings as GitHub makes them.

use std::fs;

use super::{ROOT_DOCS, assert_tidy, files, root, spans, text_of};

const PAGE_WORDS_MAX: usize = 3_000;

/// The folders whose files may send a reader to the manual.
const FOLDERS: [&str; 5] = ["src", "client", "clients", "proto", "packaging"];
/// Parts of the paths of downloaded and built files.
const FOREIGN: [&str; 5] = ["/node_modules/", "/target/", "/build/", "/site-packages/", "/."];

/// Returns the text of a file of the repository, if it exists and is text.
type Reader = fn(&str) -> Option<String>;

fn read(file: &str) -> Option<String> {
    fs::read_to_string(root().join(file)).ok()
}

fn check_length(pages: &[(String, String)]) -> Vec<String> {
    let mut findings = Vec::new();
    for (file, text) in pages {
        let words = text.split_whitespace().count();
        if words > PAGE_WORDS_MAX {
            findings.push(format!("{file}: {words} words, over {PAGE_WORDS_MAX}"));
        }
    }
    findings
}

fn is_in_name(c: char) -> bool {
    c.is_alphanumeric() || c == '-' || c == '_'
}

fn has_anchor(page: &str, anchor: &str) -> bool {
    let outside_blocks = page.split("\n```").step_by(2).flat_map(str::lines);
    outside_blocks.filter(|line| line.starts_with('#')).any(|heading| {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|c| is_in_name(*c)).eq(anchor.chars())
    })
}

/// The links of a document whose anchors don't exist.
fn check_links(file: &str, text: &str, read: Reader) -> Vec<String> {
    let folder = file.trim_end_matches(|c| c != '/');
    let mut findings = Vec::new();
    for (line, link) in spans(text).1 {
        let Some((path, anchor)) = link.split_once('#').filter(|_| !link.contains("://")) else { continue };
        let page = if path.is_empty() { Some(text.to_owned()) } else { read(&format!("{folder}{path}")) };
        if !page.is_some_and(|page| has_anchor(&page, anchor)) {
            findings.push(format!("{file}:{line}: the link {link} leads to no heading"));
        }
    }
    findings
}

/// Each `docs/NAME.md` and `docs/NAME.md#anchor` in a file that does not exist.
fn check_mentions(file: &str, text: &str, read: Reader) -> Vec<String> {
    let mut findings = Vec::new();
    for rest in text.split("docs/").skip(1) {
        let named = rest.split_once(".md").filter(|(name, _)| name.chars().all(is_in_name));
        let Some((name, rest)) = named else { continue };
        let anchor =
            rest.strip_prefix('#').and_then(|rest| rest.split(|c| !is_in_name(c)).next()).unwrap_or("");
        match read(&format!("docs/{name}.md")) {
            None => findings.push(format!("{file}: docs/{name}.md does not exist")),
            Some(page) if anchor.is_empty() || has_anchor(&page, anchor) => {}
            Some(_) => findings.push(format!("{file}: docs/{name}.md has no heading for #{anchor}")),
        }
    }
    findings
}

#[test]
fn each_page_stays_short() {
    let pages: Vec<_> = files("docs", ".md").into_iter().map(|f| (f.clone(), text_of(&f))).collect();
    assert!(pages.len() > 10, "the pages were found");
    assert_tidy(check_length(&pages));
}

#[test]
fn links_lead_to_headings() {
    let mut docs = files("docs", ".md");
    docs.extend(ROOT_DOCS.map(str::to_owned));
    docs.extend(["bench", "fuzz", "jepsen", "proto", "tests"].map(|folder| format!("{folder}/README.md")));
    assert_tidy(docs.iter().flat_map(|f| check_links(f, &text_of(f), read)).collect());
}

#[test]
fn pages_and_sections_that_the_product_names_exist() {
    let mut all: Vec<_> = FOLDERS.iter().flat_map(|folder| files(folder, "")).collect();
    all.retain(|file| !FOREIGN.iter().any(|part| file.contains(part)));
    assert!(all.iter().any(|file| file.ends_with("alerts.yaml")), "the files were found");
    assert_tidy(all.iter().flat_map(|f| check_mentions(f, &read(f).unwrap_or_default(), read)).collect());
}

#[test]
fn the_checks_of_the_manual_refuse_bad_samples() {
    let long = |pages, words| check_length(&vec![(String::new(), "a ".repeat(words)); pages]).len();
    assert_eq!(long(1, PAGE_WORDS_MAX), 0);
    assert_eq!(long(1, PAGE_WORDS_MAX + 1), 1);
    assert_eq!(long(100, PAGE_WORDS_MAX), 0);

    let read: Reader =
        |file| (file == "docs/a.md").then(|| "# A\n```sh\n# code\n```\n## Can't `get`?".to_owned());
    let links = |text| check_links("docs/b.md", text, read).len();
    assert_eq!(links("# B\n[x](#b) [x](a.md#cant-get) [x](https://example.org/#gone)"), 0);
    assert_eq!(links("# B\n[x](#a) [x](a.md#code) [x](gone.md#a)"), 3);
    let mentions = |text| check_mentions("src/a.rs", text, read).len();
    assert_eq!(mentions("See docs/a.md, docs/$1.md and docs/a.md#cant-get."), 0);
    assert_eq!(mentions("See docs/gone.md and \"docs/a.md#cant\"."), 2);
}
