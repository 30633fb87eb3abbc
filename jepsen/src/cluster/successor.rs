//! Gives the id of a node to an empty disk, while the old process still exists.

use std::net::SocketAddr;

use rustix::process::Signal;

use super::members::PORTS_APART;
use super::{Cluster, Node, READY_WITHIN};
use crate::system::Error;

/// The old process serves clients at ports that are lower by this number. Its successor has the usual ones.
const PORTS_ASIDE: u16 = 1_000;

impl Cluster {
    /// Starts the node of a founder again as a process that this cluster does not manage, and pauses that
    /// when it is ready. It keeps the data and the address for peers. Then the node starts on an empty disk,
    /// with a new address. Returns the old process, which is killed when it is dropped.
    ///
    /// # Errors
    ///
    /// A process can't be started, or the old one does not become ready.
    pub async fn start_successor(&mut self, node: usize) -> Result<Node, Error> {
        self.kill(node).await;
        let mut old = self.nodes[node].twin("old-data");
        for address in [&mut old.client, &mut old.http, &mut old.front_end] {
            address.set_port(address.port() - PORTS_ASIDE);
        }
        // An earlier turn may have failed halfway.
        let _ = std::fs::remove_dir_all(old.data_from_outside());
        std::fs::rename(self.nodes[node].data_from_outside(), old.data_from_outside())
            .map_err(|error| Error::io("moving a data directory", error))?;
        let contacts = self.members().into_iter().filter(|other| *other != node);
        let contacts = Vec::from_iter(contacts.map(|other| self.nodes[other].peer.to_string()));
        let bootstrap = format!("join = {contacts:?}\n");

        std::mem::swap(&mut self.nodes[node], &mut old);
        let started = self.start_with(node, &bootstrap).await;
        std::mem::swap(&mut self.nodes[node], &mut old);
        old.signal(Signal::STOP);

        let peer = self.nodes[node].peer;
        self.nodes[node].peer = SocketAddr::new(peer.ip(), peer.port() + PORTS_APART);
        self.start_with(node, &bootstrap).await.and(started).map(|()| old)
    }

    async fn start_with(&mut self, node: usize, bootstrap: &str) -> Result<(), Error> {
        self.configure_with(node, bootstrap)?;
        self.start_node(node).await?;
        self.wait_ready(READY_WITHIN).await
    }
}
