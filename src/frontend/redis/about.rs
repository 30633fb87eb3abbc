//! The commands with which clients inspect a server when they connect: `HELLO`, `INFO`, `CONFIG GET` and `CLUSTER`.
//!
//! All of them tell the one mode that `redis.cluster` chooses, because some clients pick their own mode by whichever they ask. The
//! mode changes no other command: a cluster also has `SELECT`, and `MGET` over any keys.
//!
//! To cluster clients, each node that answers is a master with an equal share of the slots. Any node serves any key, so the shares
//! only spread the load, and no node answers `MOVED`. A distant node of another zone gets a single slot. So a client stays in its
//! region, but knows where to go when that is lost.

use std::ops::RangeInclusive;

use crate::api::RedisNode;
use bytes::Bytes;

use super::catalog::{text, unsupported};
use super::scope::Scope;
use crate::redis::glob::matches;
use crate::redis::reply::{Protocol, Reply};
use crate::ring::release::RELEASE;
use crate::version::cas::program::weight;

/// The version of Redis whose commands these are. Clients choose their commands by it.
const VERSION: &str = "7.2.0";
const SLOTS: i64 = 16_384;

fn map<const N: usize>(fields: [(&'static str, Reply); N]) -> Reply {
    Reply::Map(fields.into_iter().map(|(name, value)| (text(name), value)).collect())
}

fn mode(scope: &Scope) -> &'static str {
    if scope.server.is_cluster { "cluster" } else { "standalone" }
}

/// The reply to `HELLO`, on the connection with this number.
pub fn hello(scope: &Scope, id: i64) -> Reply {
    map([
        ("server", text("redis")),
        ("version", text(VERSION)),
        ("proto", Reply::Integer(if scope.protocol == Protocol::Resp3 { 3 } else { 2 })),
        ("id", Reply::Integer(id)),
        ("mode", text(mode(scope))),
        ("role", text("master")),
        ("modules", Reply::Array(Vec::new())),
    ])
}

/// The reply to `INFO`.
pub fn info(scope: &Scope, args: &[Bytes]) -> Reply {
    let mode = mode(scope);
    let server = format!(
        "redis_version:{VERSION}\r\nredis_mode:{mode}\r\nserver_name:quoral\r\nquoral_version:{RELEASE}"
    );
    let sections = [
        ("Server", &*server),
        ("Memory", "maxmemory:0\r\nmaxmemory_policy:noeviction"),
        ("Persistence", "loading:0\r\naof_enabled:1"),
        ("Replication", "role:master\r\nconnected_slaves:0"),
        ("Cluster", if scope.server.is_cluster { "cluster_enabled:1" } else { "cluster_enabled:0" }),
    ];
    let is_named = |name: &str| args[1..].iter().any(|arg| arg.eq_ignore_ascii_case(name.as_bytes()));
    let is_all = args.len() == 1 || ["all", "default", "everything"].into_iter().any(is_named);
    let wanted = sections.into_iter().filter(|(name, _)| is_all || is_named(name));
    Reply::Verbatim(
        wanted
            .map(|(name, lines)| format!("# {name}\r\n{lines}\r\n"))
            .collect::<Vec<_>>()
            .join("\r\n")
            .into(),
    )
}

/// The reply to `CONFIG`.
pub fn config(scope: &Scope, args: &[Bytes]) -> Reply {
    if args.len() < 3 || !args[1].eq_ignore_ascii_case(b"get") {
        return unsupported(
            &args[..2],
            "only CONFIG GET is, because a node reads its configuration from a file",
        );
    }
    if weight(args) > 1 << 10 {
        return Reply::error("ERR the patterns of CONFIG GET are over the limit of 1024 bytes");
    }
    let settings = [
        ("appendfsync", "always".to_owned()),
        ("appendonly", "yes".into()),
        ("cluster-enabled", if scope.server.is_cluster { "yes" } else { "no" }.into()),
        ("databases", scope.server.databases.len().to_string()),
        ("maxmemory", "0".into()),
        ("maxmemory-policy", "noeviction".into()),
        ("save", String::new()),
    ];
    let is_wanted =
        |name: &str| args[2..].iter().any(|pattern| matches(&pattern.to_ascii_lowercase(), name.as_bytes()));
    let wanted = settings.into_iter().filter(|(name, _)| is_wanted(name));
    Reply::Map(wanted.map(|(name, value)| (text(name), text(value))).collect())
}

struct Master {
    id: String,
    host: String,
    port: i64,
    slots: RangeInclusive<i64>,
    is_me: bool,
}

/// Where the slots of the node at this position begin. Of `count` nodes, the first `near` ones share all that the others leave.
fn first_slot(at: i64, near: i64, count: i64) -> i64 {
    let shared = SLOTS - (count - near);
    if at < near { at * shared / near } else { shared + at - near }
}

fn masters(scope: &Scope) -> Vec<Master> {
    let mut nodes = scope.server.node.redis_nodes();
    let me = nodes.first().map(|node| node.id);
    nodes.sort_by_key(|node| (node.is_far, node.id));
    let count = nodes.len() as i64;
    let near = nodes.iter().filter(|node| !node.is_far).count() as i64;
    let masters = nodes.into_iter().zip(0..).map(|(RedisNode { id, address, .. }, at)| {
        let (host, port) = address.rsplit_once(':').unwrap_or_default();
        Master {
            id: format!("{:040x}", id.0),
            host: host.trim_matches(['[', ']']).to_owned(),
            port: port.parse().unwrap_or(0),
            slots: first_slot(at, near, count)..=first_slot(at + 1, near, count) - 1,
            is_me: Some(id) == me,
        }
    });
    masters.collect()
}

/// The reply to `CLUSTER`.
pub fn cluster(scope: &Scope, args: &[Bytes]) -> Reply {
    if !scope.server.is_cluster {
        // Clients compare this text with Redis's.
        return Reply::error("ERR This instance has cluster support disabled");
    }
    let masters = masters(scope);
    let count = masters.len();
    let bounds =
        |slots: &RangeInclusive<i64>| vec![Reply::Integer(*slots.start()), Reply::Integer(*slots.end())];
    let slots = |Master { id, host, port, slots, .. }| {
        let node = Reply::Array(vec![text(host), Reply::Integer(port), text(id), map([])]);
        Reply::Array([bounds(&slots), vec![node]].concat())
    };
    let shard = |Master { id, host, port, slots, .. }| {
        let node = map([
            ("id", text(id)),
            ("port", Reply::Integer(port)),
            ("ip", text(host.clone())),
            ("endpoint", text(host)),
            ("role", text("master")),
            ("replication-offset", Reply::Integer(0)),
            ("health", text("online")),
        ]);
        map([("slots", Reply::Array(bounds(&slots))), ("nodes", Reply::Array(vec![node]))])
    };
    let line = |Master { id, host, port, slots, is_me }| {
        let flags = if is_me { "myself,master" } else { "master" };
        format!("{id} {host}:{port}@0 {flags} - 0 0 0 connected {}-{}\n", slots.start(), slots.end())
    };
    match &args[1].to_ascii_lowercase()[..] {
        b"slots" => Reply::Array(masters.into_iter().map(slots).collect()),
        b"shards" => Reply::Array(masters.into_iter().map(shard).collect()),
        b"nodes" => Reply::Verbatim(masters.into_iter().map(line).collect::<String>().into()),
        b"info" => Reply::Verbatim(
            format!(
                "cluster_state:ok\r\ncluster_slots_assigned:{SLOTS}\r\ncluster_slots_ok:{SLOTS}\r\n\
                 cluster_known_nodes:{count}\r\ncluster_size:{count}\r\n"
            )
            .into(),
        ),
        _ => unsupported(&args[..2], "only CLUSTER SLOTS, SHARDS, NODES and INFO are"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_far_node_has_one_slot_and_the_near_ones_share_the_rest() {
        let bounds = |near, count| Vec::from_iter((0..=count).map(|at| first_slot(at, near, count)));
        assert_eq!(bounds(3, 3), [0, 5_461, 10_922, SLOTS]);
        assert_eq!(bounds(1, 3), [0, 16_382, 16_383, SLOTS]);
        assert_eq!(bounds(2, 4), [0, 8_191, 16_382, 16_383, SLOTS]);
    }
}
