//! Finds a shortest cycle in a graph of dependencies between transactions.

use std::collections::{BTreeMap, VecDeque};

#[derive(Debug, Clone, Copy)]
pub struct Edge {
    pub from: usize,
    pub to: usize,
    /// Why `from` must come first.
    pub kind: &'static str,
}

pub struct Graph {
    outgoing: Vec<Vec<Edge>>,
}

impl Graph {
    pub fn new(nodes: usize) -> Graph {
        Graph { outgoing: vec![Vec::new(); nodes] }
    }

    /// A transaction does not depend on itself, so such an edge is left out.
    pub fn add(&mut self, from: usize, to: usize, kind: &'static str) {
        if from != to {
            self.outgoing[from].push(Edge { from, to, kind });
        }
    }

    pub fn shortest_cycle(&self) -> Option<Vec<Edge>> {
        self.unsortable().into_iter().filter_map(|node| self.cycle_through(node)).min_by_key(Vec::len)
    }

    /// The nodes that a topological sort leaves over. They are on a cycle or behind one.
    fn unsortable(&self) -> Vec<usize> {
        let nodes = 0..self.outgoing.len();
        let mut incoming = vec![0_usize; nodes.len()];
        for edge in self.outgoing.iter().flatten() {
            incoming[edge.to] += 1;
        }
        let mut free: Vec<usize> = nodes.clone().filter(|node| incoming[*node] == 0).collect();
        while let Some(node) = free.pop() {
            for edge in &self.outgoing[node] {
                incoming[edge.to] -= 1;
                if incoming[edge.to] == 0 {
                    free.push(edge.to);
                }
            }
        }
        nodes.filter(|node| incoming[*node] > 0).collect()
    }

    /// Searches breadth first for the way back to `start`.
    fn cycle_through(&self, start: usize) -> Option<Vec<Edge>> {
        let mut reached_by: BTreeMap<usize, Edge> = BTreeMap::new();
        let mut queue = VecDeque::from([start]);
        while !reached_by.contains_key(&start) {
            for edge in &self.outgoing[queue.pop_front()?] {
                reached_by.entry(edge.to).or_insert_with(|| {
                    queue.push_back(edge.to);
                    *edge
                });
            }
        }
        let mut cycle = vec![reached_by[&start]];
        while cycle[0].from != start {
            cycle.insert(0, reached_by[&cycle[0].from]);
        }
        Some(cycle)
    }
}
