//! The permit of an HTTP connection at its port.

use std::sync::{Arc, OnceLock};

use axum::http::StatusCode;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::problem::Problem;
use crate::net::permit::ConnectionPermit;

/// From the first request for keys on, no new connection replaces this one.
pub struct ClientPermit {
    at_port: Option<ConnectionPermit>,
    kept: OnceLock<Option<OwnedSemaphorePermit>>,
}

impl ClientPermit {
    pub fn new(at_port: Option<ConnectionPermit>) -> ClientPermit {
        ClientPermit { at_port, kept: OnceLock::new() }
    }

    pub fn is_kept(&self) -> bool {
        self.kept.get().is_some()
    }

    /// Keeps the connection of a port that serves only clients of keys.
    pub fn keep(&self) {
        self.keep_with(None);
    }

    /// Keeps the connection if one of `permits` is free.
    pub fn keep_within(&self, permits: &Arc<Semaphore>) -> Result<(), Problem> {
        if !self.is_kept() {
            let why = "this node has as many connections of HTTP clients as it may have; nothing was applied";
            let permit = permits.clone().try_acquire_owned();
            self.keep_with(Some(permit.map_err(|_| Problem::new(StatusCode::SERVICE_UNAVAILABLE, why))?));
        }
        Ok(())
    }

    fn keep_with(&self, permit: Option<OwnedSemaphorePermit>) {
        if self.kept.set(permit).is_ok()
            && let Some(at_port) = &self.at_port
        {
            at_port.keep();
        }
    }
}
