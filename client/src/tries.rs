//! Lets a retry prefer the endpoints that its request has used least.

use std::sync::Arc;

use crate::endpoint::Endpoint;

/// Counts how often one request was sent to each endpoint.
#[derive(Default)]
pub struct Tries(Vec<(Arc<Endpoint>, u32)>);

impl Tries {
    pub fn add(&mut self, endpoint: &Arc<Endpoint>) {
        match self.0.iter_mut().find(|(known, _)| Arc::ptr_eq(known, endpoint)) {
            Some((_, count)) => *count += 1,
            None => self.0.push((endpoint.clone(), 1)),
        }
    }

    pub fn of(&self, endpoint: &Arc<Endpoint>) -> u32 {
        self.0.iter().find(|(known, _)| Arc::ptr_eq(known, endpoint)).map_or(0, |(_, count)| *count)
    }

    /// Forgets all tries except one of this endpoint. The next attempt then goes to another endpoint first.
    pub fn keep_only(&mut self, address: &str) {
        self.0.retain_mut(|(known, count)| {
            *count = 1;
            &*known.address == address
        });
    }

    pub fn most(&self) -> u32 {
        self.0.iter().map(|(_, count)| *count).max().unwrap_or(0)
    }
}
