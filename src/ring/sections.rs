//! The body of a cluster map in format 9: the level of the cluster, the number of sections, and the sections. Each section has
//! a tag of one byte, a length, and one part of the map in `postcard`.
//!
//! A new part of the map gets the next tag, and needs no new format. It does need a new level, below which [`ClusterMap::check`]
//! refuses it, because a node can't pass on what it does not know. The bytes of a section that a release has written never change.
//!
//! Invariants. `src/ring/format.rs` checks them by encoding each map that it has decoded:
//! 1. The sections are in the order of their tags, and each tag is known and occurs once.
//! 2. A part that is empty has no section. So a new part does not change the bytes of maps without it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::access::Access;
use super::histories::Fate;
use super::layout::ClusterMap;
use super::modes::Modes;
use super::release::ReleaseLevel;
use crate::dynamodb::table::Table;
use crate::types::ids::{KeyspaceId, LogId};

/// The fields that format 2 has: members, owners, keyspaces and plans. Each map has this section.
const BASE: u8 = 1;
/// The weights and zones that an abort restores.
const FORMER: u8 = 2;
/// Users, tokens and audits, and whether logins are required.
const ACCESS: u8 = 3;
const FEEDS: u8 = 4;
const RESTORING: u8 = 5;
const INDEXES: u8 = 6;
const SITES: u8 = 7;
const TABLES: u8 = 8;
const SIGNING_KEYS: u8 = 9;
/// The tables whose schemas only JSON can hold. They are not in [`TABLES`].
const EXTENDED_TABLES: u8 = 10;
const HISTORIES: u8 = 11;
const RESTORES: u8 = 12;
/// The logs whose keyspaces are kept, and those that are discarded.
const FATES: u8 = 13;
const DROPPED_ENDS: u8 = 15;
/// The requests of nodes, the hold on them, and what the nodes have last done by themselves.
const AUTOMATION: u8 = 16;
const QUOTAS: u8 = 17;
const RESTORED: u8 = 18;
const DISK_FLOORS: u8 = 19;
/// The drops and revocations that some members have not heard of.
const NOTICES: u8 = 21;
/// The keyspaces that grow with the cluster.
const UNCHOSEN: u8 = 22;
/// The logs and streams that may lack their last changes.
const GAPS: u8 = 24;

/// The encoded parts, by their tags.
struct Sections(BTreeMap<u8, Bytes>);

impl Sections {
    fn put<T: Serialize + Default + PartialEq>(&mut self, tag: u8, part: &T) -> postcard::Result<()> {
        if *part != T::default() {
            self.0.insert(tag, postcard::to_stdvec(part)?.into());
        }
        Ok(())
    }

    fn get<T: DeserializeOwned + Default>(&self, tag: u8) -> postcard::Result<T> {
        self.0.get(&tag).map_or_else(|| Ok(T::default()), |bytes| postcard::from_bytes(bytes))
    }
}

/// Appends the body of a map to `head`.
pub(super) fn encode(map: &ClusterMap, head: Vec<u8>) -> postcard::Result<Vec<u8>> {
    let Modes { feeds, restoring, indexes, sites, tables, histories, restores, quotas, restored, unchosen } =
        &*map.modes;
    let mut sections = Sections([(BASE, postcard::to_stdvec(map)?.into())].into());
    if let Some(change) = &map.plans.change {
        sections.put(FORMER, &change.former)?;
    }
    sections.put(ACCESS, &*map.access)?;
    sections.put(FEEDS, feeds)?;
    sections.put(RESTORING, restoring)?;
    sections.put(INDEXES, indexes)?;
    sections.put(SITES, sites)?;
    let mut plain = tables.clone();
    let extended =
        plain.extract_if(.., |_, table| table.is_extended()).map(|(id, table)| (id, table.to_json()));
    sections.put(EXTENDED_TABLES, &BTreeMap::from_iter(extended))?;
    sections.put(TABLES, &plain)?;
    sections.put(SIGNING_KEYS, &map.access.signing_keys)?;
    sections.put(HISTORIES, histories)?;
    sections.put(RESTORES, restores)?;
    let fates = histories.logs.iter().filter_map(|(id, log)| Some((*id, log.fate.clone()?)));
    sections.put(FATES, &BTreeMap::from_iter(fates))?;
    sections.put(DROPPED_ENDS, &histories.dropped_ends)?;
    sections.put(AUTOMATION, &map.plans.automation)?;
    sections.put(QUOTAS, quotas)?;
    sections.put(RESTORED, restored)?;
    sections.put(NOTICES, &map.plans.notices)?;
    sections.put(UNCHOSEN, unchosen)?;
    sections.put(GAPS, &histories.gaps())?;
    sections.put(DISK_FLOORS, &map.plans.floors)?;
    postcard::to_extend(&(map.level, sections.0), head)
}

/// Returns the map, which is not checked yet, and the bytes behind it.
pub(super) fn decode(body: &[u8]) -> postcard::Result<(ClusterMap, &[u8])> {
    let ((level, parts), rest) = postcard::take_from_bytes::<(ReleaseLevel, _)>(body)?;
    let sections = Sections(parts);
    let base = sections.0.get(&BASE).ok_or(postcard::Error::DeserializeUnexpectedEnd)?;
    let mut map: ClusterMap = postcard::from_bytes(base)?;
    if let Some(change) = &mut map.plans.change {
        change.former = sections.get(FORMER)?;
    }
    map.plans.automation = sections.get(AUTOMATION)?;
    map.plans.floors = sections.get(DISK_FLOORS)?;
    map.plans.notices = sections.get(NOTICES)?;
    let access = Access { signing_keys: sections.get(SIGNING_KEYS)?, ..sections.get(ACCESS)? };
    let mut modes = Modes {
        feeds: sections.get(FEEDS)?,
        restoring: sections.get(RESTORING)?,
        indexes: sections.get(INDEXES)?,
        sites: sections.get(SITES)?,
        tables: BTreeMap::new(),
        histories: sections.get(HISTORIES)?,
        restores: sections.get(RESTORES)?,
        quotas: sections.get(QUOTAS)?,
        restored: sections.get(RESTORED)?,
        unchosen: sections.get(UNCHOSEN)?,
    };
    let mut fates: BTreeMap<LogId, Fate> = sections.get(FATES)?;
    for (id, log) in &mut modes.histories.logs {
        log.fate = fates.remove(id);
    }
    modes.histories.dropped_ends = sections.get(DROPPED_ENDS)?;
    modes.histories.set_gaps(&sections.get(GAPS)?);
    let mut tables: BTreeMap<KeyspaceId, Arc<Table>> = sections.get(TABLES)?;
    for (id, json) in sections.get::<BTreeMap<KeyspaceId, String>>(EXTENDED_TABLES)? {
        tables.insert(id, serde_json::from_str(&json).map_err(|_| postcard::Error::SerdeDeCustom)?);
    }
    modes.add_decoded(tables);
    Ok((ClusterMap { level, access: Arc::new(access), modes: Arc::new(modes), ..map }, rest))
}
