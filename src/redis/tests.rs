//! What the comparison with a real Redis (`tests/redis/compare.py`) can't see: the stored bytes, limits, the clock, and whether a
//! command counts as a change.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::glob;
use super::reply::{Outline, Protocol, Reply, double_text};
use super::slot::{Slot, Stored};
use super::slots::Slots;
use super::table::{self, Access, COMMANDS};
use super::value::is_valid;
use crate::types::time::{WallMs, WallRange};
use crate::types::value_kind::ValueKind;

const NOW: WallRange = WallRange::exact(WallMs(1_000_000));
const LIMIT: usize = 40;

fn words(command: &str) -> Vec<Bytes> {
    command.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

/// Runs commands that are separated by `;`, and returns the last reply in RESP2, with spaces for its line breaks.
fn run(slot: &mut Slot, commands: &str) -> String {
    let replies = commands
        .split("; ")
        .map(words)
        .map(|args| table::find(&args[0]).unwrap().run(&mut Slots::One(slot), &args));
    let last = replies.fold(Reply::Null, |_, reply| reply).to_bytes(Protocol::Resp2);
    String::from_utf8_lossy(&last).replace("\r\n", " ").trim_end().into()
}

/// What the commands store in a key that had no value.
fn stored(commands: &str) -> Option<Stored> {
    let mut slot = Slot::new(None, NOW, 0, usize::MAX);
    run(&mut slot, commands);
    slot.into_change().flatten()
}

fn after(commands: &str) -> Slot {
    Slot::new(stored(commands), NOW, 0, LIMIT)
}

#[test]
fn while_the_time_is_in_doubt_no_key_ends_too_soon() {
    let now = WallRange { earliest: WallMs(1_000), believed: WallMs(1_000), latest: WallMs(9_000) };
    for (commands, expires_at) in [
        ("SETEX k 2 v", Some(11_000)),
        ("SET k v; PEXPIRE k 5", Some(9_005)),
        ("SET k v PXAT 5000", Some(5_000)),
        ("SET k v; EXPIREAT k 5", Some(5_000)),
        ("SET k v; EXPIREAT k 1", None),
        ("SET k v; EXPIRE k 0", None),
        ("SET k v; EXPIRE k -5", None),
    ] {
        let mut slot = Slot::new(None, now, 0, LIMIT);
        run(&mut slot, commands);
        let stored = slot.into_change().flatten();
        assert_eq!(
            stored.map(|stored| stored.expires_at),
            expires_at.map(|at| Some(WallMs(at))),
            "{commands}"
        );
    }
}

#[test]
fn an_outline_shows_what_was_encoded() {
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        for (reply, outline) in [
            (Reply::error(&b"ERR \xff\r\n"[..]), Outline::Error),
            (Reply::Integer(-1), Outline::Integer(-1)),
            (Reply::Bulk("a\r\nb".into()), Outline::Bulk(b"a\r\nb")),
            (Reply::Bulk("".into()), Outline::Bulk(b"")),
            (Reply::Array(vec![Reply::Integer(1)]), Outline::Array { length: 1, items: b":1\r\n" }),
            (Reply::Null, Outline::Other),
            (Reply::NullArray, Outline::Other),
            (Reply::OK, Outline::Other),
        ] {
            assert_eq!(Outline::of(&reply.to_bytes(protocol)), outline, "{reply:?}");
        }
    }
    for cut in ["", ":1", "$3\r\nab"] {
        assert_eq!(Outline::of(cut.as_bytes()), Outline::Other, "{cut:?}");
    }
}

#[test]
fn a_destination_without_room_leaves_all_keys_unchanged() {
    let full = "x".repeat(LIMIT - 2);
    for (fill, command) in [
        ("RPUSH", "LMOVE a b LEFT LEFT"),
        ("SADD", "SMOVE a b one"),
        ("SADD", "SUNIONSTORE a a b"),
        ("SET", &format!("MSET a two b {full}{full}")),
    ] {
        let mut slots = BTreeMap::from([
            (Bytes::from("a"), after(&format!("{fill} a one"))),
            (Bytes::from("b"), after(&format!("{fill} b {full}"))),
        ]);
        let args = words(command);
        let reply = table::find(&args[0]).unwrap().run(&mut Slots::several(&mut slots), &args);
        assert!(matches!(reply, Reply::Error(text) if text.starts_with(b"ERR the value would")), "{command}");
        assert!(!slots.values().any(Slot::is_changed), "{command}");
    }
}

#[test]
fn the_stored_format_stays() {
    let long = "x".repeat(300);
    for (commands, kind, bytes) in [
        ("SET k 12", ValueKind::Bytes, &b"12"[..]),
        ("RPUSH k b  a", ValueKind::List, b"\x01\x01b\x00\x01a"),
        (&format!("RPUSH k {long}"), ValueKind::List, &[b"\x01\xac\x02", long.as_bytes()].concat()),
        ("HSET k b 1 a 2 b 34", ValueKind::Hash, b"\x01\x01b\x0234\x01a\x012"),
        ("SADD k 9 10", ValueKind::Set, b"\x01\x0210\x019"),
        (
            "ZADD k -0 a -2 b",
            ValueKind::SortedSet,
            b"\x01\x01b\x08\xc0\0\0\0\0\0\0\0\x01a\x08\0\0\0\0\0\0\0\0",
        ),
    ] {
        let bytes = Bytes::copy_from_slice(bytes);
        assert!(is_valid(kind, &bytes), "{commands}");
        assert_eq!(stored(commands), Some(Stored { kind, bytes, expires_at: None }));
    }
}

#[test]
fn a_damaged_value_is_refused_and_can_be_deleted() {
    for (kind, command, bytes) in [
        (ValueKind::List, "LPOP k", &b""[..]),
        (ValueKind::List, "LPOP k", b"\x01"),
        (ValueKind::List, "LPOP k", b"\x02\x01a"),
        (ValueKind::List, "RPUSH k a", b"\x01\x02a"),
        (ValueKind::List, "LLEN k", b"\x01\x81\x00a"),
        (ValueKind::Hash, "HLEN k", b"\x01\x01a"),
        (ValueKind::Hash, "HLEN k", b"\x01\x01a\x00\x01a\x00"),
        (ValueKind::Set, "SCARD k", b"\x01\x01b\x01a"),
        (ValueKind::SortedSet, "ZCARD k", b"\x01\x01a\x08\x7f\xf8\0\0\0\0\0\0"),
        (ValueKind::SortedSet, "ZCARD k", b"\x01\x01a\x08\x80\0\0\0\0\0\0\0"),
        (ValueKind::SortedSet, "ZCARD k", b"\x01\x01a\x08\0\0\0\0\0\0\0\0\x01a\x08\x40\0\0\0\0\0\0\0"),
    ] {
        let bytes = Bytes::from_static(bytes);
        assert!(!is_valid(kind, &bytes), "{bytes:?}");
        let mut slot = Slot::new(Some(Stored { kind, bytes, expires_at: None }), NOW, 0, LIMIT);
        assert!(run(&mut slot, command).starts_with(&format!("-ERR the stored {} is damaged", kind.name())));
        assert_eq!(run(&mut slot, "DEL k"), ":1");
    }
}

#[test]
fn a_value_grows_up_to_its_limit_and_no_further() {
    for (before, command, room) in [
        ("DEL k", "SET k #", 40),
        ("SET k ab", "APPEND k #", 38),
        ("DEL k", "SETRANGE k 30 #", 10),
        ("HSET k a 1", "HSET k a 2 b 3 a #", 32),
        ("RPUSH k a", "LPUSH k b #", 34),
        ("RPUSH k a", "LSET k 0 #", 38),
        ("SADD k a", "SADD k a # #", 36),
        ("ZADD k 1 a", "ZADD k 2 a 1 # 2 #", 18),
    ] {
        let mut slot = after(before);
        let reply = run(&mut slot, &command.replace('#', &"x".repeat(room + 1)));
        assert_eq!(reply, "-ERR the value would have 41 bytes, and the limit is 40", "{command}");
        assert_eq!(slot.into_change(), None);
        let mut slot = after(before);
        run(&mut slot, &command.replace('#', &"x".repeat(room)));
        assert_eq!(slot.into_change().flatten().unwrap().bytes.len(), LIMIT, "{command}");
    }
    assert!(run(&mut after("DEL k"), "SETRANGE k 9223372036854775807 x").contains("the limit is 40"));
    assert!(run(&mut after("SADD k a"), "SRANDMEMBER k -100001").contains("the limit is -100000"));
    let mut over_the_limit = after(&format!("HSET k a {0} b {0} c 12", "x".repeat(LIMIT)));
    assert_eq!(run(&mut over_the_limit, "HDEL k a; HSET k c 1; HGET k c"), "$1 1");
}

#[test]
fn a_command_without_an_effect_is_no_change() {
    for (before, commands) in [
        (
            "DEL k",
            "DEL k; SET k a XX; SET k a PXAT 5; EXPIRE k 9; LPUSHX k a; ZADD k XX 1 a; SETRANGE k 5 ; SPOP k",
        ),
        ("SET k a", "SET k b NX; SETNX k b; PERSIST k; GETEX k; GETEX k PERSIST; EXPIRE k 9 XX"),
        ("HSET k a 1", "HSETNX k a 2; HDEL k b"),
        ("RPUSH k a", "LTRIM k 0 -1; LREM k 0 b; LPOP k 0; LINSERT k AFTER b c"),
        ("SADD k a", "SADD k a; SREM k b; SPOP k 0"),
        ("ZADD k 1 a", "ZADD k 1 a; ZADD k GT 0 a; ZINCRBY k 0 a; ZREM k b; ZREMRANGEBYSCORE k 2 3"),
    ] {
        let mut slot = after(before);
        run(&mut slot, commands);
        assert_eq!(slot.into_change(), None, "{commands}");
    }
}

#[test]
fn expiry_follows_the_given_clock() {
    for (commands, expires_at) in [
        ("SET k 1 EX 2; INCR k; APPEND k 1; SET k a KEEPTTL", Some(1_002_000)),
        ("SET k a; PEXPIREAT k 1000001", Some(1_000_001)),
        ("SETEX k 2 a; SET k b", None),
        ("RPUSH k a; EXPIRE k 2; RPOPLPUSH k k", Some(1_002_000)),
        ("SADD k a; EXPIRE k 2; SUNIONSTORE k k", None),
        ("RPUSH k a; EXPIRE k 2; LPOP k; SADD k a", None),
    ] {
        assert_eq!(stored(commands).unwrap().expires_at, expires_at.map(WallMs), "{commands}");
    }
    assert_eq!(run(&mut after("PSETEX k 1499 a"), "TTL k"), ":1");
    assert_eq!(run(&mut after("PSETEX k 1500 a"), "TTL k"), ":2");
    for command in ["PEXPIREAT k 1000000", "EXPIRE k -5000", "GETEX k EXAT 1", "SET k b PXAT 1000000"] {
        let mut slot = after("SET k a");
        run(&mut slot, command);
        assert_eq!(slot.into_change(), Some(None), "{command}");
    }
}

#[test]
fn the_table_finds_each_command_with_its_keys_and_rights() {
    for spec in COMMANDS {
        assert_eq!(table::find(spec.name.to_uppercase().as_bytes()).unwrap().name, spec.name);
    }
    for (command, keys, access) in [
        ("MGET a b", "a b", Access::Read),
        ("MSET a 1 b get", "a b", Access::Write),
        ("SET nx get EX 1", "nx", Access::Write),
        ("SET a 1 EX 1 Get", "a", Access::ReadWrite),
        ("DEL a", "a", Access::ReadWrite),
        ("LMOVE a b LEFT RIGHT", "a b", Access::ReadWrite),
        ("ZUNION 2 a b WITHSCORES", "a b", Access::Read),
        ("ZUNIONSTORE a 1 b WEIGHTS 2", "a b", Access::ReadWrite),
        ("ZUNIONSTORE a 2 b", "a", Access::ReadWrite),
        ("SORT a BY store DESC", "a", Access::Read),
        ("SORT a STORE b", "a b", Access::ReadWrite),
    ] {
        let args = words(command);
        let spec = table::find(&args[0]).unwrap();
        assert_eq!((spec.keys(&args).cloned().collect(), spec.access(&args)), (words(keys), access));
    }
}

#[test]
fn numbers_are_written_and_ordered_as_in_redis() {
    assert_eq!(run(&mut after("SADD k 10 9 -1"), "SMEMBERS k"), "*3 $2 -1 $1 9 $2 10");
    assert_eq!(run(&mut after("SET k 0.1"), "INCRBYFLOAT k 0.2"), "$3 0.3");
    let scores = [-0.0, 1e18, 1e19, 0.000_015, 1.5e-7, f64::NEG_INFINITY].map(double_text);
    assert_eq!(scores, ["-0", "1000000000000000000", "1e+19", "0.000015", "1.5e-7", "-inf"]);
}

#[test]
fn the_work_of_a_pattern_is_bounded() {
    let text = "a".repeat(100_000);
    let stars = format!("{}b", "*a".repeat(1_000));
    assert_eq!(glob::matches_within(stars.as_bytes(), text.as_bytes(), &mut 300_000), Some(false));
    let scan = format!("SSCAN k 0 MATCH *{}b", &text[..50_000]);
    assert!(run(&mut after(&format!("SADD k {text}")), &scan).contains("too many steps"));
}

#[test]
fn repeating_a_key_or_an_element_is_bounded() {
    let members: Vec<String> = (0..1_025).map(|number| number.to_string()).collect();
    let mut slot = Slot::new(stored(&format!("SADD k {}", members.join(" "))), NOW, 0, usize::MAX);
    for command in [format!("ZUNION 1024{}", " k".repeat(1_024)), format!("SORT k{}", " GET #".repeat(1_024))]
    {
        assert!(run(&mut slot, &command).starts_with("-ERR the command takes 1025 members 1024 times"));
    }
    let mut slot = after("SADD k a b c d");
    assert!(run(&mut slot, "ZUNIONSTORE k 1 k").contains("the limit is 40"));
    assert_eq!(slot.into_change(), None);
}

fn any_command() -> impl Strategy<Value = Vec<Bytes>> {
    let word = select(words(
        "0 0 1 1 2 -1 -9223372036854775808 1.5 a a  + - (1 nx after withscores 0123456789abcdef",
    ));
    (0..COMMANDS.len(), vec(word, 0..5))
        .prop_map(|(at, args)| [words(COMMANDS[at].name), words("k"), args].concat())
}

proptest! {
    /// One slot for all commands, as in a transaction, gives what a new slot for each command gives.
    #[test]
    fn storing_between_commands_makes_no_difference(
        first in select(&["SET k 1", "HSET k a 1 0 2", "RPUSH k a 1 a", "SADD k a 0 1", "ZADD k 0 a 1 1"][..]),
        commands in vec(any_command(), 0..200),
    ) {
        let mut value = stored(first);
        let mut shared = Slot::new(None, NOW, 0, LIMIT);
        run(&mut shared, first);
        for args in commands.iter().filter(|args| args[0] != "spop") {
            let spec = table::find(&args[0]).unwrap();
            let mut slot = Slot::new(value.clone(), NOW, 0, LIMIT);
            let reply = spec.run(&mut Slots::One(&mut slot), args);
            prop_assert!(spec.run(&mut Slots::One(&mut shared), args) == reply || spec.name.contains("rand"), "{args:?}");
            if let Some(change) = slot.into_change() {
                prop_assert!(!matches!(reply, Reply::Error(_)) && spec.access(args) != Access::Read, "{args:?}");
                prop_assert!(change.as_ref().is_none_or(|new| is_valid(new.kind, &new.bytes)));
                value = change;
            }
            prop_assert_eq!(shared.bytes(), value.as_ref().map_or(0, |value| value.bytes.len()));
            prop_assert!(shared.bytes() <= LIMIT);
        }
        prop_assert_eq!(shared.into_change(), Some(value));
    }

    #[test]
    fn bytes_that_decode_are_encoded_as_they_were(items in vec(select(&[0, 0, 1, 1, 2, 0x80, 0xff_u8][..]), 0..8)) {
        let bytes = Bytes::from([&[1], &items[..]].concat());
        for (kind, read) in [(ValueKind::Hash, "HLEN k"), (ValueKind::List, "LLEN k"), (ValueKind::Set, "SCARD k")] {
            let mut slot = Slot::new(Some(Stored { kind, bytes: bytes.clone(), expires_at: None }), NOW, 0, LIMIT);
            prop_assert_eq!(run(&mut slot, &format!("EXPIRE k 9; {read}")).starts_with(':'), is_valid(kind, &bytes));
            prop_assert_eq!(&slot.into_change().flatten().unwrap().bytes, &bytes);
        }
    }
}
