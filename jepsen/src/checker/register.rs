//! The operations of a register, and the versions that they wrote or read.
//!
//! Each write makes a version. If all values are unique, the value identifies the version. Deletions all
//! leave `nil`, and can be distinguished by their stamps only.
//!
//! In an atomic register reads see only one stamp of each write ([`Naming::Stamped`]): the acknowledged one, or
//! any one if the outcome is unknown.
//!
//! With smaller quorums a read may also see a stamp that the write gave up for a greater one. There an
//! acknowledged write may have made any version of its value with a stamp up to the acknowledged one, and a write
//! with an unknown outcome any version of its value.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Display, Formatter};

use super::value::Val;
use crate::history::{History, Kind, Operation};

/// A read that was answered, or a write that happened or may have happened.
#[derive(Debug, Clone)]
pub(super) struct RegOp {
    pub(super) write: bool,
    pub(super) value: Val,
    /// The stamp that the client was told, if there was a successful answer with a stamp.
    pub(super) stamp: Option<i64>,
    /// The index of the invocation plus one. 0 stands for the time before the history.
    pub(super) begin: u64,
    /// The index of the completion plus one. `u64::MAX` if the outcome is unknown.
    pub(super) end: u64,
    /// The times of both events, in nanoseconds.
    pub(super) began: u64,
    pub(super) ended: u64,
    /// The number of the client (`:client`), or of the process if there is none.
    pub(super) client: i64,
}

impl RegOp {
    fn of(op: &Operation) -> Option<Self> {
        let ok = op.outcome == Kind::Ok;
        let (write, value) = match op.f.as_str() {
            "read" if ok && !op.extra.contains_key("replica") => (false, Val::of(&op.output)),
            "write" if op.may_have_happened() => (true, Val::of(&op.input)),
            "delete" if op.may_have_happened() => (true, Val::Nil),
            _ => return None,
        };
        Some(Self {
            write,
            value,
            stamp: if ok { op.number("stamp") } else { None },
            begin: op.begin + 1,
            end: if ok { op.end.saturating_add(1) } else { u64::MAX },
            began: op.began,
            ended: op.ended,
            client: op.number("client").unwrap_or_else(|| i64::try_from(op.process).unwrap_or(i64::MAX)),
        })
    }

    /// Whether the operation was acknowledged or answered.
    pub(super) fn sure(&self) -> bool {
        self.end != u64::MAX
    }

    /// Whether this is a read that found nothing, not even a tombstone.
    pub(super) fn found_nothing(&self) -> bool {
        !self.write && self.value == Val::Nil && self.stamp == Some(0)
    }
}

/// The index of the event at a position of `begin` or `end`. `None` if there is no event.
pub(super) fn event(place: u64) -> Option<u64> {
    place.checked_sub(1).filter(|_| place != u64::MAX)
}

/// The register operations of each key, in the order of their invocations.
pub(super) fn registers(history: &History) -> BTreeMap<u64, Vec<RegOp>> {
    let mut keys: BTreeMap<u64, Vec<RegOp>> = BTreeMap::new();
    for op in history.operations() {
        if let Some(own) = RegOp::of(&op) {
            keys.entry(op.key).or_default().push(own);
        }
    }
    keys
}

/// What identifies a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Naming {
    /// The value alone.
    Plain,
    /// The value and the stamp. Each write makes at most one version.
    Stamped,
    /// The value, and for `nil` also the stamp.
    Tombs,
}

/// What identifies a version.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version {
    pub(super) value: Val,
    /// The stamp, or 0 if stamps do not identify versions.
    pub(super) stamp: i64,
}

impl Version {
    /// The version before all writes.
    pub(super) const NOTHING: Self = Self { value: Val::Nil, stamp: 0 };

    pub(super) fn of(op: &RegOp, naming: Naming) -> Self {
        let told = match naming {
            Naming::Plain => false,
            Naming::Stamped => true,
            Naming::Tombs => op.value == Val::Nil,
        };
        Self { value: op.value.clone(), stamp: if told { op.stamp.unwrap_or(0) } else { 0 } }
    }
}

impl Display for Version {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.stamp {
            0 => self.value.fmt(f),
            stamp => write!(f, "{} at stamp {stamp}", self.value),
        }
    }
}

/// Everything that the operations tell about one version.
#[derive(Debug, Clone)]
pub(super) struct Evidence {
    pub(super) version: Version,
    /// When the first write began that may have made this version. `None` if no write can have made it.
    pub(super) born: Option<u64>,
    /// When the write that made it was acknowledged. `u64::MAX` if that is unknown.
    pub(super) acked: u64,
    /// When the first of its operations ended.
    pub(super) first_end: u64,
    /// When the last of its operations began.
    pub(super) last_begin: u64,
}

impl Evidence {
    /// The indices of the events that concern this version.
    pub(super) fn events(&self) -> Vec<u64> {
        [self.born.unwrap_or(0), self.first_end, self.last_begin].into_iter().filter_map(event).collect()
    }
}

impl Display for Evidence {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let at = |place| event(place).map_or_else(|| "-".to_owned(), |index| index.to_string());
        write!(
            f,
            "{} (write begun at event {}, first end {}, last begin {})",
            self.version,
            self.born.map_or_else(|| "-".to_owned(), at),
            at(self.first_end),
            at(self.last_begin),
        )
    }
}

/// The writes of one value, and when they may have made a version.
#[derive(Default)]
struct Births {
    /// When the first write with an unknown outcome began.
    unknown: Option<u64>,
    /// The stamps of the acknowledged writes, greatest first. Each has the earliest beginning of all writes
    /// up to this one.
    acked: Vec<(i64, u64)>,
}

impl Births {
    fn by_value(ops: &[RegOp]) -> BTreeMap<&Val, Self> {
        let mut births: BTreeMap<&Val, Self> = BTreeMap::new();
        for op in ops.iter().filter(|op| op.write) {
            let own = births.entry(&op.value).or_default();
            if op.sure() {
                own.acked.push((op.stamp.unwrap_or(i64::MAX), op.begin));
            } else {
                own.unknown = Some(own.unknown.map_or(op.begin, |first| first.min(op.begin)));
            }
        }
        for own in births.values_mut() {
            own.acked.sort_unstable_by_key(|(stamp, begin)| (std::cmp::Reverse(*stamp), *begin));
            let mut first = u64::MAX;
            for (_, begin) in &mut own.acked {
                first = first.min(*begin);
                *begin = first;
            }
        }
        births
    }

    fn of(&self, stamp: i64) -> Option<u64> {
        let up_to = self.acked.partition_point(|(own, _)| *own >= stamp);
        let acked = up_to.checked_sub(1).and_then(|at| self.acked.get(at)).map(|(_, begin)| *begin);
        self.unknown.into_iter().chain(acked).min()
    }
}

/// All versions that were acknowledged or read.
pub(super) fn versions_of(ops: &[RegOp], naming: Naming) -> Vec<Evidence> {
    let births = Births::by_value(ops);
    let mut versions: BTreeMap<Version, Evidence> = BTreeMap::new();
    let nothing =
        Evidence { version: Version::NOTHING, born: Some(0), acked: 0, first_end: 0, last_begin: 0 };
    versions.insert(Version::NOTHING, nothing);
    for op in ops.iter().filter(|op| op.sure()) {
        let version = Version::of(op, naming);
        let evidence = versions.entry(version).or_insert_with_key(|version| Evidence {
            version: version.clone(),
            born: births.get(&op.value).and_then(|births| births.of(version.stamp)),
            acked: u64::MAX,
            first_end: u64::MAX,
            last_begin: 0,
        });
        if op.write {
            // This write surely made the version, so other writes that may have made it no longer count.
            let begin =
                if evidence.acked == u64::MAX { op.begin } else { op.begin.min(evidence.born.unwrap_or(0)) };
            evidence.born = Some(begin);
            evidence.acked = evidence.acked.min(op.end);
        }
        evidence.first_end = evidence.first_end.min(op.end);
        evidence.last_begin = evidence.last_begin.max(op.begin);
    }
    if naming == Naming::Stamped {
        assign_unknown_writes(ops, versions.values_mut().filter(|evidence| evidence.acked == u64::MAX));
    }
    for evidence in versions.values_mut() {
        // The write belongs to its version too, even if its end is unknown.
        evidence.last_begin = evidence.last_begin.max(evidence.born.unwrap_or(0));
    }
    versions.into_values().collect()
}

/// Gives each version that was read but never acknowledged its own write with an unknown outcome. If none is
/// left, nobody can have made the version.
///
/// The version that was read first gets the write that began first. Such writes have no end, so no other
/// assignment explains more.
fn assign_unknown_writes<'a>(ops: &[RegOp], unacknowledged: impl Iterator<Item = &'a mut Evidence>) {
    let mut beginnings: BTreeMap<&Val, VecDeque<u64>> = BTreeMap::new();
    for op in ops.iter().filter(|op| op.write && !op.sure()) {
        beginnings.entry(&op.value).or_default().push_back(op.begin);
    }
    let mut unacknowledged: Vec<&mut Evidence> = unacknowledged.collect();
    unacknowledged.sort_unstable_by_key(|evidence| evidence.first_end);
    for evidence in unacknowledged {
        evidence.born = beginnings.get_mut(&evidence.version.value).and_then(VecDeque::pop_front);
    }
}

/// Whether each answer has a stamp.
pub(super) fn told(ops: &[RegOp]) -> bool {
    ops.iter().all(|op| !op.sure() || op.stamp.is_some())
}

/// Whether no two writes made the same version, so that each version has one write.
pub(super) fn unique(ops: &[RegOp], naming: Naming) -> bool {
    let told = |op: &RegOp| match naming {
        Naming::Plain => false,
        Naming::Stamped => true,
        Naming::Tombs => op.value == Val::Nil,
    };
    if ops.iter().any(|op| op.sure() && told(op) && op.stamp.is_none()) {
        return false;
    }
    if naming == Naming::Stamped {
        return true;
    }
    let mut values: Vec<&Val> = ops.iter().filter(|op| op.write).map(|op| &op.value).collect();
    values.sort_unstable();
    let by_stamp = naming != Naming::Plain;
    values.first().is_none_or(|first| **first != Val::Nil || by_stamp)
        && values.windows(2).all(|pair| pair[0] != pair[1] || (by_stamp && *pair[0] == Val::Nil))
}

/// Whether this read found nothing because a tombstone had been purged before. Then its stamp 0 is no
/// anomaly. `greatest` must come from [`tombstones`].
pub(super) fn purged(read: &RegOp, floor: i64, greatest: &[(u64, i64)]) -> bool {
    let begun = greatest.partition_point(|(begin, _)| *begin < read.end);
    let stamp = begun.checked_sub(1).and_then(|at| greatest.get(at)).map(|(_, stamp)| *stamp);
    read.found_nothing() && stamp.is_some_and(|stamp| stamp >= floor)
}

/// The beginnings of all deletions in order. Each has the greatest stamp of all deletions up to this one. A
/// deletion with an unknown outcome may have any stamp.
pub(super) fn tombstones(ops: &[RegOp]) -> Vec<(u64, i64)> {
    let mut greatest = i64::MIN;
    let deletions = ops.iter().filter(|op| op.write && op.value == Val::Nil);
    let mut found: Vec<(u64, i64)> = deletions.map(|op| (op.begin, op.stamp.unwrap_or(i64::MAX))).collect();
    found.sort_unstable();
    for (_, stamp) in &mut found {
        greatest = greatest.max(*stamp);
        *stamp = greatest;
    }
    found
}

/// Whether a purged tombstone may explain one of the reads.
pub(super) fn any_purged(ops: &[RegOp]) -> bool {
    let greatest = tombstones(ops);
    ops.iter().any(|op| purged(op, 0, &greatest))
}
