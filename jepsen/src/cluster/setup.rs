//! How a cluster is made, started, and removed.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use super::disk::Loop;
use super::membership::{Follower, Membership};
use super::operator::Operator;
use super::regions::zone_of;
use super::secrets::{self, Secrets};
use super::{Cluster, Disk, Isolation, Node, Options, READY_WITHIN, clock, ledger, ports};
use crate::client::Targets;
use crate::network::{self, Network};
use crate::system::command::blocking;
use crate::system::{Error, Machine};

impl Cluster {
    /// Makes a cluster and starts all nodes. Returns when all are ready.
    ///
    /// # Errors
    ///
    /// A node does not become ready, or something that every cluster needs can't be made.
    pub async fn start(options: Options) -> Result<Cluster, Error> {
        let mut cluster = blocking(move || Cluster::make(options)).await?;
        for at in 0..cluster.len() {
            cluster.start_node(at).await?;
        }
        cluster.wait_ready(READY_WITHIN).await?;
        if cluster.options.spares > 0 {
            let follower = Follower {
                operator: cluster.operator.clone(),
                names: cluster.names(),
                http: cluster.nodes.iter().map(|node| node.http).collect(),
                membership: cluster.membership.clone(),
                targets: cluster.targets.clone(),
            };
            cluster.follower = Some(tokio::spawn(follower.run()));
        }
        if cluster.listed.len() < cluster.options.nodes {
            cluster.grow().await?;
        }
        Ok(cluster)
    }

    /// Makes everything that the nodes need, but does not start them. Blocks.
    fn make(mut options: Options) -> Result<Cluster, Error> {
        let ended = ledger::clean();
        if ended > 0 {
            eprintln!("ended {ended} stopped nodes of an earlier run");
        }
        std::fs::create_dir_all(&options.dir).map_err(|error| Error::io("the run's directory", error))?;
        // The paths must be absolute, because programs in a node's namespaces start in the root directory.
        options.dir = absolute(&options.dir)?;
        options.binary = absolute(&options.binary)?;
        options.old_binary = options.old_binary.as_deref().map(absolute).transpose()?;
        let mut left_out = Vec::new();
        if options.isolation == Isolation::Namespaces && !network::in_hub() {
            return Err(Error::Unable("enter_hub was not called before the runtime was made".into()));
        }
        if options.isolation == Isolation::Loopback {
            match Isolation::probe().1 {
                why if why.is_empty() => {
                    left_out.push("network and disk faults: the loopback network was requested".into())
                }
                why => left_out.extend(why),
            }
            if options.taps {
                left_out.push("delay, jitter and duplication: the nodes share loopback".into());
            }
        }
        let net = subnet();
        let mut nodes = (0..options.nodes + options.spares)
            .map(|at| node(&options, at, net))
            .collect::<Result<Vec<_>, _>>()?;
        let network = match options.isolation {
            Isolation::Loopback => None,
            Isolation::Namespaces => {
                let machines = nodes.iter_mut().map(with_machine).collect::<Result<Vec<_>, _>>()?;
                Some(Network::make(net, &machines, options.taps, options.seed, &mut left_out)?)
            }
        };
        options.taps = network.as_ref().is_some_and(Network::has_wires);
        add_disks(&mut options, &mut nodes, &mut left_out);
        add_clocks(&mut options, &mut nodes, &mut left_out);
        if options.isolation == Isolation::Loopback {
            give_ports(&mut nodes)?;
        }
        let first = options.founders.unwrap_or(options.nodes);
        let endpoints: Vec<String> = nodes.iter().map(|node| format!("http://{}", node.client)).collect();
        let targets = Targets::default();
        targets.set((0..first).collect());
        let secrets = options.secure.then(|| Secrets::make(&options.binary, nodes.len())).transpose()?;
        let cluster = Cluster {
            listed: nodes[..first].iter().map(|node| node.peer).collect(),
            membership: Membership::new(0..first),
            operator: Operator::new(&endpoints, &secrets::of_operator(secrets.as_ref()))?,
            secrets: secrets.map(Arc::new),
            rotation: None,
            options,
            nodes,
            network,
            targets,
            follower: None,
            mover: None,
            left_out,
            deaths: Vec::new(),
            excused: Vec::new(),
        };
        (0..first).try_for_each(|at| cluster.configure(at, &[]))?;
        Ok(cluster)
    }

    /// Ends the processes and removes the namespaces, mounts and disks. Logs and configuration files are
    /// kept.
    ///
    /// # Errors
    ///
    /// There are none today.
    pub async fn stop(self) -> Result<(), Error> {
        blocking(move || {
            drop(self);
            Ok(())
        })
        .await
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for task in self.mover.iter().chain(&self.follower) {
            task.abort();
        }
        for node in &mut self.nodes {
            node.kill();
            if let Some(disk) = &node.disk {
                disk.remove();
            }
        }
    }
}

fn absolute(path: &std::path::Path) -> Result<std::path::PathBuf, Error> {
    path.canonicalize().map_err(|error| Error::io(path.display().to_string(), error))
}

/// The third number of the nodes' IP addresses. Each cluster of this process has another one.
fn subnet() -> u8 {
    static NEXT: AtomicU8 = AtomicU8::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

fn node(options: &Options, at: usize, net: u8) -> Result<Node, Error> {
    let k = u8::try_from(at + 1).ok().filter(|k| *k < 100);
    let k = k.ok_or_else(|| Error::Unable(format!("{} nodes are too many: 99 at most", at + 1)))?;
    let name = format!("n{k}");
    let dir = options.dir.join(&name);
    std::fs::create_dir_all(&dir).map_err(|error| Error::io("a node's directory", error))?;
    let ip = network::address(net, k);
    let ports = [7400, 7401, 7402, 7403].map(|port| SocketAddr::new(IpAddr::V4(ip), port));
    let mut node = Node::new(name, format!("{:016x}", 0xa0 + u64::from(k)), dir, ports);
    if options.regions.is_some() {
        node.zone = zone_of(at);
    }
    Ok(node)
}

fn with_machine(node: &mut Node) -> Result<Machine, Error> {
    let machine = Machine::make()?;
    node.machine = Some(machine.clone());
    Ok(machine)
}

/// Gives each node a disk of its own. If that fails for one node, no node gets one.
fn add_disks(options: &mut Options, nodes: &mut [Node], left_out: &mut Vec<String>) {
    let Disk::Loop(fs) = options.disk else { return };
    let make = |node: &Node| match &node.machine {
        Some(machine) => Loop::make(fs, &node.dir, machine),
        None => Err(Error::Unable("needs namespaces".into())),
    };
    match nodes.iter().map(make).collect::<Result<Vec<_>, _>>() {
        Ok(disks) => nodes.iter_mut().zip(disks).for_each(|(node, disk)| node.disk = Some(disk)),
        Err(error) => {
            left_out.push(format!("disk faults: no {} disks: {error}", fs.name()));
            options.disk = Disk::Plain;
        }
    }
}

/// Gives each node a clock that can be moved. If that fails for one node, no node gets one.
fn add_clocks(options: &mut Options, nodes: &mut [Node], left_out: &mut Vec<String>) {
    if !options.clocks {
        return;
    }
    let skews = [0, options.skew_ms].into_iter().cycle();
    let clocks = nodes.iter().zip(skews).map(|(node, skew_ms)| clock::Clock::make(&node.dir, skew_ms));
    match clocks.collect::<Result<Vec<_>, _>>() {
        Ok(clocks) => nodes.iter_mut().zip(clocks).for_each(|(node, clock)| node.clock = Some(clock)),
        Err(error) => {
            left_out.push(format!("clock faults: {error}"));
            options.clocks = false;
        }
    }
}

fn give_ports(nodes: &mut [Node]) -> Result<(), Error> {
    let count = u16::try_from(nodes.len() * 4).unwrap_or(u16::MAX);
    let ports = ports::free(count)?..;
    for (node, base) in nodes.iter_mut().zip(ports.step_by(4)) {
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        node.client = at(base);
        node.peer = at(base + 1);
        node.http = at(base + 2);
        node.front_end = at(base + 3);
    }
    Ok(())
}
