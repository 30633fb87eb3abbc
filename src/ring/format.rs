//! The stored form of the cluster map, which is also sent to other nodes: the marker `M`, a format version and a
//! `postcard` body. Equal maps have equal bytes.
//!
//! Maps are written in format 9 (`src/ring/sections.rs`), which takes new parts without a further format. Only the
//! first map of a cluster has format 1, because the cluster id is a hash of these bytes.
//!
//! The other formats are only read. Format 1 has no plans, and one list of owners for each partition. Format 2 has
//! plans. Format 3 begins with the level of the cluster, and may end with the weights and zones that an abort
//! restores. Each later format appends a part: 4 users and rights, 5 the modes of keyspaces, 6 indexes, 7 sites,
//! and 8 DynamoDB tables and the keys for signed requests.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::access::Access;
use super::founding::FIRST_MAP;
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
/// The newest format of a map without a level.
const SECOND_FORMAT: u8 = 2;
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
    /// The map in format 1, if it is a first map.
    fn of(map: &'a ClusterMap) -> Option<FirstMap<'a>> {
        let Layout { version, members, owners: Owners::First(owners) } = &map.layout else { return None };
        let layout = FirstLayout { version: *version, members: members.into(), owners: owners.into() };
        let is_plain = *map.plans == Plans::default()
            && *map.access == Access::default()
            && *map.modes == Modes::default();
        (map.version == FIRST_MAP && map.level == ReleaseLevel::FIRST && is_plain).then(|| FirstMap {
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
            None => sections::encode(self, vec![MAP_MARKER, MAP_FORMAT]),
        };
        // Encoding can't fail: a Vec grows as needed, and serializing these types never returns an error.
        encoded.expect("a Vec takes any serializable body")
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
        // valid, so that equal maps have equal bytes.
        if (*format == MAP_FORMAT || map.version == FIRST_MAP) && map.encode() != bytes {
            return Err(BadMap::Body);
        }
        Ok(map)
    }
}
