//! The stored form of the cluster map, which is also sent to other nodes: the marker `M`, a format version and a
//! `postcard` body. Equal maps have equal bytes.
//!
//! Format 1 is that of the first releases. It has no plans, and one list of owners for each partition. Format 2 has
//! everything but the level of the cluster (`src/ring/release.rs`). Format 3 has that too, and at its end the weights and
//! zones that an abort restores, if there are any. Format 4 always has these, and then users and rights (`src/ring/access.rs`).
//! Format 5 adds the modes of keyspaces (`src/ring/modes.rs`), and is used only while one has a mode. Format 6 adds indexes in the same way,
//! format 7 sites, and format 8 DynamoDB tables and the keys for signed requests.
//!
//! From level 14 on, each map has format 9 (`src/ring/sections.rs`), which takes new parts without a further format.
//!
//! Below that level, a map is written in the oldest format that has room for it. So format 2 begins when an operator first wants to
//! change the nodes of the cluster, and format 3 when the cluster reaches level 2, which means that all members can
//! read it. Format 4 begins with the first user. So a cluster can be upgraded node by node, and nodes of different releases compute the same bytes for the
//! same map.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::access::Access;
use super::layout::{BadMap, ClusterMap, Layout, MAP_FORMAT, MAP_MARKER, Member};
use super::modes::Modes;
use super::partition::Partitions;
use super::release::ReleaseLevel;
use super::sections;
use super::transition::plans::Plans;
use super::transition::tables::Owners;
use crate::types::ids::{ClusterId, KeyspaceId, LayoutVersion, MapVersion, NodeId};
use crate::types::policy::Keyspace;

/// The format of the first releases.
const FIRST_FORMAT: u8 = 1;
/// The newest format of a cluster of the first level.
const SECOND_FORMAT: u8 = ReleaseLevel::FIRST.brings().map_format;
/// The newest format of a map without users.
const THIRD_FORMAT: u8 = 3;
/// The newest format of a map without modes.
const FOURTH_FORMAT: u8 = 4;
/// The newest format of a map without indexes.
const FIFTH_FORMAT: u8 = 5;
/// The newest format of a map without sites.
const SIXTH_FORMAT: u8 = 6;
/// The newest format of a map without tables and signing keys.
const SEVENTH_FORMAT: u8 = 7;
/// The last format in which each part has a fixed position.
const EIGHTH_FORMAT: u8 = 8;

/// A layout in format 1.
#[derive(Serialize, Deserialize)]
struct FirstLayout<'a> {
    version: LayoutVersion,
    members: Cow<'a, [Member]>,
    owners: Cow<'a, [Vec<u16>]>,
}

/// A cluster map in format 1. The order of the fields is that of the bytes.
#[derive(Serialize, Deserialize)]
struct FirstMap<'a> {
    cluster: ClusterId,
    version: MapVersion,
    partitions: Partitions,
    layout: FirstLayout<'a>,
    keyspaces: Cow<'a, [Keyspace]>,
    next_keyspace: KeyspaceId,
    banned: Cow<'a, BTreeSet<NodeId>>,
    proposal: u64,
}

impl<'a> FirstMap<'a> {
    /// The map in format 1, if that has room for it.
    fn of(map: &'a ClusterMap) -> Option<FirstMap<'a>> {
        let Layout { version, members, owners: Owners::First(owners) } = &map.layout else { return None };
        let layout = FirstLayout { version: *version, members: members.into(), owners: owners.into() };
        (*map.plans == Plans::default() && map.level == ReleaseLevel::FIRST).then(|| FirstMap {
            cluster: map.cluster,
            version: map.version,
            partitions: map.partitions,
            layout,
            keyspaces: (&map.keyspaces).into(),
            next_keyspace: map.next_keyspace,
            banned: Cow::Borrowed(&map.banned),
            proposal: map.proposal,
        })
    }
}

impl From<FirstMap<'_>> for ClusterMap {
    fn from(first: FirstMap<'_>) -> ClusterMap {
        let FirstLayout { version, members, owners } = first.layout;
        let owners = Owners::First(owners.into_owned());
        ClusterMap {
            cluster: first.cluster,
            version: first.version,
            partitions: first.partitions,
            layout: Layout { version, members: members.into_owned(), owners },
            keyspaces: first.keyspaces.into_owned(),
            next_keyspace: first.next_keyspace,
            banned: first.banned.into_owned(),
            proposal: first.proposal,
            plans: Box::default(),
            level: ReleaseLevel::FIRST,
            access: Arc::default(),
            modes: Arc::default(),
        }
    }
}

/// From format 3 on the level comes first, so that a newer cluster is recognised whatever else has changed.
fn check_readable(body: &[u8]) -> Result<(), BadMap> {
    match postcard::take_from_bytes::<ReleaseLevel>(body) {
        Ok((level, _)) if level > ReleaseLevel::NEWEST => Err(BadMap::Level(level)),
        _ => Ok(()),
    }
}

impl ClusterMap {
    /// Encodes the map, for storage and for other nodes.
    pub fn encode(&self) -> Vec<u8> {
        let encoded = match FirstMap::of(self) {
            Some(first) => postcard::to_extend(&first, vec![MAP_MARKER, FIRST_FORMAT]),
            None if self.level == ReleaseLevel::FIRST => {
                postcard::to_extend(self, vec![MAP_MARKER, SECOND_FORMAT])
            }
            None if self.level.brings().map_format == MAP_FORMAT => {
                sections::encode(self, vec![MAP_MARKER, MAP_FORMAT])
            }
            None if *self.access != Access::default() || *self.modes != Modes::default() => {
                self.encode_with_access()
            }
            None => {
                let map = postcard::to_extend(&(self.level, self), vec![MAP_MARKER, THIRD_FORMAT]);
                match self.plans.change.as_ref().filter(|change| !change.former.is_empty()) {
                    Some(change) => map.and_then(|bytes| postcard::to_extend(&change.former, bytes)),
                    None => map,
                }
            }
        };
        // Encoding can't fail: a Vec grows as needed, and serializing these types never returns an error.
        encoded.expect("a Vec takes any serializable body")
    }

    /// From format 4 on, each format appends its parts to those of the one before.
    fn encode_with_access(&self) -> postcard::Result<Vec<u8>> {
        let ClusterMap { access, modes, .. } = self;
        let format = if !modes.tables.is_empty() || !access.signing_keys.is_empty() {
            EIGHTH_FORMAT
        } else if !modes.sites.is_empty() {
            SEVENTH_FORMAT
        } else if !modes.indexes.is_empty() {
            SIXTH_FORMAT
        } else if **modes != Modes::default() {
            FIFTH_FORMAT
        } else {
            FOURTH_FORMAT
        };
        let none = BTreeMap::new();
        let former = self.plans.change.as_ref().map_or(&none, |change| &change.former);
        let mut bytes = postcard::to_extend(&(self.level, self, former, access), vec![MAP_MARKER, format])?;
        if format > FOURTH_FORMAT {
            bytes = postcard::to_extend(modes, bytes)?;
        }
        if format > FIFTH_FORMAT {
            bytes = postcard::to_extend(&modes.indexes, bytes)?;
        }
        if format > SIXTH_FORMAT {
            bytes = postcard::to_extend(&modes.sites, bytes)?;
        }
        if format > SEVENTH_FORMAT {
            bytes = postcard::to_extend(&(&modes.tables, &access.signing_keys), bytes)?;
        }
        Ok(bytes)
    }

    /// Decodes a cluster map and checks all its invariants.
    pub fn decode(bytes: &[u8]) -> Result<ClusterMap, BadMap> {
        let [MAP_MARKER, format, body @ ..] = bytes else { return Err(BadMap::Marker) };
        let decoded = match *format {
            FIRST_FORMAT => {
                postcard::take_from_bytes::<FirstMap<'_>>(body).map(|(map, rest)| (map.into(), rest))
            }
            SECOND_FORMAT => postcard::take_from_bytes::<ClusterMap>(body),
            THIRD_FORMAT..=EIGHTH_FORMAT => {
                check_readable(body)?;
                let decoded = postcard::take_from_bytes::<(ReleaseLevel, ClusterMap)>(body);
                decoded.and_then(|((level, map), mut rest)| {
                    let mut map = ClusterMap { level, ..map };
                    let mut former = BTreeMap::new();
                    if !rest.is_empty() {
                        (former, rest) = postcard::take_from_bytes(rest)?;
                    }
                    if let Some(change) = &mut map.plans.change {
                        change.former = former;
                    }
                    if *format >= FOURTH_FORMAT {
                        (map.access, rest) = postcard::take_from_bytes(rest)?;
                    }
                    if *format >= FIFTH_FORMAT {
                        (map.modes, rest) = postcard::take_from_bytes(rest)?;
                    }
                    if *format > FIFTH_FORMAT {
                        (Arc::make_mut(&mut map.modes).indexes, rest) = postcard::take_from_bytes(rest)?;
                    }
                    if *format > SIXTH_FORMAT {
                        (Arc::make_mut(&mut map.modes).sites, rest) = postcard::take_from_bytes(rest)?;
                    }
                    if *format > SEVENTH_FORMAT {
                        let tables;
                        (tables, rest) = postcard::take_from_bytes(rest)?;
                        Arc::make_mut(&mut map.modes).add_decoded(tables);
                        (Arc::make_mut(&mut map.access).signing_keys, rest) =
                            postcard::take_from_bytes(rest)?;
                    }
                    Ok((map, rest))
                })
            }
            MAP_FORMAT => {
                check_readable(body)?;
                sections::decode(body)
            }
            other => return Err(BadMap::Version(other)),
        };
        let Ok((map, [])) = decoded else { return Err(BadMap::Body) };
        map.check()?;
        // `postcard` accepts several encodings of one number. In a cluster map only the shortest one is
        // valid, and only the oldest format that has room for the map, so that equal maps have equal bytes.
        if map.encode() != bytes {
            return Err(BadMap::Body);
        }
        Ok(map)
    }
}
