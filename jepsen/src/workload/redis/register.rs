//! A register by Redis commands. The field `:by` of a write says which of four ways it took.
//!
//! Each delete has a condition on the value. The search for an order has no stamps here, and could not place a delete that changes
//! nothing.

use rand::RngExt as _;

use super::reads::{read, shown};
use crate::client::Answer;
use crate::client::redis::Reply;
use crate::edn::Edn;
use crate::workload::worker::{Worker, digits};

/// Takes the expected value and the new one, where an empty string means no value. Returns 1, or else the value that it has found.
const COMPARE_AND_SET: &[u8] = b"local found = redis.call('GET', KEYS[1])
if (found or '') ~= ARGV[1] then return found end
if ARGV[2] == '' then redis.call('DEL', KEYS[1]) else redis.call('SET', KEYS[1], ARGV[2]) end
return 1";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Set,
    SetNx,
    Watch,
    Lua,
}

pub async fn step(worker: &mut Worker, key: u64) {
    let name = worker.params(key, None).key;
    let name = name.as_bytes();
    let get = vec![b"GET", name];
    let (way, seen) = match worker.rng.random_range(0..10) {
        0..2 => return drop(read(worker, key, &[get], &[]).await),
        2 | 3 => (Way::Set, Some(Reply::Nil)),
        4 => (Way::SetNx, Some(Reply::Nil)),
        // An earlier step may have left its watch, if its read has failed.
        5..8 => (Way::Watch, read(worker, key, &[vec![b"UNWATCH"], vec![b"WATCH", name], get], &[]).await),
        _ => (Way::Lua, read(worker, key, &[get], &[]).await),
    };
    if let Some(seen) = seen {
        write(worker, key, name, way, &seen).await;
    }
}

/// Replaces `seen`, or with [`Way::Set`] anything.
async fn write(worker: &mut Worker, key: u64, name: &[u8], way: Way, seen: &Reply) {
    let (old, condition): (&[u8], _) = match seen {
        Reply::Text(old) => (old, ("if-value", shown(seen))),
        _ => (b"", ("if-absent", Edn::Bool(way != Way::Set))),
    };
    let number = (old.is_empty() || worker.rng.random_bool(0.7)).then(|| worker.new_value());
    let new = number.map(digits).unwrap_or_default();
    let (f, value, change): (_, _, Vec<&[u8]>) = match number {
        Some(number) => ("write", Edn::from(number), vec![b"SET", name, &new]),
        None => ("delete", Edn::Nil, vec![b"DEL", name]),
    };
    let commands: Vec<Vec<&[u8]>> = match way {
        Way::Set => vec![change],
        Way::SetNx => vec![vec![b"SET", name, &new, b"NX", b"GET"]],
        Way::Watch => vec![vec![b"MULTI"], change, vec![b"EXEC"]],
        Way::Lua => vec![vec![b"EVAL", COMPARE_AND_SET, b"1", name, old, &new]],
    };
    worker.invoke(f, key, value.clone(), &[condition, ("by", Edn::Str(format!("{way:?}")))]);
    let Some(mut answer) = worker.redis(&commands).await.pop() else { return };
    let mut fields = Vec::new();
    if let Answer::Ok(reply) = &answer {
        let done = if number.is_some() { Reply::Text("OK".into()) } else { Reply::Int(1) };
        let applied = match way {
            Way::Set => done,
            Way::SetNx => Reply::Nil,
            Way::Watch => Reply::Array(vec![done]),
            Way::Lua => Reply::Int(1),
        };
        match (way, reply) {
            _ if *reply == applied => fields.push(("applied", Edn::Bool(true))),
            // A write between `WATCH` and `GET` also aborts the transaction. So the key may still hold the expected value.
            (Way::Watch, Reply::Nil) => answer = Answer::Fail("the watched key has changed".into()),
            (Way::SetNx | Way::Lua, Reply::Nil | Reply::Text(_)) => {
                fields.extend([("applied", Edn::Bool(false)), ("found", shown(reply))]);
            }
            _ => {
                answer =
                    worker.client.servers.surprise(worker.node, &format!("{reply:?} to a {f} by {way:?}"))
            }
        }
    }
    worker.complete(f, key, value, &answer, &fields);
}
