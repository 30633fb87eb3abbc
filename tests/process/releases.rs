//! The last release, built from the history of this repository.
//!
//! If it can't be built, the tests that need it say `SKIPPED:`. With `QUORAL_REQUIRE_OLD_RELEASE=1` they fail instead.

use std::error::Error;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::cluster::{BINARY, said};

/// The release 0.5.0. Its dependencies are mostly those of today.
const LAST_RELEASE: &str = "d0d8d2f3ad09fb8b8fb2e1b193da5d6ddcbff413";

/// Runs a command, which must succeed. If it does not, returns the last lines of what it has said.
pub fn run(command: &mut Command) -> Result<(), String> {
    let output = command.stdin(Stdio::null()).output().map_err(|error| format!("{command:?}: {error}"))?;
    let said = said(&output);
    let lines: Vec<&str> = said.lines().collect();
    let last = lines[lines.len().saturating_sub(12)..].join("\n");
    if output.status.success() { Ok(()) } else { Err(format!("{command:?} has failed:\n{last}")) }
}

/// Copies the compiled dependencies of these tests to the target folder of another build.
fn copy_dependencies(target: &Path) -> Result<(), Box<dyn Error>> {
    let own = Path::new(BINARY).parent().ok_or("the program is in no folder")?;
    for (folder, prefix) in [(".fingerprint", ""), ("build", ""), ("deps", "lib")] {
        let mut copy = Command::new("cp");
        // Cargo compares the times of these files, so the copies keep them.
        copy.current_dir(own.join(folder)).arg("-pR");
        for entry in fs::read_dir(own.join(folder))? {
            let name = entry?.file_name();
            if name.to_str().is_some_and(|name| name.starts_with(prefix) && !name.contains("quoral")) {
                copy.arg(name);
            }
        }
        let to = target.join("debug").join(folder);
        fs::create_dir_all(&to)?;
        run(copy.arg(to))?;
    }
    Ok(())
}

fn build() -> Result<PathBuf, Box<dyn Error>> {
    let home = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("old-releases");
    fs::create_dir_all(&home)?;
    let turn = File::create(home.join("lock"))?;
    turn.lock()?;
    let binary = home.join(format!("quoral-{LAST_RELEASE}"));
    if binary.exists() {
        return Ok(binary);
    }
    let [archive, source, target] = ["source.tar", "source", "target"].map(|name| home.join(name));
    run(Command::new("git")
        .args(["-C", env!("CARGO_MANIFEST_DIR"), "archive", "-o"])
        .arg(&archive)
        .arg(LAST_RELEASE))?;
    let _ = fs::remove_dir_all(&source);
    fs::create_dir(&source)?;
    // With `-m` the files get the present time. Otherwise cargo would keep the crates of the release that it has built last.
    run(Command::new("tar").arg("-xmf").arg(&archive).arg("-C").arg(&source))?;
    copy_dependencies(&target)?;
    // The copies fit only with the release's own profiles, and with the features that tests add. So this builds
    // the smallest test program, for which cargo builds `quoral` too.
    run(Command::new(env!("CARGO"))
        .args(["test", "--locked", "--no-run", "--test", "tidy"])
        .current_dir(&source)
        .env("CARGO_TARGET_DIR", &target)
        .env("CARGO_INCREMENTAL", "0")
        // The source may lie below this repository, and cargo would join the flags of both.
        .env("RUSTFLAGS", "--cfg tokio_unstable"))?;
    // Later runs trust the binary, so a copy that was interrupted must not have its name.
    let unfinished = binary.with_extension("unfinished");
    run(Command::new("cp").arg(target.join("debug/quoral")).arg(&unfinished))?;
    fs::rename(unfinished, &binary)?;
    Ok(binary)
}

/// The program of the last release. `None` if it can't be built here.
pub fn last_release() -> Option<PathBuf> {
    match build() {
        Ok(binary) => Some(binary),
        Err(problem) => {
            let is_required = std::env::var_os("QUORAL_REQUIRE_OLD_RELEASE").is_some();
            assert!(!is_required, "the older release can't be built: {problem}");
            // The test harness would hide what `eprintln!` writes.
            let _ = writeln!(std::io::stderr(), "SKIPPED: the older release can't be built: {problem}");
            None
        }
    }
}

/// `./check` runs this beside other steps, so that the rolling upgrade finds the program.
#[test]
#[ignore = "long: ./check runs it"]
fn the_last_release_is_built() {
    let Some(binary) = last_release() else { return };
    let told = said(&Command::new(binary).arg("--version").output().expect("it starts"));
    let version = told.split_whitespace().nth(1).expect("a version");
    let mut git = Command::new("git");
    git.args(["-C", env!("CARGO_MANIFEST_DIR"), "show", &format!("{LAST_RELEASE}:Cargo.toml")]);
    let manifest = said(&git.output().expect("git starts"));
    assert!(manifest.contains(&format!("\nversion = \"{version}\"\n")), "it is another release: {told}");
}
