//! The questions of indexes (`src/quorum/query.rs`). They are encoded like those of feeds.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::cas::encode;
use super::feed::{decode, question};
use super::question::{Question, on_keyspace};
use crate::api::index::Build;
use crate::proto::{self, answer, operation};
use crate::quorum::query::Listing;
use crate::replica::index::ListEntries;
use crate::types::ids::{KeyspaceId, MapVersion};
use crate::types::limits::QUERY_LISTED_BYTES;

/// Asks how far a node has built the indexes of a keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListBuilds(pub KeyspaceId);

question!(ListEntries, Listing, 4 * QUERY_LISTED_BYTES);
question!(ListBuilds, BTreeMap<MapVersion, Build>, QUERY_LISTED_BYTES);
