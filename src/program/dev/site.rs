//! The directory of a dev cluster: its lock, and the configurations, logs and ports of its nodes.
//!
//! Every configuration lists all nodes, and the configuration of the first node decides what the cluster
//! looks like. It is written first and as a whole, so a start that is interrupted leaves either no cluster or
//! one that can be completed. Configurations are written only after all ports were found free, so a start
//! that failed can be repeated with other options.
//!
//! A configuration that exists is never changed, because the user may have edited it.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::dynamodb::DynamodbArgs;
use super::redis::RedisArgs;
use super::regions::{Regions, ZONES};
use super::secrets::KEY_FROM_NODE;
use crate::cli::outfile;
use crate::cli::output::CliError;
use crate::net::transport::{Network, TcpNetwork};
use crate::node::config::{
    BootstrapNode, Config, DynamodbConfig, RedisConfig, RuntimeConfig, environment, memory,
};
use crate::types::ids::NodeId;

/// The options of the command line. `None` means the value of the existing cluster, or the default for a new
/// one.
pub(super) struct Wanted {
    pub nodes: Option<u16>,
    pub base_port: Option<u16>,
    pub partitions: Option<u32>,
    /// `false` leaves a secure cluster as it is.
    pub secure: bool,
    pub regions: Option<Regions>,
    pub redis: RedisArgs,
    pub dynamodb: DynamodbArgs,
}

/// The locked directory of a dev cluster, and the nodes that it has.
pub(super) struct Site {
    pub dir: PathBuf,
    pub nodes: Vec<SiteNode>,
    /// Whether the nodes use the key in the directory's own folder of secrets.
    pub is_secure: bool,
    pub regions: Option<Regions>,
    /// The lock file. The lock is released when this field is dropped.
    _lock: File,
}

/// A node of the dev cluster.
pub(super) struct SiteNode {
    /// The number of the node, from 1.
    pub number: usize,
    pub name: String,
    pub config_file: PathBuf,
    /// The text of the configuration, if the file does not exist yet.
    missing: Option<String>,
    pub log: PathBuf,
    /// The length of the node's log in bytes before this start.
    log_start: u64,
    pub client: SocketAddr,
    peer: SocketAddr,
    pub http: SocketAddr,
    pub redis: RedisConfig,
    pub dynamodb: DynamodbConfig,
    has_key: bool,
    /// Environment variables that override the node's configuration file, for this start only.
    pub variables: BTreeMap<String, String>,
}

const NODES: u16 = 3;
const BASE_PORT: u16 = 7_400;
pub(super) const PORTS_APART: u16 = 10;

impl Site {
    /// The variables that give a node its share of the cores and of the memory, and let it accept tables that were declared for
    /// production. A node without a key may listen beyond loopback. What the user has set is left out.
    pub fn defaults_of(&self, node: &SiteNode) -> Vec<(String, String)> {
        let nodes = self.nodes.len();
        let mut defaults = vec![
            ("runtime", "threads", RuntimeConfig::threads_among(nodes).to_string()),
            ("storage", "cache_bytes", memory::share_for_cache(nodes).to_string()),
            ("limits", "request_ids", memory::share_for_requests(nodes).to_string()),
            ("dynamodb", "encrypted_disks", true.to_string()),
        ];
        if !node.has_key {
            defaults.push(("security", "mode", "off".to_owned()));
        }
        let mut variables = Vec::new();
        for (section, key, value) in defaults {
            let variable = format!("QUORAL_{section}_{key}").to_uppercase();
            if std::env::var_os(&variable).is_none() && setting(&node.config_file, section, key).is_none() {
                variables.push((variable, value));
            }
        }
        variables
    }

    /// Locks the directory and reads its configurations. Missing configurations are prepared, but not written
    /// yet.
    pub fn open(dir: &Path, wanted: &Wanted) -> Result<Site, CliError> {
        std::fs::create_dir_all(dir).map_err(|error| CliError::file(dir, &error))?;
        let lock = lock(dir)?;
        let first = config_file(dir, 1);
        let known = match first.try_exists() {
            Ok(true) => Some(load(&first)?),
            Ok(false) => None,
            Err(error) => return Err(CliError::file(&first, &error)),
        };
        let is_secure = if known.is_some() { names_own_key(&first) } else { wanted.secure };
        if wanted.secure && !is_secure {
            return Err(CliError::usage(format!(
                "--secure: {} holds a cluster that was made without it; leave --secure out, or use another --dir",
                dir.display()
            )));
        }
        let regions = if known.is_some() { Regions::recorded_in(&first) } else { wanted.regions };
        check_regions(dir, regions, wanted)?;
        let (nodes, partitions) = match known {
            Some(config) => {
                check_same(dir, &config, wanted)?;
                (config.bootstrap.nodes, config.bootstrap.partitions)
            }
            None => {
                let partitions = wanted.partitions.unwrap_or(crate::types::limits::PARTITIONS_DEFAULT);
                (new_nodes(wanted)?, partitions)
            }
        };
        let mut site = Site { dir: dir.to_path_buf(), nodes: Vec::new(), is_secure, regions, _lock: lock };
        for number in 1..=nodes.len() {
            let file = config_file(dir, number);
            let (config, missing) = if file.exists() {
                (load(&file)?, None)
            } else {
                let mut text = config_text(&nodes, number, partitions, regions)?;
                if is_secure {
                    text += &format!("\n[security]\nkey_file = \"{KEY_FROM_NODE}\"\n");
                }
                Config::check(&text, &file, &Default::default())
                    .map_err(|e| CliError::usage(e.to_string()))?;
                // The configuration is read together with the environment variables, as `serve` does. So the
                // ports may differ from those in the file.
                let config = Config::check(&text, &file, &environment())
                    .map_err(|error| CliError::error(error.to_string()))?;
                (config, Some(text))
            };
            let mut node = SiteNode::new(number, &config, file, missing);
            let redis = wanted.redis.apply(number, &mut node.redis)?;
            node.configure("redis", redis);
            let dynamodb = wanted.dynamodb.apply(number, &mut node.dynamodb)?;
            node.configure("dynamodb", dynamodb);
            site.nodes.push(node);
        }
        Ok(site)
    }

    /// Whether the directory had no cluster before this start.
    pub fn is_new(&self) -> bool {
        self.nodes.iter().all(|node| node.missing.is_some())
    }

    /// Writes the missing configurations. The configuration of the first node is written first.
    pub fn write_missing(&self) -> Result<(), CliError> {
        for node in &self.nodes {
            if let Some(text) = &node.missing {
                let dir = node.config_file.parent().unwrap_or(&self.dir);
                std::fs::create_dir_all(dir).map_err(|error| CliError::file(dir, &error))?;
                outfile::write_public(&node.config_file, text.as_bytes())?;
            }
        }
        Ok(())
    }

    /// Checks that all ports are free. The error names all ports that are not.
    pub async fn check_ports(&self) -> Result<(), CliError> {
        let mut taken = Vec::new();
        for node in &self.nodes {
            let always = [("clients", node.client), ("peers", node.peer), ("HTTP", node.http)];
            let redis = node.redis.listen.map(|at| ("Redis, see --redis-port", at));
            let dynamodb = node.dynamodb.listen.map(|at| ("DynamoDB, see --dynamodb-port", at));
            for (what, at) in always.into_iter().chain(redis).chain(dynamodb) {
                let mut result = TcpNetwork.listen(at).await.map(|_| ());
                if result.is_ok() && what == "peers" {
                    result = TcpNetwork.bind(at).await.map(|_| ());
                }
                if let Err(error) = result {
                    taken.push(format!("{at} ({} for {what}): {error}", node.name));
                }
            }
        }
        if taken.is_empty() {
            return Ok(());
        }
        let advice = "stop the programs that use them, or start another cluster with --base-port and --dir";
        Err(CliError::error(format!("can't listen on all ports; {advice}:\n  {}", taken.join("\n  "))))
    }
}

impl SiteNode {
    fn new(number: usize, config: &Config, config_file: PathBuf, missing: Option<String>) -> SiteNode {
        let log = config_file.with_file_name("log");
        SiteNode {
            number,
            name: config.node.name.clone(),
            log_start: log.metadata().map_or(0, |meta| meta.len()),
            log,
            config_file,
            missing,
            client: config.listen.client,
            peer: config.listen.peer,
            http: config.listen.http,
            redis: config.redis.clone(),
            dynamodb: config.dynamodb.clone(),
            has_key: config.security.key_file.is_some(),
            variables: BTreeMap::new(),
        }
    }

    /// Adds keys to the file of a new node. A node that has a file gets them as variables, for this start only.
    fn configure(&mut self, section: &str, keys: toml::Table) {
        match &mut self.missing {
            Some(text) if !keys.is_empty() => *text += &format!("\n[{section}]\n{keys}"),
            _ => {
                for (key, value) in keys {
                    self.variables
                        .insert(format!("QUORAL_{section}_{key}").to_uppercase(), value.to_string());
                }
            }
        }
    }

    /// The last lines that the node has logged since this start.
    pub fn log_tail(&self, lines: usize) -> String {
        let read = || -> io::Result<String> {
            let mut file = File::open(&self.log)?;
            let end = file.metadata()?.len();
            file.seek(SeekFrom::Start(self.log_start.max(end.saturating_sub(64 << 10))))?;
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes)?;
            Ok(String::from_utf8_lossy(&bytes).into_owned())
        };
        let text = read().unwrap_or_else(|error| format!("(can't be read: {error})"));
        let all: Vec<&str> = text.lines().collect();
        let from = all.len().saturating_sub(lines);
        all[from..].iter().map(|line| format!("  {line}")).collect::<Vec<_>>().join("\n")
    }
}

fn config_file(dir: &Path, number: usize) -> PathBuf {
    dir.join(format!("n{number}")).join("quoral.toml")
}

fn load(file: &Path) -> Result<Config, CliError> {
    Config::load(file).map_err(|error| CliError::error(error.to_string()))
}

/// Whether this configuration names the key that `--secure` makes. A key that the user has put in is left to the user.
fn names_own_key(file: &Path) -> bool {
    setting(file, "security", "key_file").is_some_and(|path| path.as_str() == Some(KEY_FROM_NODE))
}

/// What the file itself says, without defaults and variables.
fn setting(file: &Path, section: &str, key: &str) -> Option<toml::Value> {
    let table: toml::Table = std::fs::read_to_string(file).ok()?.parse().ok()?;
    table.get(section)?.get(key).cloned()
}

fn lock(dir: &Path) -> Result<File, CliError> {
    let path = dir.join("lock");
    let file = File::options()
        .create(true)
        .append(true)
        .open(&path)
        .map_err(|error| CliError::file(&path, &error))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(std::fs::TryLockError::WouldBlock) => {
            Err(CliError::error(format!("{}: another `quoral dev` runs on this directory", dir.display())))
        }
        Err(std::fs::TryLockError::Error(error)) => Err(CliError::file(&path, &error)),
    }
}

/// Refuses options that differ from the existing cluster, because these settings of a cluster can't be
/// changed later.
fn check_same(dir: &Path, config: &Config, wanted: &Wanted) -> Result<(), CliError> {
    let differs = |flag: &str, has: u64, asked: u64| {
        CliError::usage(format!(
            "{flag}: is {asked}, but {} holds a cluster with {has}; leave {flag} out, or use another --dir",
            dir.display()
        ))
    };
    let nodes = config.bootstrap.nodes.len();
    if let Some(asked) = wanted.nodes.filter(|asked| usize::from(*asked) != nodes) {
        return Err(differs("--nodes", nodes as u64, asked.into()));
    }
    let base = config.listen.client.port();
    if let Some(asked) = wanted.base_port.filter(|asked| *asked != base) {
        return Err(differs("--base-port", base.into(), asked.into()));
    }
    let partitions = config.bootstrap.partitions;
    if let Some(asked) = wanted.partitions.filter(|asked| *asked != partitions) {
        return Err(differs("--partitions", partitions.into(), asked.into()));
    }
    Ok(())
}

/// Refuses other regions than the cluster has, because the configurations of its nodes are never changed.
fn check_regions(dir: &Path, has: Option<Regions>, wanted: &Wanted) -> Result<(), CliError> {
    let Some(asked) = wanted.regions.filter(|asked| Some(*asked) != has) else { return Ok(()) };
    let has = has.map_or_else(|| "no regions".to_owned(), |has| has.to_string());
    Err(CliError::usage(format!(
        "--regions: is {asked}, but {} holds a cluster with {has}; leave --regions out, or use another --dir",
        dir.display()
    )))
}

fn new_nodes(wanted: &Wanted) -> Result<Vec<BootstrapNode>, CliError> {
    let count = wanted.nodes.unwrap_or(NODES);
    let base = wanted.base_port.unwrap_or(BASE_PORT);
    let last = u32::from(base) + u32::from(PORTS_APART) * u32::from(count - 1) + 2;
    if last > u32::from(u16::MAX) {
        let text =
            format!("--base-port: is {base}, so {count} nodes would need ports up to {last}, over 65535");
        return Err(CliError::usage(text));
    }
    let zones: &[&str] = if wanted.regions.is_some() { &ZONES } else { &["default"] };
    if usize::from(count) < zones.len() {
        return Err(CliError::usage(format!(
            "--nodes: is {count}, but --regions needs at least {}",
            zones.len()
        )));
    }
    let node = |number: u16| BootstrapNode {
        id: NodeId(rand::random()),
        name: format!("n{number}"),
        address: format!("127.0.0.1:{}", base + PORTS_APART * (number - 1) + 1),
        zone: zones[usize::from(number - 1) % zones.len()].into(),
        weight: 1,
    };
    Ok((1..=count).map(node).collect())
}

/// The configuration of node `number`. The ports of the node follow from its address in the list of nodes.
fn config_text(
    nodes: &[BootstrapNode],
    number: usize,
    partitions: u32,
    regions: Option<Regions>,
) -> Result<String, CliError> {
    let own = &nodes[number - 1];
    let peer: SocketAddr = own.address.parse().map_err(|_| {
        CliError::error(format!(
            "n{number}: {:?} in the list of nodes is not an IP address with a port",
            own.address
        ))
    })?;
    let at = |port: u16| SocketAddr::new(peer.ip(), port);
    let quoted = |text: &str| toml::Value::from(text).to_string();
    let delays = regions.map(|regions| regions.listen_lines(own, nodes)).unwrap_or_default();
    let mut text = format!(
        "# Written by `quoral dev`, which does not change it again.\n\
         [node]\nid = \"{}\"\nname = {}\nzone = {}\ndata_dir = \"data\"\n\n\
         [listen]\nclient = \"{}\"\npeer = \"{peer}\"\nhttp = \"{}\"\n{delays}\n\
         [http]\napi = true\n\n\
         [bootstrap]\npartitions = {partitions}\nnodes = [\n",
        own.id,
        quoted(&own.name),
        quoted(&own.zone),
        at(peer.port().saturating_sub(1)),
        at(peer.port().saturating_add(1)),
    );
    for node in nodes {
        let _ = writeln!(
            text,
            "  {{ id = \"{}\", name = {}, address = {}, zone = {}, weight = {} }},",
            node.id,
            quoted(&node.name),
            quoted(&node.address),
            quoted(&node.zone),
            node.weight
        );
    }
    text.push_str("]\n");
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(nodes: Option<u16>, base_port: Option<u16>, partitions: Option<u32>) -> Wanted {
        Wanted {
            nodes,
            base_port,
            partitions,
            secure: false,
            regions: None,
            redis: RedisArgs::default(),
            dynamodb: DynamodbArgs::default(),
        }
    }

    fn made(dir: &Path, wanted: &Wanted) -> Site {
        let site = Site::open(dir, wanted).expect("planned");
        site.write_missing().expect("written");
        site
    }

    fn error(result: Result<Site, CliError>) -> CliError {
        result.err().expect("must be refused")
    }

    fn ids(site: &Site) -> Vec<NodeId> {
        site.nodes.iter().map(|node| load(&node.config_file).expect("loads").node.id).collect()
    }

    #[test]
    fn a_directory_goes_on_as_it_was_made() {
        let dir = tempfile::tempdir().expect("a directory");
        let site = made(dir.path(), &wanted(Some(5), Some(9_000), Some(64)));
        assert_eq!(site.nodes.len(), 5);
        assert_eq!(site.nodes[4].client.to_string(), "127.0.0.1:9040");
        assert_eq!(site.nodes[4].http.port(), 9_042);
        let first = ids(&site);
        assert!(first.windows(2).all(|pair| pair[0] != pair[1]));
        drop(site);

        // This configuration is missing, as after a start that was interrupted.
        std::fs::remove_file(config_file(dir.path(), 4)).expect("removed");
        let again = made(dir.path(), &wanted(None, None, None));
        assert_eq!(ids(&again), first);
        drop(again);
        for (asked, parts) in [
            (wanted(Some(3), None, None), ["--nodes", "3", "5"]),
            (wanted(None, Some(7_400), None), ["--base-port", "7400", "9000"]),
            (wanted(None, None, Some(128)), ["--partitions", "128", "64"]),
        ] {
            let text = error(Site::open(dir.path(), &asked)).message;
            assert!(parts.iter().all(|part| text.contains(part)), "{text}");
        }
    }

    #[test]
    fn each_node_delays_the_peers_of_other_regions_and_the_directory_remembers_them() {
        let dir = tempfile::tempdir().expect("a directory");
        let across =
            |nodes, regions: &str| Wanted { regions: regions.parse().ok(), ..wanted(nodes, None, None) };
        assert!(error(Site::open(dir.path(), &across(Some(2), "12,70,60"))).message.contains("at least 3"));
        drop(made(dir.path(), &across(Some(4), "12,70,60")));

        // Only these two configurations have the round trip between b and c.
        for number in [2, 3] {
            std::fs::remove_file(config_file(dir.path(), number)).expect("removed");
        }
        drop(made(dir.path(), &wanted(None, None, None)));
        let place = |number| {
            let config = load(&config_file(dir.path(), number)).expect("loads");
            let delays: Vec<String> = config.listen.peer_delays.iter().map(ToString::to_string).collect();
            format!("{}: {}", config.node.zone, delays.join(" ").replace("127.0.0.1:", ""))
        };
        assert_eq!(place(2), "b: 7401=12ms 7421=60ms 7431=12ms");
        assert_eq!(place(3), "c: 7401=70ms 7411=60ms 7431=70ms");
        assert_eq!(place(4), "a: 7411=12ms 7421=70ms");

        drop(made(dir.path(), &across(None, "12,70,60")));
        let text = error(Site::open(dir.path(), &across(None, "80,220,150"))).message;
        assert!(text.contains("is 80,220,150") && text.contains("with 12,70,60"), "{text}");
    }

    #[test]
    fn two_on_one_directory_are_refused() {
        let dir = tempfile::tempdir().expect("a directory");
        let held = made(dir.path(), &wanted(Some(1), None, None));
        assert!(error(Site::open(dir.path(), &wanted(None, None, None))).message.contains("another"));
        drop(held);
        assert!(Site::open(dir.path(), &wanted(None, None, None)).is_ok());
    }

    #[test]
    fn what_can_not_be_is_refused_and_leaves_nothing_behind() {
        let dir = tempfile::tempdir().expect("a directory");
        assert_eq!(error(Site::open(dir.path(), &wanted(Some(3), Some(65_520), None))).exit.code(), 2);
        let refused = error(Site::open(dir.path(), &wanted(None, None, Some(100))));
        assert!(refused.message.contains("power of two"), "{refused}");
        assert!(!config_file(dir.path(), 1).exists());
    }

    #[tokio::test]
    async fn taken_ports_are_named_and_leave_no_cluster_behind() {
        let dir = tempfile::tempdir().expect("a directory");
        // The operating system chooses a free port, and the test gives the cluster ports around it.
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").expect("a socket");
        let port = socket.local_addr().expect("its address").port();
        let site = Site::open(dir.path(), &wanted(Some(1), Some(port - 1), None)).expect("planned");
        let text = site.check_ports().await.expect_err("taken").message;
        assert!(text.contains(&format!("127.0.0.1:{port} (n1 for peers)")), "{text}");
        drop(site);
        // The error recommends other ports. An existing cluster would refuse them, so the failed start must
        // not leave a configuration behind.
        assert!(!config_file(dir.path(), 1).exists());
        drop(made(dir.path(), &wanted(Some(1), Some(9_000), None)));
        assert!(config_file(dir.path(), 1).exists());
    }
}
