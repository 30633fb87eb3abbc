//! Replaces the cluster key as an operator does it.
//!
//! A task runs `quoral key rotate` three times, and copies the key file to one machine after the other after each step. The
//! command refuses a step until it is safe, for example while a node is down, and the task then tries again. So a rotation goes
//! on during other faults. Clients read the operator's `ca.pem`, which the command replaces.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::secrets::Secrets;
use crate::client::Targets;
use crate::system::Error;
use crate::system::command::blocking;

/// The time before a step is tried again, and between two looks at the nodes.
pub(super) const POLL: Duration = Duration::from_millis(200);
/// The time before each copy of the key file, in milliseconds. So nodes serve for a while with different files.
const COPY_AFTER_MS: std::ops::Range<u64> = 0..300;

/// A rotation that has begun. It stops when this is dropped.
#[derive(Debug)]
pub(super) struct Rotation {
    /// Gives the id of the new key.
    pub(super) task: JoinHandle<Result<String, Error>>,
    /// Why the last step was refused.
    pub(super) refusal: Arc<Mutex<String>>,
}

impl Drop for Rotation {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(super) struct Steps {
    pub(super) secrets: Arc<Secrets>,
    /// The client addresses of all machines.
    pub(super) addresses: Vec<String>,
    pub(super) targets: Targets,
    pub(super) refusal: Arc<Mutex<String>>,
    pub(super) rng: StdRng,
}

impl Steps {
    pub(super) async fn run(mut self) -> Result<String, Error> {
        loop {
            let made = self.step().await;
            let mut machines: Vec<usize> = (0..self.addresses.len()).collect();
            machines.shuffle(&mut self.rng);
            for machine in machines {
                sleep(Duration::from_millis(self.rng.random_range(COPY_AFTER_MS))).await;
                self.secrets.copy_to(machine)?;
            }
            if made["rotation_step"].is_null() {
                return Ok(made["keys"][0]["id"].as_str().unwrap_or_default().to_owned());
            }
        }
    }

    /// Repeats the command until it makes its step. Returns its answer.
    async fn step(&self) -> serde_json::Value {
        loop {
            let endpoints: Vec<&str> = self.targets.now().iter().map(|at| &*self.addresses[*at]).collect();
            let (secrets, endpoints) = (self.secrets.clone(), endpoints.join(","));
            let rotate = move || {
                secrets.quoral(&[
                    "key",
                    "rotate",
                    &secrets.dir().to_string_lossy(),
                    "--endpoints",
                    &endpoints,
                ])
            };
            match blocking(rotate).await {
                Ok(made) => return made,
                Err(error) => {
                    *self.refusal.lock().unwrap_or_else(PoisonError::into_inner) = error.to_string()
                }
            }
            sleep(POLL).await;
        }
    }
}
