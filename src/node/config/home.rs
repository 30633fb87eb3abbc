//! Expands `~` at the start of a path in the configuration. No shell does that for a file or for a variable of a service.
//!
//! Release 0.1.0 takes `~` for the name of a folder beside the configuration file. A node whose data lies there keeps using
//! it. Otherwise the node would start empty, as if it had lost its disk.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The data directory for the text `written`, and a warning for the operator. `literal` is the path without expansion.
pub(super) fn expand(
    written: &str,
    literal: PathBuf,
    home: Option<PathBuf>,
) -> Result<(PathBuf, Option<String>), String> {
    let Some(rest) = written.strip_prefix('~') else { return Ok((literal, None)) };
    let kept = |why: String| {
        let warning = format!("node.data_dir: {written:?} is taken as {literal:?}, because {why}");
        Ok((literal.clone(), Some(warning)))
    };
    if !rest.is_empty() && !rest.starts_with('/') {
        return kept("only ~ and ~/ mean a home directory. Write the whole path".to_owned());
    }
    let expanded = home.filter(|home| home.is_absolute()).map(|home| home.join(rest.trim_start_matches('/')));
    match (may_hold_data(&literal), expanded) {
        (true, Some(expanded)) => kept(format!(
            "data lies there. Stop the node and move the data to {expanded:?}, or write the whole path"
        )),
        (true, None) => kept("data lies there. Write the whole path".to_owned()),
        (false, Some(expanded)) => Ok((expanded, None)),
        (false, None) => {
            Err(format!("is {written:?}, but this user has no home directory; write the whole path"))
        }
    }
}

/// A folder that can't be listed counts as data, so that the start fails there instead of succeeding on an empty one.
fn may_hold_data(dir: &Path) -> bool {
    match dir.read_dir() {
        Ok(mut entries) => entries.next().is_some(),
        Err(error) => !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
    }
}

#[test]
fn a_tilde_is_the_home_directory_unless_data_lies_under_its_name() {
    let dir = tempfile::tempdir().expect("a directory");
    let at = |written: &str| dir.path().join(written);
    let expanded = |written: &str| expand(written, at(written), Some("/home/q".into())).expect("a home");
    assert_eq!(expanded("~"), ("/home/q".into(), None));
    assert_eq!(expanded("./~/data"), (at("~/data"), None));
    assert!(matches!(expanded("~q/data"), (path, Some(_)) if path == at("~q/data")));
    assert!(expand("~/data", at("~/data"), None).expect_err("no home").contains("no home directory"));
    std::fs::create_dir_all(at("~/data")).expect("made");
    assert_eq!(expanded("~//data"), ("/home/q/data".into(), None), "an empty folder is no data");
    std::fs::write(at("~/data/file"), "").expect("written");
    let (path, warning) = expanded("~/data");
    assert_eq!(path, at("~/data"));
    assert!(warning.is_some_and(|warning| warning.contains("/home/q/data")));
}
