//! Judges a group of lists as Elle does (Kingsbury and Alvaro, 2020). No element is appended to a list twice, so a list shows the
//! order of its writes. The history is strictly serializable if these dependencies have no cycle:
//!
//! | edge | the second transaction |
//! | --- | --- |
//! | `ww` | appended the next element after that of the first |
//! | `wr` | read a list that ends with the element of the first |
//! | `rw` | appended the next element to a list that the first read |
//! | `real-time` | began after the first was acknowledged |
//!
//! An append is a put of the whole list, on the condition that it is unchanged. So a writer has read each list that it writes, and
//! the place of its element is known even if nobody reads it. A transaction with an unknown outcome counts as committed if one of
//! its elements was read. Whether a refusal had a reason is not checked.

use std::collections::{BTreeMap, BTreeSet};

use super::cycles::Graph;
use super::operation::{Breach, Operation};

/// A key, and an element of its list.
type Append = (u64, i64);
/// The position of the transaction that made each append, among the committed ones.
type Writers = BTreeMap<Append, usize>;
/// The longest version of each list.
type Orders = BTreeMap<u64, Vec<i64>>;

pub fn check<'a>(operations: &[&'a Operation]) -> Result<(), Breach<'a>> {
    let committed = committed(operations);
    let mut writers = Writers::new();
    for (position, writer) in committed.iter().enumerate() {
        writers.extend(appends(writer).map(|append| (append, position)));
    }
    for reader in &committed {
        check_elements(reader, &writers, operations)?;
    }
    let orders = orders(&committed)?;
    let Some(cycle) = dependencies(&committed, &writers, &orders).shortest_cycle() else { return Ok(()) };
    let kinds: Vec<&str> = cycle.iter().map(|edge| edge.kind).collect();
    let operations = cycle.iter().map(|edge| committed[edge.from]).collect();
    Err(Breach { problem: format!("cycle of {}", kinds.join(", ")), operations })
}

fn appends(writer: &Operation) -> impl Iterator<Item = Append> {
    writer.writes.iter().map(|(key, element)| (*key, *element))
}

fn seen_by(reader: &Operation) -> impl Iterator<Item = Append> {
    reader.reads.iter().flat_map(|(key, list)| list.iter().map(move |element| (*key, *element)))
}

fn committed<'a>(operations: &[&'a Operation]) -> Vec<&'a Operation> {
    let answered = operations.iter().copied().filter(|one| one.is_done());
    let seen: BTreeSet<Append> = answered.flat_map(seen_by).collect();
    let possible = operations.iter().copied().filter(|one| one.may_have_happened());
    possible.filter(|one| one.is_done() || appends(one).any(|append| seen.contains(&append))).collect()
}

fn check_elements<'a>(
    reader: &'a Operation,
    writers: &Writers,
    all: &[&'a Operation],
) -> Result<(), Breach<'a>> {
    let mut seen = BTreeSet::new();
    for (key, element) in seen_by(reader) {
        let is_new = seen.insert((key, element));
        if is_new && writers.contains_key(&(key, element)) {
            continue;
        }
        let writer = all.iter().copied().find(|one| one.writes.get(&key) == Some(&element));
        let problem = match writer {
            None => format!("garbage read: nobody appended {element} to list {key}"),
            Some(_) if is_new => format!("aborted read: list {key} has {element}"),
            Some(_) => format!("duplicate: list {key} has {element} twice"),
        };
        return Err(Breach { problem, operations: writer.into_iter().chain([reader]).collect() });
    }
    Ok(())
}

/// Each version that was read or written must be a prefix of the longest one.
fn orders<'a>(committed: &[&'a Operation]) -> Result<Orders, Breach<'a>> {
    let mut orders = Orders::new();
    for operation in committed {
        for (key, list) in &operation.reads {
            let version: Vec<i64> = list.iter().chain(operation.writes.get(key)).copied().collect();
            let longest = orders.entry(*key).or_default();
            if version.starts_with(longest) {
                *longest = version;
            } else if !longest.starts_with(&version) {
                let problem = format!("lost append: list {key} was both {longest:?} and {version:?}");
                return Err(Breach { problem, operations: vec![*operation] });
            }
        }
    }
    Ok(orders)
}

fn dependencies(committed: &[&Operation], writers: &Writers, orders: &Orders) -> Graph {
    let mut graph = Graph::new(committed.len());
    for (key, order) in orders {
        for pair in order.windows(2) {
            graph.add(writers[&(*key, pair[0])], writers[&(*key, pair[1])], "ww");
        }
    }
    for (position, operation) in committed.iter().enumerate() {
        for (key, list) in &operation.reads {
            if let Some(last) = list.last() {
                graph.add(writers[&(*key, *last)], position, "wr");
            }
            if let Some(next) = orders[key].get(list.len()) {
                graph.add(position, writers[&(*key, *next)], "rw");
            }
        }
        for (later, other) in committed.iter().enumerate() {
            if operation.precedes(other) {
                graph.add(position, later, "real-time");
            }
        }
    }
    graph
}
