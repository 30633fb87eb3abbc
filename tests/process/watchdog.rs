//! `./check` stops a test that hangs, and names it (`.ci/watch`). Shell commands stand in for the test programs.

use std::process::Command;

use crate::cluster::said;

/// Returns the exit code and the output of a script that may be silent for `patience` seconds. This returns only when no process
/// of the script is left, because each of them has the pipe of the output as its file 3.
fn watched(patience: u32, script: &str) -> (Option<i32>, String) {
    let copy = tempfile::NamedTempFile::new().expect("a file");
    let output = Command::new("bash")
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .args(["-euc", r#"source .ci/watch; watched "$1" "$2" bash -c "$3" 3>&1"#, "check"])
        .arg(patience.to_string())
        .arg(copy.path())
        .arg(script)
        .output()
        .expect("bash runs");
    (output.status.code(), said(&output))
}

#[test]
fn a_command_that_ends_keeps_its_status_and_its_output() {
    for status in [0, 3] {
        let (code, text) = watched(600, &format!("echo out; echo error >&2; exit {status}"));
        assert_eq!((code, text.trim()), (Some(status), "out\nerror"));
    }
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_silent_command_is_stopped_and_its_unfinished_test_is_named() {
    let side_by_side = "test a::slow has been running for over 60 seconds\n\
                        test a::hung has been running for over 60 seconds\ntest a::slow ... ok\n";
    for (printed, named) in [
        (side_by_side, "a::hung"),
        ("test a::first ... ok\ntest a::hung ... ", "a::hung"),
        ("test a::first ... ok\nanother program\n", "after the line: another program"),
    ] {
        let (code, text) = watched(2, &format!("printf '{printed}'; sleep 3600 & sleep 3600"));
        let verdict = format!("== HUNG, with no output for 2s: {named}");
        assert!(code == Some(124) && text.trim_end().ends_with(&verdict), "{code:?}: {text}");
    }
}
