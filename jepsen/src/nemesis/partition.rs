//! Faults of the network as a whole: some nodes no longer receive packets from some others.

use std::collections::BTreeMap;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use super::fault::{Act, Fault, Needs};
use super::network::network_of;
use crate::cluster::Cluster;
use crate::edn::Edn;
use crate::network::rules::Pair;

/// Which connections a partition cuts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Between a minority and a majority.
    Halves,
    /// Between one node and all others.
    Isolate,
    /// Between two groups, but in one direction only.
    OneWay,
    /// Between two groups. One more node can talk to both.
    Bridge,
    /// Each node receives packets from a majority, and no two nodes from the same one.
    Ring,
    /// Each direction of each pair with a probability of one half.
    Random,
}

/// All kinds: the name of the nemesis, the keyword in the history, and the kind.
const KINDS: [(&str, &str, Kind); 6] = [
    ("partition-halves", "halves", Kind::Halves),
    ("partition-isolate", "isolate", Kind::Isolate),
    ("partition-one-way", "one-way", Kind::OneWay),
    ("partition-bridge", "bridge", Kind::Bridge),
    ("partition-ring", "ring", Kind::Ring),
    ("partition-random", "random", Kind::Random),
];

/// `partition` draws a kind at each start. `partition-KIND` always makes the same kind.
#[derive(Debug)]
pub struct Partition {
    name: &'static str,
    only: Option<(&'static str, Kind)>,
}

impl Partition {
    /// The partition with this name.
    #[must_use]
    pub fn by_name(name: &str) -> Option<Partition> {
        if name == "partition" {
            return Some(Partition { name: "partition", only: None });
        }
        let (name, word, kind) = KINDS.into_iter().find(|(full, ..)| *full == name)?;
        Some(Partition { name, only: Some((word, kind)) })
    }
}

impl Fault for Partition {
    fn name(&self) -> &'static str {
        self.name
    }

    fn needs(&self) -> Needs {
        Needs { root: true, ..Needs::default() }
    }

    fn is_steady(&self) -> bool {
        true
    }

    fn start<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            let (_, word, kind) = KINDS[rng.random_range(0..KINDS.len())];
            let (word, kind) = self.only.unwrap_or((word, kind));
            let members = cluster.members();
            let pairs = cut_pairs(kind, members.len(), rng);
            let pairs: Vec<Pair> = pairs.into_iter().map(|(from, to)| (members[from], members[to])).collect();
            let deaf = deaf(cluster, &pairs);
            network_of(cluster)?.block(self.name, pairs).await?;
            Ok(Edn::map([("partition", Edn::keyword(word)), ("deaf", deaf)]))
        })
    }

    fn stop<'a>(&'a mut self, cluster: &'a mut Cluster, _: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            if let Some(network) = cluster.network() {
                network.clear(self.name).await?;
            }
            Ok(Edn::Map(Vec::new()))
        })
    }
}

/// For each node, the nodes whose packets it does not receive. Jepsen calls this a grudge.
fn deaf(cluster: &Cluster, pairs: &[Pair]) -> Edn {
    let mut by_receiver: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (from, to) in pairs {
        by_receiver.entry(*to).or_default().push(*from);
    }
    let name = |node: usize| Edn::Str(cluster.names()[node].clone());
    let entry = |(to, from): (usize, Vec<usize>)| (name(to), Edn::Set(from.into_iter().map(name).collect()));
    Edn::Map(by_receiver.into_iter().map(entry).collect())
}

/// The pairs `(from, to)` that are cut, sorted. With three nodes or more at least one pair is cut.
#[must_use]
pub fn cut_pairs(kind: Kind, nodes: usize, rng: &mut StdRng) -> Vec<Pair> {
    let mut order: Vec<usize> = (0..nodes).collect();
    order.shuffle(rng);
    let minority = nodes / 2;
    let mut pairs = match kind {
        Kind::Halves => both_ways(cross(&order[..minority], &order[minority..])),
        Kind::Isolate => both_ways(cross(&order[..nodes.min(1)], &order[nodes.min(1)..])),
        Kind::OneWay => {
            // The packets from the first group to the second one are dropped. Both groups may have any size.
            let cut = rng.random_range(1..nodes.max(2)).min(nodes);
            cross(&order[..cut], &order[cut..])
        }
        Kind::Bridge => {
            let others = &order[nodes.min(1)..];
            both_ways(cross(&others[..others.len() / 2], &others[others.len() / 2..]))
        }
        Kind::Ring => ring(&order),
        Kind::Random => {
            let all: Vec<Pair> =
                both_ways(cross(&order, &order)).into_iter().filter(|(from, to)| from != to).collect();
            let some: Vec<Pair> = all.iter().copied().filter(|_| rng.random_bool(0.5)).collect();
            if some.is_empty() { all } else { some }
        }
    };
    pairs.sort_unstable();
    pairs.dedup();
    pairs
}

/// The nodes stand in a circle. Each node receives packets only from its nearest neighbours. Together with
/// the node itself they are a majority.
fn ring(order: &[usize]) -> Vec<Pair> {
    let nodes = order.len();
    let reach = (nodes / 2).div_ceil(2);
    let is_far = |a: usize, b: usize| {
        let distance = a.abs_diff(b);
        distance.min(nodes - distance) > reach
    };
    let positions = (0..nodes).flat_map(|a| (0..nodes).map(move |b| (a, b)));
    positions.filter(|(a, b)| is_far(*a, *b)).map(|(a, b)| (order[a], order[b])).collect()
}

/// Each node of `from` with each node of `to`.
pub(super) fn cross(from: &[usize], to: &[usize]) -> Vec<Pair> {
    from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to))).collect()
}

/// The pairs, and the same pairs in the other direction.
pub(super) fn both_ways(mut pairs: Vec<Pair>) -> Vec<Pair> {
    let back: Vec<Pair> = pairs.iter().map(|(from, to)| (*to, *from)).collect();
    pairs.extend(back);
    pairs
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    /// From how many of 5 nodes `to` receives packets, including itself.
    fn heard(pairs: &[Pair], to: usize) -> usize {
        5 - pairs.iter().filter(|(_, t)| *t == to).count()
    }

    #[test]
    fn each_kind_cuts_what_it_says() {
        for seed in 0..50 {
            let rng = &mut StdRng::seed_from_u64(seed);
            let sorted = |kind, rng: &mut StdRng| {
                let pairs = cut_pairs(kind, 5, rng);
                let mut heard: Vec<usize> = (0..5).map(|to| heard(&pairs, to)).collect();
                heard.sort_unstable();
                assert!(pairs.iter().all(|(a, b)| a != b));
                heard
            };
            assert_eq!(sorted(Kind::Halves, rng), [2, 2, 3, 3, 3]);
            assert_eq!(sorted(Kind::Isolate, rng), [1, 4, 4, 4, 4]);
            assert_eq!(sorted(Kind::Bridge, rng), [3, 3, 3, 3, 5]);
            assert_eq!(sorted(Kind::Ring, rng), [3, 3, 3, 3, 3]);
            let one_way = cut_pairs(Kind::OneWay, 5, rng);
            assert!(!one_way.is_empty() && one_way.iter().all(|(a, b)| !one_way.contains(&(*b, *a))));
            assert!(!cut_pairs(Kind::Random, 5, rng).is_empty());
        }
    }

    #[test]
    fn small_clusters_fall_apart_too() {
        let rng = &mut StdRng::seed_from_u64(1);
        for (_, _, kind) in KINDS {
            assert!(cut_pairs(kind, 1, rng).is_empty());
            let _ = cut_pairs(kind, 2, rng);
            let _ = cut_pairs(kind, 3, rng);
        }
    }
}
