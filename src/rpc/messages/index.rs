//! The peer requests of indexes (`src/quorum/query.rs`). They are encoded like those of feeds.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::cas::encode;
use super::feed::{decode, postcard_request};
use super::peer_request::{PeerRequest, on_keyspace};
use crate::proto::{self, answer, operation};
use crate::quorum::query::Listing;
use crate::replica::index::ListEntries;
use crate::types::ids::KeyspaceId;
use crate::types::index::{Build, IndexId};
use crate::types::limits::QUERY_LISTED_BYTES;

/// Asks how far a node has built all indexes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListBuilds;

postcard_request!(ListEntries, Listing, 4 * QUERY_LISTED_BYTES);
postcard_request!(ListBuilds, BTreeMap<IndexId, Build>, 4 * QUERY_LISTED_BYTES);
