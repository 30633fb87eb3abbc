//! Each type of Redis, with its time to live, goes through `dump` and `load`, `watch`, and backups.

use serde_json::Value;

use super::{Resp, create, start};
use crate::backup::format::fixture;
use crate::backup::place::Place;
use crate::cluster::Cluster;

/// Each key has the name of its type.
const TYPES: [&str; 5] = ["hash", "list", "set", "string", "zset"];
const EXPIRES_AT_MS: u64 = 9_000_000_000_000;

/// A node with all types in the first of three databases. The other two have no keyspace yet.
fn filled() -> (Cluster, Place, Resp) {
    let cluster = start(1, r#"databases = ["redis", "loaded", "restored"]"#);
    let mut place = Place::folder();
    place.use_cluster(&cluster);
    place.exits(0, "keyspace update redis --feed");
    let mut client = Resp::to(&cluster.nodes[0]);
    client.expect(
        r#"HSET hash f v "\xff" ""; RPUSH list b a b; SADD set b a; SET string text; ZADD zset 1.5 a -inf b"#,
        ":2; :3; :2; +OK; :2",
    );
    TYPES.iter().for_each(|key| client.expect(&format!("PEXPIREAT {key} {EXPIRES_AT_MS}"), ":1"));
    (cluster, place, client)
}

/// Returns the times of expiry.
#[track_caller]
fn assert_filled(client: &mut Resp, database: u8) -> [u64; 5] {
    client.expect(&format!("SELECT {database}"), "+OK");
    assert_eq!(
        client.ask("HGETALL hash; LRANGE list 0 -1; SMEMBERS set; GET string; ZRANGE zset 0 -1 WITHSCORES"),
        "*4 f v \u{fffd} ; *3 b a b; *2 a b; text; *4 b -inf a 1.5"
    );
    TYPES.map(|key| client.ask(&format!("PEXPIRETIME {key}"))[1..].parse().expect("a time of expiry"))
}

#[test]
fn types_survive_dump_load_watch_and_backups() {
    let (cluster, place, mut client) = filled();
    let type_of = |key: &Value| Some(key.as_str()?.to_owned()).filter(|key| key != "string");

    place.exits(0, "dump --keyspace redis --file rows");
    place.says(1, "load rows", "collections need \"cas\"");
    create(&cluster, "loaded");
    place.exits(0, "load rows --keyspace loaded");
    // `load` sends the time that is left, so the transfer of a row delays its expiry.
    assert!(assert_filled(&mut client, 1).iter().all(|at| at.abs_diff(EXPIRES_AT_MS) < 60_000));

    let watch = "watch --keyspace redis --until-mark --from";
    let mut changes = place.lines(&format!("{watch} start"));
    let end = changes.pop().expect("a cursor");
    assert_eq!(changes.len(), TYPES.len());
    for change in changes {
        assert_eq!(change["siblings"][0]["type"], Value::from(type_of(&change["key"])), "{change}");
        assert_eq!(change["siblings"][0]["expires_at_ms"], EXPIRES_AT_MS, "{change}");
    }

    place.exits(0, "backup create PLACE --keyspace redis");
    client.expect("SELECT 0; DEL string; SADD string new", "+OK; :1; :1");
    let cursor = end["cursor"].as_str().expect("a cursor");
    place.says(0, &format!("{watch}={cursor}"), "put\tstring\t\t\\(set, 5 bytes)\n");
    place.all(&["backup create PLACE --keyspace redis", "backup verify PLACE", "backup drill PLACE"]);
    let first = place.json("backup list PLACE")["ended"].as_str().expect("a time").to_owned();
    place.exits(0, &format!("backup restore PLACE --keyspace redis --as restored --at {first}"));
    assert_eq!(assert_filled(&mut client, 2), [EXPIRES_AT_MS; 5]);
    place.all(&["keyspace drop restored --yes", "backup restore PLACE --keyspace redis --as restored"]);
    assert_eq!(client.ask("SADD string new; RPUSH list c"), ":0; :4");
}

/// The fixture is a full backup of the keys of [`filled`].
#[test]
fn a_backup_of_format_2_is_restored_with_its_types() {
    let cluster = start(1, r#"databases = ["redis", "restored"]"#);
    let mut place = fixture("format-2-68054dce");
    place.use_cluster(&cluster);
    place.exits(0, "backup restore PLACE --keyspace redis --as restored");
    assert_eq!(assert_filled(&mut Resp::to(&cluster.nodes[0]), 1), [EXPIRES_AT_MS; 5]);
}

#[test]
fn the_command_line_takes_no_collection_for_a_string() {
    let (mut cluster, mut place, mut client) = filled();
    place.variables.insert("QUORAL_KEYSPACE", "redis".into());
    place.says(1, "get list", "is a list and not a string");
    place.says(1, "get list --touch 1h", "is a list and not a string");
    place.says(0, "get list --all", "\\(list, 7 bytes)");
    place.says(0, "scan list", "list\t\t\\(list, 7 bytes)");
    place.says(4, "put list a --if-absent", "the value is a list");
    place.says(2, "add list", "not a whole decimal number");
    assert_eq!(client.ask("LLEN list"), ":3");

    cluster.kill_all();
    let inspect = format!("inspect record list --data-dir {}", cluster.nodes[0].data().display());
    place.variables.remove("QUORAL_ENDPOINTS");
    place.says(0, &inspect, "type     list");
    assert_eq!(place.json(&inspect)["versions"][0]["type"], "list");
}
