//! Serves programs that were written for Redis. A database is a `cas` keyspace, and a Redis key is one record in it.
//!
//! # The path of a command
//!
//! 1. [`connection`] reads bytes, and [`parser`] finds the command in them. While the client reads no replies, they wait in a [`backlog`].
//! 2. [`session`] checks the login. It answers commands about the connection and the server itself ([`about`], [`catalog`]), and
//!    collects those of a transaction. All others become a [`task`].
//! 3. [`pipeline`] lets the task wait for earlier ones with the same key.
//! 4. [`scope`] makes a request of `api` from it, so rights, admission, metrics, `top` and the audit log are those of gRPC. A command
//!    that only reads is a get, and runs here. Any other runs at the coordinator of its key (`src/redis/mod.rs`), which
//!    also encodes its reply.
//!
//! [`several`] and [`scan`] split the commands on many keys, and [`scripts`] lets all nodes know a loaded script. [`databases`]
//! looks after the keyspaces, and [`one_key`] finds the key of a transaction or a script. If that uses several keys,
//! [`atomic`] runs it. [`watch`] remembers what `WATCH` has read.
//!
//! Caveat: the Redis protocol has no request ids. A node repeats a command safely within the cluster, but a client that sends it
//! again after a closed connection may apply it twice. So errors never close the connection.
//!
//! In metrics, `top` and the audit log, a command that only reads counts as a get, unless it is atomic on several keys. Consecutive writes
//! of one kind to one key in a pipeline may count as a single request. A transaction counts as refused each time that a conflict makes it run
//! again. A loose `RENAME` gives the new key an expiry time that is later by the time that the copy took.

pub mod about;
pub mod atomic;
pub mod backlog;
pub mod catalog;
pub mod connection;
pub mod creator;
pub mod databases;
pub mod one_key;
pub mod parser;
pub mod pipeline;
pub mod scan;
pub mod scope;
pub mod script_cache;
pub mod scripts;
pub mod session;
pub mod several;
pub mod task;
pub mod watch;

use std::sync::Arc;

use tokio::sync::mpsc;

use self::scope::Server;
use super::grpc::goaway::GoAway;
use crate::net::transport::Connection;

/// Serves the connections of the Redis port until it is closed.
pub async fn serve(mut connections: mpsc::Receiver<Connection>, server: Server, go_away: GoAway) {
    let server = Arc::new(server);
    let accept = async {
        for id in 1.. {
            let Some(connection) = connections.recv().await else { return };
            tokio::spawn(connection::serve(connection, server.clone(), id, go_away.clone()));
        }
    };
    tokio::select! {
        biased;
        () = accept => {}
        () = databases::warn_of_keyspaces(&server) => {}
    }
}
