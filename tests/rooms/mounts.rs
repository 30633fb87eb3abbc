//! Runs a test in a mount namespace of its own, so that no mount outlives it. `tests/process` uses this file too.
//!
//! Where the machine does not allow the mounts, the test says `SKIPPED`. With `QUORAL_DISK_FAULTS=1` it fails instead.

use std::io::Write as _;
use std::process::Command;

/// This variable is set in the process that has its own mounts. Its value is the variant of the test.
const VARIANT: &str = "QUORAL_TEST_OWN_MOUNTS";

/// A command that succeeds where a test can make a small disk in memory, in the directory `$1`.
pub const CAN_FILL: &str = r#"mount -t tmpfs tmpfs "$1""#;

/// The variant of the test for which this process was started; `None` if it has no mounts of its own.
pub fn variant() -> Option<String> {
    std::env::var(VARIANT).ok()
}

/// Runs the calling test again in a mount namespace, once for each variant. Returns true only in there. `probe` has shell
/// commands that succeed where the test can make its kind of disk in the directory `$1`.
pub fn in_own_mounts_for_each(probe: &str, variants: &[&str]) -> bool {
    if variant().is_some() {
        return true;
    }
    let test = std::thread::current().name().expect("the harness names the thread").to_string();
    let unshare = || {
        let mut unshare = Command::new("unshare");
        // In a user namespace even root may not use loop devices.
        unshare.arg(if rustix::process::geteuid().is_root() { "-m" } else { "-rm" });
        unshare
    };
    let dir = tempfile::tempdir().expect("a directory");
    let probed = unshare().args(["sh", "-ec", probe, "sh"]).arg(dir.path()).output();
    if !probed.as_ref().is_ok_and(|output| output.status.success()) {
        assert!(std::env::var_os("QUORAL_DISK_FAULTS").is_none(), "required, but {probed:?}");
        // The test harness would hide what `eprintln!` writes.
        let _ = writeln!(std::io::stderr(), "SKIPPED: {test} may not mount its disk here");
        return false;
    }
    for variant in variants {
        let mut again = unshare();
        // A directory on which something is mounted can't be removed in there, so the temporary files go with `dir`.
        again
            .arg(std::env::current_exe().expect("this test"))
            .env(VARIANT, variant)
            .env("TMPDIR", dir.path());
        let output =
            again.args(["--exact", &test, "--include-ignored", "--nocapture"]).output().expect("run");
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success() && said.contains("1 passed"), "{variant}: {said}");
        print!("{said}");
    }
    false
}
