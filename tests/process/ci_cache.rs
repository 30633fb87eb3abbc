//! `.ci/run` keeps the work of others between runs, and nothing of Quoral's own (`.ci/cache`). A script stands in for `./check`.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use crate::cluster::{copy_dir, said};

/// These files of the target folder may reach the next run. They are sorted.
const KEPT: [&str; 6] = [
    "ci/bin/ruff",
    "debug/.fingerprint/tokio-1/lib-tokio",
    "debug/build/ring-1/output",
    "debug/deps/libtokio-1.rlib",
    "lints/debug/deps/libtokio-1.rmeta",
    "old-releases/quoral-e7ad0a90",
];
const OWN: [&str; 10] = [
    "ci/venv/lib/python3/site-packages/quoral/client.py",
    "debug/.fingerprint/quoral-1/bin-quoral",
    "debug/.fingerprint/quoral-node-1/lib-quoral_node",
    "debug/deps/libquoral_node-1.rlib",
    "debug/deps/process-1",
    "debug/examples/adapter",
    "debug/quoral",
    "lints/debug/.fingerprint/quoral-node-1/lib-quoral_node",
    "old-releases/target/debug/quoral",
    "packages/quoral",
];

/// A clone whose `./check` is the shell, beside an empty cache.
struct Machine(tempfile::TempDir);

impl Machine {
    fn new() -> Machine {
        let folder = tempfile::tempdir().expect("a folder");
        copy_dir(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".ci"), &folder.path().join(".ci"));
        symlink("/bin/sh", folder.path().join("check")).expect("a link");
        Machine(folder)
    }

    /// Runs CI with this script in place of `./check`. Returns the exit code and the output.
    fn run(&self, script: &str) -> (Option<i32>, String) {
        let output = Command::new("bash")
            .current_dir(self.0.path())
            .args([".ci/run", "-ec", script])
            .env("XDG_CACHE_HOME", self.0.path().join("cache"))
            .env_remove("CARGO_TARGET_DIR")
            .output()
            .expect("bash runs");
        (output.status.code(), said(&output))
    }

    /// A run that makes all files, and ends with this exit code.
    fn build(&self, exit: i32) {
        let files = [KEPT.join(" "), OWN.join(" ")].join(" ");
        let make = format!("for file in {files}; do install -D /dev/null $file; done");
        let (code, text) = self.run(&format!("cd \"${{CARGO_TARGET_DIR:?}}\"; {make}; exit {exit}"));
        assert_eq!(code, Some(exit), "{text}");
    }

    /// The files that the next run finds in its target folder.
    fn inherited(&self) -> Vec<String> {
        let (code, text) = self.run(r#"find "$CARGO_TARGET_DIR" -type f -printf 'has %P\n' | LC_ALL=C sort"#);
        assert_eq!(code, Some(0), "{text}");
        text.lines().filter_map(|line| line.strip_prefix("has ")).map(String::from).collect()
    }
}

#[test]
fn a_run_inherits_dependencies_tools_and_releases_but_no_build_of_quoral() {
    let machine = Machine::new();
    machine.build(0);
    assert_eq!(machine.inherited(), KEPT);
}

#[test]
fn a_run_inherits_nothing_after_a_failure_or_a_change_of_the_tools() {
    let machine = Machine::new();
    machine.build(0);
    machine.build(3);
    assert_eq!(machine.inherited(), [""; 0]);

    machine.build(0);
    fs::write(machine.0.path().join(".ci/tools"), "other versions").expect("written");
    assert_eq!(machine.inherited(), [""; 0]);
}

#[test]
fn a_second_run_at_the_same_time_builds_in_its_clone_and_a_named_folder_wins() {
    let machine = Machine::new();
    let inner_run = r#"bash .ci/run -c 'echo "in ${CARGO_TARGET_DIR:-the clone}."; exit 3'"#;
    for (variable, folder) in [("-u CARGO_TARGET_DIR", "the clone"), ("CARGO_TARGET_DIR=named", "named")] {
        let (code, text) = machine.run(&format!("env {variable} {inner_run}"));
        assert!(code == Some(3) && text.contains(&format!("\nin {folder}.\n")), "{code:?}: {text}");
    }
}
