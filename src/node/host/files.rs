//! Divides the open files that the process may have between its parts.
//!
//! Each connection takes one open file. If connections could take all of them, the storage could not open its
//! files any more, and the node would stop. So some files are reserved for the storage, the other nodes and
//! the HTTP port, and clients get the rest. The shares follow the number of nodes, because a cluster grows while its nodes run.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::types::limits::{CLIENT_CONNECTIONS, HTTP_CONNECTIONS, TABLE_FILES_MAX, TABLE_FILES_MIN};

/// Files for everything except connections: the storage engine, one large value for each thread that reads
/// one, name lookups, the log, and the async runtime.
const RESERVED: u64 = 256;
/// Connections for each other node: one in each direction, and the same number again for broken ones that are
/// not closed yet.
const PER_PEER: u64 = 4;
/// Connections to the peer port that come from no node, or from a node that is not known yet.
const PEER_STRANGERS: u64 = 32;
/// The least number of client connections. A node with fewer would be of no use.
const CLIENTS_MIN: u64 = 16;
/// macOS refuses a greater limit than this, even if the hard limit seems to allow more.
const MACOS_MAX: u64 = 10_240;

/// How many connections each port accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shares {
    /// The port for clients.
    pub client: usize,
    /// The port for other nodes.
    pub peer: usize,
    /// The HTTP port.
    pub http: usize,
}

/// The process may have too few open files to run a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "this process may have only {limit} open files, and a node of this cluster needs at least {needed}: \
     raise the hard limit (LimitNOFILE= of systemd, --ulimit nofile= of docker, or ulimit -Hn)"
)]
pub struct TooFew {
    limit: u64,
    needed: u64,
}

fn others(nodes: usize) -> u64 {
    nodes.saturating_sub(1) as u64
}

/// The files that clients can't have.
fn taken(nodes: usize) -> u64 {
    RESERVED + HTTP_CONNECTIONS as u64 + PEER_STRANGERS + PER_PEER * others(nodes)
}

/// Checks that `limit` open files are enough for a node in a cluster of `nodes` nodes.
pub fn check(limit: u64, nodes: usize) -> Result<(), TooFew> {
    let needed = taken(nodes) + CLIENTS_MIN;
    if limit < needed { Err(TooFew { limit, needed }) } else { Ok(()) }
}

/// Divides `limit` open files. If the cluster has outgrown them, the ports get a part of the reserve.
pub fn divide(limit: u64, nodes: usize) -> Shares {
    let clients = limit.saturating_sub(taken(nodes)).max(CLIENTS_MIN);
    let count = |files: u64| usize::try_from(files).unwrap_or(usize::MAX);
    Shares {
        client: count(clients).min(CLIENT_CONNECTIONS),
        peer: count(PEER_STRANGERS + PER_PEER / 2 * others(nodes)),
        http: HTTP_CONNECTIONS,
    }
}

/// How many tables the storage engine may keep open, if the process may have `limit` open files. It always gets half of the
/// reserved files. If files are left after the greatest number of clients, it may use an eighth of them instead.
pub fn for_tables(limit: u64) -> usize {
    let unused = limit.saturating_sub(RESERVED + CLIENT_CONNECTIONS as u64);
    usize::try_from(unused / 8).unwrap_or(usize::MAX).clamp(TABLE_FILES_MIN, TABLE_FILES_MAX)
}

/// Raises the number of files that this process may have open, as far as the system allows. Returns the new
/// number.
pub fn raise_limit() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    for wanted in [maximum, Some(MACOS_MAX)] {
        let is_more = current.is_some_and(|current| wanted.is_none_or(|wanted| wanted > current));
        if is_more && setrlimit(Resource::Nofile, Rlimit { current: wanted, maximum }).is_ok() {
            break;
        }
    }
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_what_the_others_leave() {
        for (limit, nodes, client, peer) in [
            (1_024, 1, 672, 32),
            (1_024, 3, 664, 36),
            (4_096, 100, 3_348, 230),
            (1 << 20, 3, CLIENT_CONNECTIONS, 36),
            (u64::MAX, 3, CLIENT_CONNECTIONS, 36),
        ] {
            let shares = Shares { client, peer, http: HTTP_CONNECTIONS };
            assert_eq!(divide(limit, nodes), shares, "{limit} files, {nodes} nodes");
        }
    }

    #[test]
    fn tables_take_no_files_from_clients() {
        let limits = [1_024, 10_000, 65_536, u64::MAX];
        assert_eq!(limits.map(for_tables), [TABLE_FILES_MIN, TABLE_FILES_MIN, 6_910, TABLE_FILES_MAX]);
    }

    #[test]
    fn too_few_files_are_refused_with_the_number_that_is_needed() {
        let refused = check(256, 3).expect_err("too few");
        assert!(refused.to_string().contains("only 256 open files"), "{refused}");
        assert!(check(refused.needed - 1, 3).is_err() && check(refused.needed, 3).is_ok());
        assert_eq!(divide(refused.needed, 3).client, 16);
        assert!(check(1_024, 1_000).is_err());
    }

    #[test]
    fn the_limit_is_raised_as_far_as_it_goes() {
        let limit = raise_limit();
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        assert_eq!(current, Some(limit));
        assert!(current == maximum || limit >= MACOS_MAX, "{current:?} of {maximum:?}");
    }
}
