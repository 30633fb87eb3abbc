//! Full disks. The nodes keep their data on a small file system, which the tests fill to the last byte or
//! inode.
//!
//! Only this test can see the file system. This needs `unshare -rm`. Where it is not allowed, the tests print
//! that they are skipped.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use quoral::effort::effort;

use crate::cluster::{Cluster, cli, eventually, http_get, in_one_line, said};
use crate::members::{commit, newcomer, wait_until_staged};
use crate::mounts::{CAN_FILL, in_own_mounts_for_each, variant};
use crate::repair::metric;
use crate::space::{load, random_rows};

const BOTH_ENGINES: &[&str] = &["lsm", "sled"];

/// Runs the calling test again for each engine, in a process with a small file system. In that process it returns the directory,
/// and in the first one `None`.
fn on_small_disk(options: &str, engines: &[&str]) -> Option<PathBuf> {
    in_own_mounts_for_each(CAN_FILL, engines).then(|| {
        let dir = tempfile::tempdir().expect("a directory").keep();
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", options, "tmpfs"]).arg(&dir).status();
        assert!(mounted.expect("run").success(), "the small disk can't be mounted");
        dir
    })
}

/// A cluster whose nodes have their data on the small file system, and their logs elsewhere.
fn cluster_on(disk: &Path) -> Cluster {
    let mut cluster = Cluster::made(3);
    let engine = variant().expect("it is set together with the disk");
    for node in &cluster.nodes {
        node.configure("", &format!("{}[storage]\nengine = \"{engine}\"\n", cluster.bootstrap()));
        let data = disk.join(&node.name);
        fs::create_dir(&data).expect("a directory");
        std::os::unix::fs::symlink(data, node.data()).expect("linked");
    }
    cluster.start_all();
    cluster
}

/// Runs a command with all three nodes as endpoints. Returns its output, or the error.
fn run(cluster: &Cluster, arguments: &[&str]) -> Result<String, String> {
    let (output, _) = cli(&cluster.all_clients(), arguments);
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
        false => Err(said(&output)),
    }
}

/// Checks that a cluster keeps working after another program has filled its disk, and also after restarts on
/// the full disk.
fn check_full_disk(disk: &Path, fill: impl Fn(&Path), empty: impl Fn(&Path)) {
    let mut cluster = cluster_on(disk);
    for n in 0..4 {
        run(&cluster, &["put", &format!("order {n}"), "paid"]).expect("put");
    }
    fill(disk);
    let refused = run(&cluster, &["put", "new", "x"]).expect_err("a put needs room");
    assert!(refused.contains("the disk of n") && refused.contains("nothing was applied"), "{refused}");
    for round in 0..3 {
        let key = |n: usize| format!("order {n}");
        run(&cluster, &["del", &key(round)]).expect("deletes work on a full disk");
        assert_eq!(run(&cluster, &["get", &key(3)]), Ok("paid".into()), "round {round}");
        run(&cluster, &["get", &key(round)]).expect_err("deleted");
        for node in &cluster.nodes {
            eventually(Duration::from_secs(10), || match http_get(node.http, "/readyz") {
                Ok((200, text)) if text.contains("its disk is full") => Ok(()),
                other => Err(format!("{other:?}")),
            });
            assert_eq!(metric(node, "quoral_disk_full"), Ok(1));
        }
        match round {
            0 => cluster.kill_all(),
            _ => {
                cluster.nodes.iter().for_each(|node| node.signal(rustix::process::Signal::TERM));
                for node in &mut cluster.nodes {
                    let status = node.ended(Duration::from_secs(20)).expect("it ends");
                    assert!(status.success(), "{}: {status}\n{}", node.name, node.log_tail(5));
                }
            }
        }
        // Space that became free when the nodes stopped is filled again at once.
        fill(disk);
        cluster.start_all();
    }
    let status = run(&cluster, &["status"]).expect_err("status fails while puts are refused");
    assert!(status.starts_with("Writes fail, reads fine."), "{status}");
    assert!(status.contains("the disk of n1 is full: it takes no puts"), "{status}");
    empty(disk);
    eventually(Duration::from_secs(10), || run(&cluster, &["put", "new", "x"]));
    for node in &cluster.nodes {
        eventually(Duration::from_secs(10), || match node.log_text() {
            text if text.contains("the disk has room again") => Ok(()),
            _ => Err("it does not say that there is room".into()),
        });
        // One line for each of its four starts.
        assert_eq!(node.log_text().matches("the disk is full: this node").count(), 4, "{}", node.log_text());
    }
    cluster.check();
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_node_starts_and_serves_without_a_free_byte() {
    let Some(disk) = on_small_disk("size=120m", effort(&["lsm"], BOTH_ENGINES)) else {
        return;
    };
    let fill = |disk: &Path| {
        let mut filler = File::options().append(true).create(true).open(disk.join("filler")).expect("a file");
        while filler.write_all(&[7; 4_096]).is_ok() {}
    };
    check_full_disk(&disk, fill, |disk| fs::remove_file(disk.join("filler")).expect("removed"));
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn an_index_waits_for_room_and_says_so() {
    let Some(disk) = on_small_disk("size=120m", effort(&["lsm"], BOTH_ENGINES)) else {
        return;
    };
    let mut cluster = cluster_on(&disk);
    let ask = |command: &str| run(&cluster, &Vec::from_iter(command.split(' ')));
    let until = |command: &str, part: &str| {
        eventually(Duration::from_secs(60), || {
            let text = in_one_line(&ask(command).unwrap_or_else(|error| error));
            if text.contains(part) { Ok(()) } else { Err(text) }
        });
    };
    eventually(Duration::from_secs(60), || ask("index create early --field f"));
    for key in ["kept", "deleted"] {
        ask(&format!(r#"put {key} {{"f":"a-long-term"}} --w 3"#)).expect("put");
    }
    until("index list", "3 of 3 nodes");
    let mut filler = File::create(disk.join("filler")).expect("a file");
    while filler.write_all(&[7; 4_096]).is_ok() {}
    ask("del deleted").expect("deletes work on a full disk");
    ask("index create late --field f").expect("declared");
    until("status", "index late of default is being built: n1 waits at 0% (");
    until("status -o json", r#""partitions_built":0,"problem":""#);
    until("query late", "is still building the index");
    assert_eq!(metric(&cluster.nodes[0], "quoral_index_unbuilt"), Ok(1));
    assert_eq!(ask("query early --count"), Ok("1".into()));

    filler.set_len(0).expect("emptied");
    until("index list", "late f text no 3 of 3 nodes");
    assert_eq!(ask("query late --count"), Ok("1".into()));
    until("status -o json", r#""unbuilt_indexes":[]"#);
    cluster.check();
}

#[test]
#[ignore = "long: ./check full runs it"]
fn a_node_starts_and_serves_without_a_free_inode() {
    let Some(disk) = on_small_disk("size=1g,nr_inodes=120", BOTH_ENGINES) else {
        return;
    };
    let fillers = |disk: &Path| (0..1_000).map(|n| disk.join(format!("filler{n}"))).collect::<Vec<_>>();
    let fill = |disk: &Path| {
        let _all_that_fit = fillers(disk).iter().try_for_each(|path| File::create(path).map(drop));
    };
    check_full_disk(&disk, fill, |disk| fillers(disk).iter().for_each(|path| drop(fs::remove_file(path))));
}

/// The data of the nodes fills the disk. After a keyspace is dropped there is room again, also for large
/// values.
#[test]
#[ignore = "long: ./check full runs it"]
fn a_dropped_keyspace_makes_room_on_a_full_disk() {
    let Some(disk) = on_small_disk("size=120m", BOTH_ENGINES) else {
        return;
    };
    fill_and_drop(&disk, 4_000, 15_000);
}

/// So many large values are on their way at once that they would use up the reserve.
#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_burst_of_large_values_leaves_room_to_drop_them() {
    let Some(disk) = on_small_disk("size=120m", &["lsm"]) else {
        return;
    };
    fill_and_drop(&disk, 60, 1_000_000);
}

/// The value of a deleted key stays in its outbox, and the engine writes it again.
#[test]
#[ignore = "CI runs it: ./check tests"]
fn deletes_beside_a_history_leave_the_reserve_and_a_discard_makes_room() {
    let Some(disk) = on_small_disk("size=240m", &["lsm"]) else {
        return;
    };
    let mut cluster = cluster_on(&disk);
    run(&cluster, &["keyspace", "create", "photos", "--conflicts", "cas", "--history"]).expect("created");
    let file = cluster.dir.path().join("photo");
    let path = file.to_str().expect("a name");
    let keys = Vec::from_iter((0..30).map(|number| format!("photo {number}")));
    let mut photo = vec![0; 400_000];
    for key in &keys {
        blake3::Hasher::new().update(key.as_bytes()).finalize_xof().fill(&mut photo);
        fs::write(&file, &photo).expect("written");
        run(&cluster, &["put", "--keyspace", "photos", key, "--file", path]).expect("put");
    }
    run(&cluster, &["history", "show", "photos", "no such key"]).expect("all changes are filed");
    for node in &cluster.nodes {
        eventually(Duration::from_secs(30), || {
            leave_free(&disk, 13 << 20);
            metric(node, "quoral_disk_full")
                .and_then(|full| (full == 1).then_some(()).ok_or("it has room".into()))
        });
    }

    let delete = |key: &String| run(&cluster, &["del", "--keyspace", "photos", key]);
    let (refused, error) = keys.iter().find_map(|key| Some((key, delete(key).err()?))).expect("a refusal");
    assert!(error.contains("quoral history discard") && error.contains("nothing was applied"), "{error}");
    assert_ne!(refused, &keys[0], "the first deletes may use the reserve");
    run(&cluster, &["get", "--keyspace", "photos", refused, "--file", path]).expect("it is still there");

    run(&cluster, &["history", "discard", "photos", "--yes"]).expect("discarded");
    eventually(Duration::from_secs(30), || delete(refused));
    eventually(Duration::from_secs(60), || run(&cluster, &["put", "large", "--file", path]));
    cluster.check();
}

/// Loads more than the disk holds into a keyspace, drops that keyspace, and waits until there is room again.
fn fill_and_drop(disk: &Path, keys: usize, value_bytes: usize) {
    let mut cluster = cluster_on(disk);
    run(&cluster, &["keyspace", "create", "old"]).expect("created");
    let rows = cluster.dir.path().join("rows");
    fs::write(&rows, random_rows(keys, value_bytes)).expect("written");
    let rows = rows.to_str().expect("a name");
    let nodes = cluster.all_clients().iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let load = || {
        let load = ["--endpoints", &nodes, "--keyspace", "old", "load", rows, "--row-timeout", "5s"];
        // Beside other tests, filling the disk takes longer than `cli` waits.
        let (output, _) = crate::cluster::run(&load, Duration::from_secs(120));
        assert!(!output.status.success(), "the disk is not full");
        said(&output)
    };
    // On a busy machine a row may time out before any node has refused it.
    let is_timeout = |error: &str| error.contains("in time") || error.contains("before the deadline");
    let refused = eventually(Duration::from_secs(120), || match load() {
        error if is_timeout(&error) && !error.contains("the disk of n") => Err(error),
        error => Ok(error),
    });
    assert!(refused.contains("the disk of n"), "{refused}");
    run(&cluster, &["keyspace", "drop", "old", "--yes"]).expect("dropped");
    let large = cluster.dir.path().join("large");
    fs::write(&large, vec![b'l'; 100_000]).expect("written");
    let large = large.to_str().expect("a name");
    eventually(Duration::from_secs(60), || run(&cluster, &["put", "large", "--file", large]));
    cluster.check();
}

/// Fills the small file system until at most `left` bytes are free.
fn leave_free(disk: &Path, left: u64) {
    let filler = File::options().append(true).create(true).open(disk.join("filler"));
    let mut filler = filler.expect("a file");
    loop {
        let stat = rustix::fs::statvfs(disk).expect("a disk");
        if stat.f_bavail * stat.f_frsize <= left {
            return;
        }
        filler.write_all(&[7; 1 << 16]).expect("there is room");
    }
}

/// A node can't join while its disk is too small. Then it joins, and other files fill its disk meanwhile. It stops
/// copying, says why, and goes on when there is room.
#[test]
#[ignore = "long: ./check full runs it"]
fn a_node_copies_partitions_only_while_its_disk_has_room() {
    let Some(disk) = on_small_disk("size=120m", &["lsm"]) else {
        return;
    };
    let mut cluster = Cluster::start(3);
    load(&cluster, "default", 2_000, 15_000);

    let fourth = newcomer(&cluster, "n4", "00000000000000a4");
    // So the copying takes longer than it takes to fill the disk.
    fourth.configure(
        &format!("[repair]\nrate_bytes = {}\n", 2 << 20),
        &format!("join = [\"{}\"]\n", cluster.nodes[0].peer),
    );
    let data = disk.join("n4");
    fs::create_dir(&data).expect("a directory");
    std::os::unix::fs::symlink(data, fourth.data()).expect("linked");
    cluster.nodes.push(fourth);
    leave_free(&disk, 20 << 20);
    cluster.nodes[3].start();
    let members = cluster.clients(&[0, 1, 2]);
    wait_until_staged(&members, "n4");
    let plan = || said(&cli(&members, &["cluster", "plan"]).0);
    let refused = plan();
    assert!(refused.contains("This can't be committed now: the disk of n4 would be "), "{refused}");
    let (output, _) = cli(&members, &["cluster", "commit", "--version", "3"]);
    assert!(!output.status.success() && said(&output).contains("the disk of n4 would"), "{}", said(&output));
    fs::remove_file(disk.join("filler")).expect("removed");
    // The node repeats its request, and tells that there is room.
    eventually(Duration::from_secs(30), || match plan() {
        text if text.contains("Copying takes less than a minute at 2") => Ok(()),
        text => Err(text),
    });
    std::thread::scope(|scope| {
        let committing = scope.spawn(|| commit(&members));
        eventually(Duration::from_secs(30), || cluster.nodes[3].ready());
        leave_free(&disk, 9 << 20);
        let full = "Waits: the disk of n4 is 9";
        eventually(Duration::from_secs(60), || {
            let (output, _) = cli(&members, &["transfers"]);
            if said(&output).contains(full) { Ok(()) } else { Err(said(&output)) }
        });
        let (output, _) = cli(&members, &["status"]);
        assert!(in_one_line(&said(&output)).contains("(waits: the disk of n4 is 9"), "{}", said(&output));
        fs::remove_file(disk.join("filler")).expect("removed");
        committing.join().expect("the change is complete");
    });
    cluster.check();
}
