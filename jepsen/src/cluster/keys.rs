//! What an operator does with the key and the users of a secure cluster.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quoral_client::Credentials;
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep};

use super::Cluster;
use super::rotation::{POLL, Rotation, Steps};
use super::secrets::{Secrets, of_operator, search};
use crate::client::servers::Servers;
use crate::system::Error;
use crate::system::command::blocking;

impl Cluster {
    /// The key files, if the cluster is secure.
    #[must_use]
    pub fn secrets(&self) -> Option<&Arc<Secrets>> {
        self.secrets.as_ref()
    }

    /// How an operator logs in.
    pub fn operator_credentials(&self) -> Credentials {
        of_operator(self.secrets.as_deref())
    }

    /// Adds a user who may only read and write one keyspace, or all with `*`, and run scripts if the nodes serve Redis. A cluster
    /// without a key needs no user.
    ///
    /// # Errors
    ///
    /// The user can't be added.
    pub async fn add_worker(&self, keyspace: &'static str) -> Result<Credentials, Error> {
        let Some(secrets) = self.secrets.clone() else { return Ok(Credentials::new()) };
        let endpoint = self.nodes[0].client.to_string();
        let scripts = self.options.redis.map(|_| "--scripts");
        let must_sign = self.options.dynamodb;
        blocking(move || {
            let verb = ["user", "add", "worker", "--read", keyspace, "--write", keyspace];
            let mut added = secrets.as_operator(&endpoint, &[&verb[..], scripts.as_slice()].concat())?;
            if must_sign {
                added = secrets.as_operator(&endpoint, &["user", "token", "add", "worker", "--dynamodb"])?;
            }
            let token = secrets.token_in(&added)?;
            secrets.token.get_or_init(|| token.to_owned());
            Ok(Credentials::new().ca_file(secrets.ca_file()).token(token))
        })
        .await
    }

    /// The nodes' HTTP ports. A secure cluster gets a user who may read their metrics.
    ///
    /// # Errors
    ///
    /// The user can't be added.
    pub async fn add_monitor(&self) -> Result<Servers, Error> {
        let addresses = self.nodes.iter().map(|node| node.http).collect();
        let Some(secrets) = self.secrets.clone() else { return Ok(Servers::new(addresses, None)) };
        let endpoint = self.nodes[self.members()[0]].client.to_string();
        blocking(move || {
            let added = secrets.as_operator(&endpoint, &["user", "add", "observer", "--monitor"])?;
            let token = secrets.token_in(&added)?;
            Ok(Servers::new(addresses, Some((secrets.ca_file(), token.to_owned()))))
        })
        .await
    }

    /// The nodes' Redis or DynamoDB ports, with the login of the user of [`Cluster::add_worker`].
    #[must_use]
    pub fn servers(&self) -> Servers {
        let login =
            self.secrets().and_then(|secrets| Some((secrets.ca_file(), secrets.token.get()?.clone())));
        Servers::new(self.nodes.iter().map(|node| node.front_end).collect(), login)
    }

    /// The logs and data files that contain the token or the text of a private key. Nodes may lose their own disks when the
    /// cluster stops, so this must be called before.
    ///
    /// # Errors
    ///
    /// A file can't be read.
    pub async fn leaks(&self) -> Result<Vec<PathBuf>, Error> {
        let Some(secrets) = &self.secrets else { return Ok(Vec::new()) };
        let pieces = secrets.pieces().clone();
        let paths: Vec<PathBuf> =
            self.nodes.iter().flat_map(|node| [node.log(), node.data_from_outside()]).collect();
        blocking(move || {
            let mut found = Vec::new();
            for path in paths {
                search(&path, &pieces, &mut found)
                    .map_err(|error| Error::io(path.display().to_string(), error))?;
            }
            Ok(found)
        })
        .await
    }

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
