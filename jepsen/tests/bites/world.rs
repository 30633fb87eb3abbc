//! A cluster of stand-ins, and requests to them.

use std::future::Future;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::time::{Duration, Instant};

use quoral_jepsen::cluster::{Cluster, Disk, Fs, Isolation, Options, ports};
use quoral_jepsen::edn::Edn;
use quoral_jepsen::nemesis::{Nemesis, by_name};
use quoral_jepsen::system::Error;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

/// The result of a check, when it is done.
pub type Done<'a> = Pin<Box<dyn Future<Output = Result<(), String>> + 'a>>;
/// A function that checks one nemesis.
pub type Check = for<'a> fn(&'a mut World) -> Done<'a>;

/// The nemesis `region` needs regions. Their round trips are short, so that they change little for the other checks.
const REGIONS: &str = "1,1,1";

/// A cluster for the checks.
pub struct World {
    pub cluster: Cluster,
    pub rng: StdRng,
    _dir: tempfile::TempDir,
}

/// The seed for all random choices. It is printed, so that a failure can be repeated.
fn seed() -> u64 {
    let seed = std::env::var("QUORAL_JEPSEN_SEED").ok().and_then(|seed| seed.parse().ok());
    seed.unwrap_or_else(rand::random)
}

impl World {
    /// Makes a cluster on the loopback network, which needs no root.
    pub async fn loopback(binary: PathBuf) -> Result<World, Error> {
        let dir = tempfile::tempdir().map_err(|error| Error::io("a directory", error))?;
        let seed = seed();
        let mut options = Options::new(binary, dir.path().to_owned());
        options.nodes = 3;
        options.isolation = Isolation::Loopback;
        options.regions = REGIONS.parse().ok();
        options.seed = seed;
        let cluster = Cluster::start(options).await?;
        println!("{} nodes on loopback; QUORAL_JEPSEN_SEED={seed}", cluster.len());
        Ok(World { cluster, rng: StdRng::seed_from_u64(seed), _dir: dir })
    }

    pub async fn start(binary: PathBuf) -> Result<World, Error> {
        let mut dir = tempfile::tempdir().map_err(|error| Error::io("a directory", error))?;
        if std::env::var_os("QUORAL_JEPSEN_KEEP").is_some() {
            dir.disable_cleanup(true);
            println!("kept: {}", dir.path().display());
        }
        let seed = seed();
        let mut options = Options::new(binary, dir.path().to_owned());
        options.disk = Disk::Loop(Fs::Xfs);
        options.clocks = true;
        options.taps = true;
        options.regions = REGIONS.parse().ok();
        options.seed = seed;
        let began = Instant::now();
        let cluster = Cluster::start(options).await?;
        println!(
            "{} nodes in {:.1} s; QUORAL_JEPSEN_SEED={seed}",
            cluster.len(),
            began.elapsed().as_secs_f64()
        );
        cluster.left_out().iter().for_each(|what| eprintln!("LEFT OUT {what}"));
        Ok(World { cluster, rng: StdRng::seed_from_u64(seed), _dir: dir })
    }

    pub async fn begin(&mut self, nemesis: &mut Nemesis) -> Result<Edn, String> {
        nemesis.start(&mut self.cluster, &mut self.rng).await.map_err(|error| error.to_string())
    }

    pub async fn end(&mut self, nemesis: &mut Nemesis) -> Result<Edn, String> {
        let value =
            nemesis.stop(&mut self.cluster, &mut self.rng).await.map_err(|error| error.to_string())?;
        self.wait_ready().await?;
        Ok(value)
    }

    pub async fn wait_ready(&self) -> Result<(), String> {
        self.cluster.wait_ready(Duration::from_secs(30)).await.map_err(|error| error.to_string())
    }

    /// The id of each node's process. It changes when the node is restarted.
    pub fn pids(&self) -> Vec<Option<u32>> {
        self.cluster.nodes().iter().map(|node| node.pid()).collect()
    }

    /// Gets a page of a node.
    pub async fn ask(&self, node: usize, path: &str) -> Result<String, String> {
        match ports::get(self.cluster.nodes()[node].http, path).await? {
            (200, body) => Ok(body),
            (status, body) => Err(format!("{status}: {body}")),
        }
    }

    pub fn peer(&self, node: usize) -> SocketAddr {
        self.cluster.nodes()[node].peer
    }

    /// Sends datagrams from one node to another. Returns how many came, and how many of them were out of
    /// order.
    pub async fn datagrams(&self, from: usize, to: usize, count: u64) -> Result<(u64, u64), String> {
        self.ask(to, "/received").await?;
        self.ask(from, &format!("/send?{}&{count}", self.peer(to))).await?;
        tokio::time::sleep(Duration::from_millis(600)).await;
        let all = self.ask(to, "/received").await?;
        let number = |word: Option<&str>| word.and_then(|word| word.parse().ok()).unwrap_or(0);
        let line = all.lines().find_map(|line| line.strip_prefix(&format!("{} ", self.peer(from))));
        let mut words = line.unwrap_or_default().split(' ');
        Ok((number(words.next()), number(words.next())))
    }

    /// The nodes that were hit, according to the nemesis.
    pub fn hit(&self, value: &Edn) -> Vec<usize> {
        self.named(value, "nodes")
    }

    /// The nodes in this field of an event's value.
    pub fn named(&self, value: &Edn, name: &str) -> Vec<usize> {
        let Some(Edn::Vector(names)) = field(value, name) else { return Vec::new() };
        let all = self.cluster.names();
        let place = |name: &Edn| all.iter().position(|other| *name == Edn::Str(other.clone()));
        names.iter().filter_map(place).collect()
    }
}

/// A field of an event's value.
pub fn field<'a>(value: &'a Edn, name: &str) -> Option<&'a Edn> {
    let Edn::Map(entries) = value else { return None };
    entries.iter().find(|(key, _)| *key == Edn::Keyword(name.into())).map(|(_, value)| value)
}

/// A number in an event's value, or 0.
pub fn number(value: &Edn, name: &str) -> i64 {
    if let Some(Edn::Int(number)) = field(value, name) { *number } else { 0 }
}

pub fn nemesis(name: &str) -> Nemesis {
    by_name(name).expect("a name of ours")
}

pub fn ensure(holds: bool, why: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(why()) }
}

/// Prints the result of a check. Returns whether it succeeded.
pub fn report(name: &str, took: Duration, result: Result<(), String>) -> bool {
    match &result {
        Ok(()) => println!("ok      {name} ({:.1} s)", took.as_secs_f64()),
        Err(why) => println!("FAILED  {name}: {why}"),
    }
    result.is_ok()
}
