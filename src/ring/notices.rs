//! Remembers which members have not heard of a drop or a revocation yet.
//!
//! A node serves by its own cluster map, also while it is cut off. Most changes of the map can wait until it
//! returns, but two can't: it would acknowledge writes to a dropped keyspace, and accept a revoked token. So
//! the map that makes such a change also gets a *notice*. Later maps strike out the members that have stored
//! that map, and the notice ends when the others can do no harm.
//!
//! Rules:
//! 1. The notice of a drop lasts while the owners that may not know of it are a quorum for a get or a put in
//!    some partition. In a sloppy keyspace, any `w` members are such a quorum.
//! 2. While it lasts, no keyspace of that name is created or opened. Otherwise writes that are meant for the
//!    new keyspace would be acknowledged by the old one, and be deleted with it.
//! 3. The notice of a revocation lasts while any member may not know of it, because a request can ask for a
//!    single replica.
//! 4. A node that is no member any more is not waited for.
//!
//! This file has the data, and `notice_steps.rs` the rules. `src/node/service/notices.rs` tells the members,
//! and collects their confirmations.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::types::error::{Applied, Cause, Failure};
use crate::types::ids::{MapVersion, NodeId};

/// The change that a notice is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    /// The keyspace with this name was dropped.
    Drop(String),
    /// A token, a user or a right was taken away. The hash of the request lets a repeat find its notice.
    Revocation([u8; 16]),
}

/// Members that may not know of a change. Any `quorum` of them can serve a request without the others.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Group {
    pub nodes: BTreeSet<NodeId>,
    pub quorum: u8,
}

/// A change that too few members are known to have heard of.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// The map that has made the change.
    pub(super) version: MapVersion,
    pub(super) groups: BTreeSet<Group>,
}

/// The notices of a cluster map.
pub type Notices = BTreeMap<Subject, Notice>;

/// For each node, the newest map that it is known to have stored.
pub type Confirmed = BTreeMap<NodeId, MapVersion>;

/// A drop whose notice has not ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the drop of keyspace {name:?} is stored, but waits for {}, where it may still be served. Its name can't be \
     used until these nodes are back or are removed",
    nodes.join(", ")
)]
pub struct UnheardDrop {
    pub(super) name: String,
    pub(super) nodes: Vec<String>,
}

impl UnheardDrop {
    /// The answer to the drop itself, and to a repeat.
    pub fn of_drop(&self) -> Failure {
        Failure { applied: Applied::Maybe, ..Failure::with_text(Cause::TooFewAcks, self.to_string()) }
    }

    /// The answer to a request that wants to use the name again.
    pub fn of_reuse(&self) -> Failure {
        Failure::with_text(Cause::Unavailable, self.to_string())
    }
}
