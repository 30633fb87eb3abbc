//! Backups and restores go on where they were stopped. Most tests make the states that a kill leaves, so they don't depend on timing.

use quoral_client::{Client, Credentials, Op, proto};

use super::place::Place;
use super::{WITHIN, assert_same, content, load, start};
use crate::cluster::{Cluster, eventually};

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_backup_goes_on_behind_its_last_file() {
    let mut place = Place::folder();
    let mut cluster = start(&mut place, 1);
    place.exits(0, "keyspace create large");
    load(&place, "large", 60, &"v".repeat(100_000));
    for copy in ["without-feed", "with-feed"] {
        place.exits(0, "backup create PLACE --keyspace large");
        let files = place.files("");
        assert!(files.len() >= 3, "{files:?}");
        files[1..].iter().for_each(|file| std::fs::remove_file(file).expect("removed"));
        place.exits(3, "backup restore PLACE");
        place.says(0, "backup create PLACE --keyspace large", "resumes after record");
        assert_eq!(
            place.json("backup verify PLACE")["files"],
            place.files("").len(),
            "the first file is used"
        );
        assert_eq!(place.json(&format!("backup restore PLACE --as {copy}"))["keyspaces"][0]["keys"], 60);
        std::fs::remove_dir_all(place.root()).expect("removed");
        place.exits(0, "keyspace update large --feed");
    }
    assert_progress_is_shown(&place);

    // Without a feed nothing shows whether the disk was set back in the pause.
    place.all(&["keyspace update large --no-feed", "backup create PLACE --keyspace large"]);
    place.files("")[1..].iter().for_each(|file| std::fs::remove_file(file).expect("removed"));
    cluster.kill_all();
    cluster.start_all();
    place.says(0, "backup create PLACE --keyspace large --keep 1h", "all nodes were restarted");
    assert_eq!(
        place.json("backup verify PLACE")["files"],
        place.files("").len(),
        "the stopped chain is deleted"
    );
    assert_a_running_scan_begins_anew(&place, &mut cluster);
}

/// It tries again if the scan was over before the restart.
fn assert_a_running_scan_begins_anew(place: &Place, cluster: &mut Cluster) {
    load(place, "large", 200, &"v".repeat(100_000));
    eventually(WITHIN, || {
        std::fs::remove_dir_all(place.root()).expect("removed");
        let ended = std::thread::scope(|scope| {
            let backup = scope.spawn(|| place.run("backup create PLACE --keyspace large"));
            // The first file is the hold.
            let has_begun = || place.files("chains").len() > 1 || backup.is_finished();
            eventually(WITHIN, || has_begun().then_some(()).ok_or("no file".into()));
            cluster.kill_all();
            cluster.start_all();
            backup.join().expect("the command")
        });
        let is_anew = ended.said.contains("scanned anew: all nodes were restarted");
        assert!(!is_anew || ended.code == Some(0), "{}", ended.said);
        is_anew.then_some(()).ok_or(ended.said)
    });
    assert_eq!(place.json("backup list PLACE")["keyspaces"][0]["records"], 200);
}

/// Reads as a backup does. The page shows the jobs that `workers` lists.
#[tokio::main(flavor = "current_thread")]
async fn assert_progress_is_shown(place: &Place) {
    let request = proto::WatchRequest {
        keyspace: "large".into(),
        begin: proto::WatchFrom::Start.into(),
        whole: true,
        ..Default::default()
    };
    let mut stream = connect(place).await.watch_raw(request);
    stream.next().await.expect("a message");
    let jobs = place.json("workers")["nodes"][0]["workers"].as_array().expect("a list").clone();
    let job = jobs.iter().find(|job| job["work"] == "backup").expect("a job");
    assert!(job["state"] == "running" && job["reason"] == "keyspace large", "{job}");
}

pub async fn connect(place: &Place) -> Client {
    let builder = Client::builder().endpoints(place.variables["QUORAL_ENDPOINTS"].split(','));
    let credentials = place.variables.get("QUORAL_KEY_FILE").map(|key| Credentials::new().key_file(key));
    builder
        .credentials(credentials.unwrap_or_default())
        .timeout(WITHIN / 4)
        .connect()
        .await
        .expect("a client")
}

/// Closes a keyspace as a restore of all keyspaces of this manifest does. `step` follows the name of the restore.
#[tokio::main(flavor = "current_thread")]
pub async fn close(place: &Place, keyspace: &str, manifest: &str, step: &str) {
    let hash = manifest.trim_end_matches(".json").rsplit('-').next().expect("a hash");
    let restoring = Some(format!("{hash}-{:08x}{step}", crc32fast::hash(b"/")));
    let request = &proto::UpdateKeyspaceRequest { name: keyspace.into(), restoring, ..Default::default() };
    let client = connect(place).await;
    let closed = client.call(Op::Write, |attempt| async move {
        attempt.cluster().update_keyspace(attempt.request(request.clone())).await
    });
    closed.await.expect("closed");
}

#[test]
fn a_default_that_may_be_emptied_stays_closed_until_its_own_backup_is_in_it() {
    let mut place = Place::folder();
    let _cluster = start(&mut place, 1);
    place.exits(0, "put a good");
    let good = place.json("backup create PLACE");
    place.all(&["put a rubbish", "put b rubbish", "backup create PLACE"]);
    close(&place, "default", good["manifest"].as_str().expect("a name"), "-emptying");
    place.says(1, "backup create PLACE", "no open keyspace");
    let mut job = place.spawn_job("backup create later --every 100ms");
    job.await_note("no open keyspace");
    place.says(4, "backup restore PLACE", "--replace-default");
    place.says(2, "get a", "closed");
    place.says(0, "status", "A restore has closed default. Elsewhere: writes fine");
    place.says(0, "backup restore PLACE --replace-default", "going on with");
    place.says(0, "get a", "good");
    place.exits(3, "get b");
    job.await_backup(&place, "later", 0);
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_restore_goes_on_with_its_own_backup_and_opens_only_what_is_equal() {
    let mut place = Place::folder();
    let _cluster = start(&mut place, 1);
    place.all(&["keyspace create shop", "put a 1"]);
    load(&place, "shop", 4_200, "v");
    let before = content(&place, "shop");
    let backup = place.json("backup create PLACE");
    let manifest = backup["manifest"].as_str().expect("a name");
    close(&place, "shop", manifest, "");
    place.says(2, "get k1 --keyspace shop", "closed");
    place.exits(0, "put a newer");
    place.says(0, "backup create PLACE", "shop is left out");
    place.says(0, "backup create PLACE --keep 1ms", "stays for a restore");
    place.says(4, "backup restore PLACE --keyspace shop", "another restore");
    place.says(0, "backup restore PLACE", "shop resumes after key 200");
    assert_same(&content(&place, "shop"), &before);
    place.says(0, "get a", "newer");

    place.exits(0, "put k1 other --keyspace shop");
    close(&place, "shop", manifest, "");
    place.says(1, "backup restore PLACE", "are not the 4200 of the backup");
    place.says(2, "get k1 --keyspace shop", "closed");

    assert_an_overtaken_restore_says_so(&place);

    // These commands ask no cluster, and know of the restore by its hold.
    let delete = format!("backup delete PLACE {manifest} --newest");
    place.says(4, &delete, "a restore is running or was stopped");
    place.all(&["backup prune PLACE --keep 1d --stopped", &delete]);
}

/// It tries again if the restore was too quick.
fn assert_an_overtaken_restore_says_so(place: &Place) {
    eventually(WITHIN, || {
        let ended = std::thread::scope(|scope| {
            let restore = scope.spawn(|| place.run("backup restore PLACE --keyspace shop --as copy"));
            while !restore.is_finished() && place.run("keyspace update copy --open").code != Some(0) {}
            restore.join().expect("the command")
        });
        place.exits(0, "keyspace drop copy --yes");
        assert!(!ended.said.contains("resumes from here"), "{}", ended.said);
        ended.said.contains("no longer closed").then_some(()).ok_or(ended.said)
    });
}
