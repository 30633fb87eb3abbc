//! Which nodes a fault hits: drawn at random, as Jepsen draws them.

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use crate::cluster::Cluster;
use crate::edn::Edn;
use crate::system::Error;

/// The nodes that a fault hits.
#[derive(Debug, Clone)]
pub struct Victims {
    /// How many were drawn: `one`, `minority`, `majority` or `all`.
    pub share: &'static str,
    /// The nodes' numbers, from 0, in order.
    pub nodes: Vec<usize>,
}

impl Victims {
    /// One node, a minority, a majority or all of `cluster_size` nodes, taken from `candidates`. There are
    /// fewer if there are not enough candidates.
    fn draw(rng: &mut StdRng, candidates: &[usize], cluster_size: usize) -> Victims {
        let minority = cluster_size.saturating_sub(1) / 2;
        let (share, count) = match rng.random_range(0..4) {
            0 => ("one", 1),
            1 => ("minority", minority.max(1)),
            2 => ("majority", cluster_size / 2 + 1),
            _ => ("all", cluster_size),
        };
        Victims { share, nodes: choose(rng, candidates, count) }
    }

    /// Draws from all members, whether they run or not.
    pub fn any(cluster: &Cluster, rng: &mut StdRng) -> Victims {
        let all = cluster.members();
        Victims::draw(rng, &all, all.len())
    }

    /// Draws from the members that run and are not paused.
    ///
    /// # Errors
    ///
    /// There is no such node.
    pub fn active(cluster: &Cluster, rng: &mut StdRng) -> Result<Victims, Error> {
        Victims::among(&cluster.active(), cluster, rng)
    }

    /// Draws from some of the cluster's nodes.
    ///
    /// # Errors
    ///
    /// `candidates` is empty.
    pub fn among(candidates: &[usize], cluster: &Cluster, rng: &mut StdRng) -> Result<Victims, Error> {
        let victims = Victims::draw(rng, candidates, cluster.members().len());
        if victims.nodes.is_empty() { Err(no_node()) } else { Ok(victims) }
    }

    /// The value of an event: the share under the name `field`, and the nodes' names.
    pub fn to_edn(&self, field: &str, cluster: &Cluster) -> Edn {
        Edn::map([(field, Edn::keyword(self.share)), ("nodes", names(cluster, &self.nodes))])
    }
}

/// Draws `count` of the candidates, in order; all of them if there are fewer.
pub fn choose(rng: &mut StdRng, candidates: &[usize], count: usize) -> Vec<usize> {
    let mut nodes = candidates.to_vec();
    nodes.shuffle(rng);
    nodes.truncate(count);
    nodes.sort_unstable();
    nodes
}

/// The error of a fault that found no node to hit.
pub fn no_node() -> Error {
    Error::Unable("no node is running that could be hit".into())
}

/// The names of nodes, for an event's value.
pub fn names(cluster: &Cluster, nodes: &[usize]) -> Edn {
    Edn::vector(cluster.names_of(nodes))
}

/// Starts nodes that a fault has stopped, and gives the value of the event.
///
/// # Errors
///
/// A node can't be started.
pub async fn start_again(cluster: &mut Cluster, nodes: &[usize]) -> Result<Edn, Error> {
    for node in nodes {
        cluster.start_node(*node).await?;
    }
    Ok(Edn::map([("started", names(cluster, nodes))]))
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    #[test]
    fn as_many_nodes_are_drawn_as_the_share_says() {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..100 {
            let Victims { share, nodes } = Victims::draw(&mut rng, &[0, 1, 2, 3, 4], 5);
            let expected = match share {
                "one" => 1,
                "minority" => 2,
                "majority" => 3,
                _ => 5,
            };
            assert_eq!(nodes.len(), expected, "{share}");
            assert!(nodes.is_sorted());
        }
        assert!(Victims::draw(&mut rng, &[], 5).nodes.is_empty());
    }
}
