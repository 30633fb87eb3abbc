//! Other users of the machine can't read the data in the files that Quoral writes.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::cluster::{BINARY, Cluster, Node, said};

/// The program, with a umask that would let everybody read and write its files.
fn careless() -> Command {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", r#"umask 0 && exec "$0" "$@""#, BINARY]);
    command
}

fn start(node: &mut Node) {
    node.start_as(careless(), Stdio::null());
    node.wait_ready();
}

/// A folder, and all that is in it.
fn tree(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten();
    let below = entries.flat_map(|entry| tree(&entry.expect("an entry").path()));
    below.chain([path.to_path_buf()]).collect()
}

fn assert_private(path: &Path) {
    for path in tree(path) {
        let found = path.metadata().expect("it exists");
        let expected = if found.is_dir() { 0o700 } else { 0o600 };
        assert_eq!(found.mode() & 0o777, expected, "{}", path.display());
    }
}

#[test]
fn the_data_directory_and_the_files_of_commands_are_private() {
    let mut cluster = Cluster::made(1);
    let bootstrap = format!("founding_wait_ms = 0\n{}", cluster.bootstrap());
    let node = &mut cluster.nodes[0];
    node.configure("[security]\naudit_file = \"audit\"", &bootstrap);
    start(node);
    // An interrupted dump has left this.
    fs::write(node.dir.join("rows.partial"), "").expect("written");
    fs::set_permissions(node.dir.join("rows.partial"), Permissions::from_mode(0o644)).expect("changed");
    for line in ["put session secret", "dump --file rows", "get session --file value"] {
        let mut command = careless();
        command.current_dir(&node.dir).env_clear().args(["--endpoints", &node.client.to_string()]);
        let output = command.args(line.split(' ')).output().expect("it runs");
        assert!(output.status.success(), "{line}: {}", said(&output));
    }
    node.kill();
    for name in ["data", "audit", "rows", "value"] {
        assert_private(&node.dir.join(name));
    }

    // A start corrects a directory that others can read.
    for path in tree(&node.data()) {
        let mode = if path.is_dir() { 0o755 } else { 0o644 };
        fs::set_permissions(path, Permissions::from_mode(mode)).expect("changed");
    }
    start(node);
    node.kill();
    assert_private(&node.data());
}
