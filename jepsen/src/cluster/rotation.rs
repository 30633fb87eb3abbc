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
use tokio::time::{Instant, sleep};

use super::Cluster;
use super::secrets::Secrets;
use crate::client::Targets;
use crate::system::Error;
use crate::system::command::blocking;

/// The time before a step is tried again, and between two looks at the nodes.
const POLL: Duration = Duration::from_millis(200);
/// The time before each copy of the key file, in milliseconds. So nodes serve for a while with different files.
const COPY_AFTER_MS: std::ops::Range<u64> = 0..300;

/// A rotation that has begun. It stops when this is dropped.
#[derive(Debug)]
pub(super) struct Rotation {
    /// Gives the id of the new key.
    task: JoinHandle<Result<String, Error>>,
    /// Why the last step was refused.
    refusal: Arc<Mutex<String>>,
}

impl Drop for Rotation {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Steps {
    secrets: Arc<Secrets>,
    /// The client addresses of all machines.
    addresses: Vec<String>,
    targets: Targets,
    refusal: Arc<Mutex<String>>,
    rng: StdRng,
}

impl Steps {
    async fn run(mut self) -> Result<String, Error> {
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

impl Cluster {
    /// Begins to replace the key.
    ///
    /// # Errors
    ///
    /// The cluster has no key, or the last rotation has failed or still goes on.
    pub async fn begin_rotation(&mut self, rng: StdRng) -> Result<(), Error> {
        let secrets = self.secrets.clone().ok_or_else(|| Error::Unable("the cluster has no key".into()))?;
        if self.is_rotating() {
            return Err(Error::Unable("the last rotation still goes on".into()));
        }
        self.new_key().await?;
        let refusal = Arc::<Mutex<String>>::default();
        let addresses = self.nodes.iter().map(|node| node.client.to_string()).collect();
        let steps =
            Steps { secrets, addresses, targets: self.targets.clone(), refusal: refusal.clone(), rng };
        self.rotation = Some(Rotation { task: tokio::spawn(steps.run()), refusal });
        Ok(())
    }

    /// Whether a rotation has steps or copies left.
    #[must_use]
    pub fn is_rotating(&self) -> bool {
        self.rotation.as_ref().is_some_and(|rotation| !rotation.task.is_finished())
    }

    /// Why `quoral key rotate` last refused a step of the present rotation. Empty if it has refused none.
    #[must_use]
    pub fn rotation_refusal(&self) -> String {
        let refusal = self.rotation.as_ref().map(|rotation| &rotation.refusal);
        refusal.map(|why| why.lock().unwrap_or_else(PoisonError::into_inner).clone()).unwrap_or_default()
    }

    /// Waits for the end of the rotation, if there is one. Returns the id of its key.
    async fn new_key(&mut self) -> Result<Option<String>, Error> {
        let Some(mut rotation) = self.rotation.take() else { return Ok(None) };
        let ended = (&mut rotation.task).await;
        ended.map_err(|error| Error::Unable(format!("a rotation failed: {error}")))?.map(Some)
    }

    /// Waits until the last rotation has ended, and each member reports that it accepts only the new key.
    ///
    /// # Errors
    ///
    /// That takes longer than `within`, or the key file could not be copied.
    pub async fn complete_rotation(&mut self, within: Duration) -> Result<(), Error> {
        let end = Instant::now() + within;
        let late = |why| Error::Unable(format!("the key is not replaced after {within:?}: {why}"));
        while self.is_rotating() {
            if Instant::now() > end {
                return Err(late(self.rotation_refusal()));
            }
            sleep(POLL).await;
        }
        let Some(new) = self.new_key().await? else { return Ok(()) };
        for node in self.members() {
            loop {
                match self.key_ids(node).await {
                    Ok(ids) if ids == [&*new] => break,
                    other if Instant::now() > end => {
                        return Err(late(format!("{} has {other:?}, and not {new}", self.nodes[node].name)));
                    }
                    _ => sleep(POLL).await,
                }
            }
        }
        Ok(())
    }

    /// The ids of the keys that a node accepts, by its own report. It uses the first one.
    ///
    /// # Errors
    ///
    /// The node does not answer.
    pub async fn key_ids(&self, node: usize) -> Result<Vec<String>, Error> {
        let status = self.operator.status(node).await?;
        let own = status.nodes.into_iter().find(|one| one.name == self.nodes[node].name);
        Ok(own.and_then(|own| own.security).map(|security| security.keys).unwrap_or_default())
    }
}
