//! Older releases, built from the history of this repository.
//!
//! If one can't be built, the tests that need it say `SKIPPED:`. With `QUORAL_REQUIRE_OLD_RELEASE=1` they fail instead.

use std::error::Error;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::cluster::{BINARY, said};

/// The last commit whose release has level 1 (`src/ring/release.rs`).
pub const LEVEL_1: &str = "9e8b8580f3ed17f87df74f736979a50b5b18c7af";
/// The release 0.1.0, which has level 3.
pub const RELEASE_0_1: &str = "6ffc4d008ad192766f6cbd45cafba3020df93d2a";
/// The last commit before the release 0.2.0 got its number. It has level 7, and calls itself 0.1.0.
/// It counts as a release, so the promises of `docs/upgrading.md` hold for it too.
pub const LEVEL_7: &str = "27f012a52f0b8265bcef31653b30303d7a821b56";
/// The last commit with level 10, whose coordinators store a stamp before any other replica has seen it.
pub const LEVEL_10: &str = "68054dce153c399f0b7cadc89ab4e3c20d8df510";
/// The release 0.3.0, which has level 13.
pub const RELEASE_0_3: &str = "72f9c7f15a544062966f9ff66fb70461ec658c09";
/// The release 0.4.0, which has level 14.
pub const RELEASE_0_4: &str = "e7ad0a90b65cda528c8ac49aa38e5909824db766";
/// The release 0.5.0, which has level 15.
pub const RELEASE_0_5: &str = "d0d8d2f3ad09fb8b8fb2e1b193da5d6ddcbff413";
/// The release from which CI upgrades. Its dependencies are mostly those of today.
const LAST_RELEASE: &str = RELEASE_0_5;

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

/// Builds an older release, and returns its binary. The releases take turns in one folder, so that they share the builds of their
/// dependencies.
fn build(release: &str) -> Result<PathBuf, Box<dyn Error>> {
    let home = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("old-releases");
    fs::create_dir_all(&home)?;
    let turn = File::create(home.join("lock"))?;
    turn.lock()?;
    let binary = home.join(format!("quoral-{release}"));
    if binary.exists() {
        return Ok(binary);
    }
    let [archive, source, target] = ["source.tar", "source", "target"].map(|name| home.join(name));
    run(Command::new("git")
        .args(["-C", env!("CARGO_MANIFEST_DIR"), "archive", "-o"])
        .arg(&archive)
        .arg(release))?;
    let _ = fs::remove_dir_all(&source);
    fs::create_dir(&source)?;
    // With `-m` the files get the present time. Otherwise cargo would keep the crates of the release that it has built last.
    run(Command::new("tar").arg("-xmf").arg(&archive).arg("-C").arg(&source))?;
    let mut cargo = Command::new(env!("CARGO"));
    if release == LAST_RELEASE {
        copy_dependencies(&target)?;
        // The copies fit only with the release's own profiles, and with the features that tests add. So this builds the smallest test
        // program, for which cargo builds `quoral` too.
        cargo.args(["test", "--locked", "--no-run", "--test", "tidy"]);
    } else {
        // The other releases compile all their dependencies, which is quickest without optimization.
        let mut manifest: toml::Table = fs::read_to_string(source.join("Cargo.toml"))?.parse()?;
        manifest.remove("profile");
        fs::write(source.join("Cargo.toml"), manifest.to_string())?;
        cargo.args(["build", "--locked", "--package", "quoral", "--bin", "quoral"]);
        cargo.env("CARGO_PROFILE_DEV_DEBUG", "false");
    }
    run(cargo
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

/// `./check` runs this beside other steps, so that the rolling upgrade finds the program.
#[test]
#[ignore = "long: ./check runs it"]
fn the_last_release_is_built() {
    let Some(binary) = binary_of(LAST_RELEASE) else { return };
    let told = said(&Command::new(binary).arg("--version").output().expect("it starts"));
    let version = told.split_whitespace().nth(1).expect("a version");
    let mut git = Command::new("git");
    git.args(["-C", env!("CARGO_MANIFEST_DIR"), "show", &format!("{LAST_RELEASE}:Cargo.toml")]);
    let manifest = said(&git.output().expect("git starts"));
    assert!(manifest.contains(&format!("\nversion = \"{version}\"\n")), "it is another release: {told}");
}
