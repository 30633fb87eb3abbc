//! Older releases, built from the history of this repository.
//!
//! If one can't be built, the tests that need it say `SKIPPED:`. With `QUORAL_REQUIRE_OLD_RELEASE=1` they fail instead.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::cluster::{BINARY, said};

/// The last commit whose release has level 1 (`src/ring/release.rs`).
pub const LEVEL_1: &str = "9e8b8580f3ed17f87df74f736979a50b5b18c7af";
/// The release 0.1.0, which has level 3.
pub const RELEASE_0_1: &str = "6ffc4d008ad192766f6cbd45cafba3020df93d2a";

/// Runs a command, which must succeed. If it does not, returns the last lines of what it has said.
pub fn run(command: &mut Command) -> Result<(), String> {
    let output = command.stdin(Stdio::null()).output().map_err(|error| format!("{command:?}: {error}"))?;
    let said = said(&output);
    let lines: Vec<&str> = said.lines().collect();
    let last = lines[lines.len().saturating_sub(12)..].join("\n");
    if output.status.success() { Ok(()) } else { Err(format!("{command:?} has failed:\n{last}")) }
}

/// Links the files of a directory into another one, as far as `is_wanted` accepts the name. Links take no space.
fn link_dir(from: &Path, to: &Path, is_wanted: &dyn Fn(&str) -> bool) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if !entry.file_name().to_str().is_some_and(is_wanted) {
            continue;
        }
        if entry.file_type()?.is_dir() {
            link_dir(&entry.path(), &target, &|_| true)?;
        } else if !target.exists() {
            fs::hard_link(entry.path(), &target).or_else(|_| fs::copy(entry.path(), &target).map(drop))?;
        }
    }
    Ok(())
}

/// Builds an older release, and returns its binary.
///
/// It gets a target directory of its own, because otherwise its binary would take the place of the present one. The
/// dependencies are linked into it. It is built as a test and with today's profiles, so that cargo takes most of them as they
/// are.
fn build(release: &str) -> Result<PathBuf, String> {
    let repository = env!("CARGO_MANIFEST_DIR");
    let commit = format!("{release}^{{commit}}");
    run(Command::new("git").args(["-C", repository, "cat-file", "-e", &commit]))?;
    let built = Path::new(BINARY).parent().ok_or("the binary has no folder")?;
    let home = built.with_file_name(format!("old-release-{}", &release[..7]));
    let (source, target) = (home.join("source"), home.join("target"));
    let profile = target.join(built.file_name().ok_or("the folder has no name")?);
    let binary = profile.join("quoral");
    if binary.exists() {
        return Ok(binary);
    }
    let problem = |error: std::io::Error| error.to_string();
    fs::create_dir_all(&source).map_err(problem)?;
    let archive = home.join("source.tar");
    run(Command::new("git").args(["-C", repository, "archive", "-o"]).arg(&archive).arg(release))?;
    run(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(&source))?;
    let manifest = |dir: &Path| {
        let text = fs::read_to_string(dir.join("Cargo.toml")).map_err(problem)?;
        text.parse::<toml::Table>().map_err(|error| error.to_string())
    };
    let mut old = manifest(&source)?;
    old.insert("profile".into(), manifest(Path::new(repository))?["profile"].clone());
    fs::write(source.join("Cargo.toml"), old.to_string()).map_err(problem)?;
    // The older release has crates of the same names as this one, and Cargo could mistake one for the other. So the files
    // of these crates are not copied, nor any file that a build writes again.
    let is_library = |name: &str| name.starts_with("lib") && !name.starts_with("libquoral");
    let is_foreign = |name: &str| !name.starts_with("quoral");
    link_dir(&built.join("deps"), &profile.join("deps"), &is_library).map_err(problem)?;
    link_dir(&built.join("build"), &profile.join("build"), &is_foreign).map_err(problem)?;
    link_dir(&built.join(".fingerprint"), &profile.join(".fingerprint"), &is_foreign).map_err(problem)?;
    let mut build = Command::new(std::env::var("CARGO").unwrap_or_else(|_| "cargo".into()));
    build.current_dir(&source).args(["test", "--no-run", "--locked", "--test", "tidy"]);
    if built.ends_with("release") {
        build.arg("--release");
    }
    // The source lies below this repository, and cargo would join the flags of both.
    let flags = std::env::var("RUSTFLAGS").unwrap_or_else(|_| "--cfg tokio_unstable".into());
    run(build.env("CARGO_TARGET_DIR", &target).env("RUSTFLAGS", flags))?;
    if binary.exists() { Ok(binary) } else { Err(format!("there is no {}", binary.display())) }
}

/// The binary of an older release. `None` if it can't be built here.
pub fn binary_of(release: &str) -> Option<PathBuf> {
    match build(release) {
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
