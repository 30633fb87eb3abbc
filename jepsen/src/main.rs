//! The program `quoral-jepsen`: it runs tests, shows their reports, and tests the checkers.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use quoral_jepsen::checker::{Valid, canary};
use quoral_jepsen::cluster::{Engine, Isolation, Regions};
use quoral_jepsen::history::History;
use quoral_jepsen::runner::{self, Finished, Plan, Requirements};
use quoral_jepsen::{nemesis, network, report, schedule, serve, workload};

/// Tests Quoral with real processes and real faults, in the style of Jepsen.
#[derive(Debug, Parser)]
#[command(
    after_help = "Exit codes: 0 if all is well, 1 after an anomaly or an error, 2 if the run proved too little.

Examples:
  quoral-jepsen test --workload register --nemesis partition,kill --time 60
  quoral-jepsen test --workload cas --nemesis region,kill --regions 12,70,60
  quoral-jepsen test-all --time 30
  quoral-jepsen test-all --short
  quoral-jepsen serve"
)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Run one workload against some nemeses.
    Test(TestArgs),
    /// Run each workload against each group of nemeses.
    TestAll(AllArgs),
    /// Check a saved `history.edn` again.
    Analyze {
        /// The workload that made the history.
        #[arg(long)]
        workload: String,
        /// The path of the `history.edn`.
        history: PathBuf,
    },
    /// Show the reports in a browser.
    Serve {
        /// The address to listen on.
        #[arg(long, default_value = "127.0.0.1:8080")]
        address: SocketAddr,
        /// The directory with the reports.
        #[arg(long, default_value = "jepsen/store")]
        store: PathBuf,
    },
    /// Test each checker with a bad history that it must reject.
    SelfTest,
    /// List all workloads and nemeses.
    List,
}

#[derive(Debug, Clone, Args)]
struct Common {
    /// How long the clients run, in seconds.
    #[arg(long, default_value_t = 60)]
    time: u64,
    /// The number of nodes.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(3..=9))]
    nodes: u64,
    /// How many of the nodes found the cluster. The others join before the clients begin. [default: all]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=9))]
    founders: Option<u64>,
    /// Put the nodes into the zones a, b and c in turn, with these round trips in milliseconds.
    #[arg(long, value_name = "A-B,A-C,B-C")]
    regions: Option<Regions>,
    /// The `runtime.threads` of each node. A node has one shard for each thread, up to four. [default: the number of cores]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=64))]
    threads: Option<u64>,
    /// The number of clients.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=100))]
    clients: u64,
    /// Operations per second, of all clients together.
    #[arg(long, default_value_t = 400)]
    rate: u32,
    /// The deadline of each request, in milliseconds.
    #[arg(long, default_value_t = 1_000)]
    timeout_ms: u64,
    /// Give the nodes a cluster key, and the clients a token, so that all use TLS. The nemesis `key` implies this.
    #[arg(long)]
    secure: bool,
    /// The seed for all random choices. [default: the current time]
    #[arg(long)]
    seed: Option<u64>,
    /// The `quoral` binary. [default: the one next to this program, after cargo has built it]
    #[arg(long)]
    binary: Option<PathBuf>,
    /// An older `quoral` binary, which each founder runs until a nemesis restarts it.
    #[arg(long)]
    old_binary: Option<PathBuf>,
    /// The storage engine of all nodes.
    #[arg(long, value_enum, default_value_t = Engine::Lsm)]
    engine: Engine,
    /// The directory for the reports.
    #[arg(long, default_value = "jepsen/store")]
    store: PathBuf,
}

#[derive(Debug, Args)]
struct TestArgs {
    /// What the clients do; `list` shows all workloads.
    #[arg(long, default_value = "register")]
    workload: String,
    /// The nemeses, separated by commas; `none` for a run without faults. `list` shows their names, and
    /// `all` takes each of them that suits the engine and the regions, in an order that the seed decides.
    #[arg(long, value_delimiter = ',', default_value = "kill,partition")]
    nemesis: Vec<String>,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
struct AllArgs {
    /// The workloads, separated by commas. [default: all]
    #[arg(long, value_delimiter = ',')]
    workloads: Vec<String>,
    /// Groups of nemeses, separated by semicolons. The nemeses of a group are separated by commas.
    #[arg(
        long,
        value_delimiter = ';',
        default_value = "none;kill;pause;partition;loss,delay,jitter,duplicate;clock;clock-day,clock-start;power;\
                         fsync-error,slow-fsync;full-disk,full-disk-restart;open-files,log-pipe;restart;\
                         kill,partition,pause;partition,clock,kill;wipe,clock,members;\
                         members;addresses;members,partition,kill;\
                         wipe,kill;outlive,kill;damage,kill;flip;replicas,kill;kill-when-ready;key;key,members,partition,kill;\
                         region;region,kill,clock"
    )]
    nemeses: Vec<String>,
    /// Make ten runs of 30 seconds or less that work on any machine, as `./check` does. A nemesis that this machine
    /// does not allow is left out, and no run fails because the machine is slow.
    #[arg(long, conflicts_with_all = ["workloads", "nemeses", "time", "timeout_ms", "rate", "secure", "engine"])]
    short: bool,
    #[command(flatten)]
    common: Common,
}

/// One run of `--short`.
struct Short {
    workload: &'static str,
    nemeses: &'static [&'static str],
    seconds: u64,
    secure: bool,
    engine: Engine,
}

impl Short {
    /// A run without TLS and logins, on the default engine.
    const fn plain(workload: &'static str, nemeses: &'static [&'static str], seconds: u64) -> Short {
        Short { workload, nemeses, seconds, secure: false, engine: Engine::Lsm }
    }

    /// The same with TLS and logins.
    const fn secure(workload: &'static str, nemeses: &'static [&'static str], seconds: u64) -> Short {
        Short { secure: true, ..Short::plain(workload, nemeses, seconds) }
    }
}

/// The runs of `--short`. They contain each kind of model, both engines, and each kind of fault that takes little time. At
/// least one nemesis of each run works on any machine.
const SHORT: [Short; 11] = [
    Short::secure("register", &["kill", "pause", "partition", "key"], 30),
    Short::plain("set", &["kill", "power", "full-disk-restart"], 25),
    Short::secure("append", &["partition", "open-files", "log-pipe"], 25),
    Short::secure("lww-skewed", &["clock", "clock-day", "kill"], 25),
    Short::secure("register", &["members"], 12),
    Short::plain("cas", &["kill", "partition", "damage"], 10),
    Short::secure("redis", &["kill", "pause", "partition"], 10),
    Short::plain("repeats", &["clock", "partition", "kill"], 12),
    Short::secure("dynamodb", &["kill", "partition"], 10),
    Short::secure("transactions", &["kill", "pause"], 8),
    Short { engine: Engine::Sled, ..Short::plain("register", &["kill", "partition"], 10) },
];

fn main() -> ExitCode {
    let cli = Cli::parse();
    let in_cluster = matches!(cli.verb, Verb::Test(_) | Verb::TestAll(_));
    // This must happen before the runtime is made, so that the runtime's threads are in the hub too.
    if in_cluster
        && Isolation::probe().0 == Isolation::Namespaces
        && let Err(error) = network::enter_hub()
    {
        eprintln!("error: making the network: {error}");
        return ExitCode::from(1);
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("error: making the runtime: {error}");
            return ExitCode::from(1);
        }
    };
    let ended = runtime.block_on(async {
        tokio::select! {
            result = dispatch(cli.verb) => result,
            _ = tokio::signal::ctrl_c() => Err("interrupted".into()),
        }
    });
    match ended {
        Ok(Valid::Yes) => ExitCode::SUCCESS,
        Ok(Valid::No) => ExitCode::from(1),
        Ok(Valid::Unknown) => ExitCode::from(2),
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(1)
        }
    }
}

async fn dispatch(verb: Verb) -> Result<Valid, String> {
    match verb {
        Verb::Test(args) => {
            Ok(one(&args.workload, args.nemesis, &args.common, Requirements::FULL).await?.valid)
        }
        Verb::TestAll(args) if args.short => short(args.common).await,
        Verb::TestAll(args) => all(args).await,
        Verb::Analyze { workload, history } => analyze(&workload, &history).await,
        Verb::Serve { address, store } => {
            eprintln!("http://{address}/ shows {}", store.display());
            serve::serve(store, address).await.map_err(|e| e.to_string())?;
            Ok(Valid::Yes)
        }
        Verb::SelfTest => Ok(self_test()),
        Verb::List => {
            println!("workloads:");
            for settings in workload::all().iter().map(|workload| workload.settings()) {
                println!("  {:16} {}", settings.name, settings.about);
            }
            println!("nemeses:\n  {}", nemesis::NAMES.join(", "));
            Ok(Valid::Yes)
        }
    }
}

async fn one(
    workload: &str,
    nemeses: Vec<String>,
    common: &Common,
    required: Requirements,
) -> Result<Finished, String> {
    let found = workload::by_name(workload)
        .ok_or_else(|| format!("--workload: {workload:?} is unknown; `list` shows all workloads"))?;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let seed = common.seed.unwrap_or_else(|| now.map_or(0, |now| now.as_secs()));
    let nemeses = if nemeses == ["all"] { all_nemeses(seed, common) } else { nemeses };
    let nemeses: Vec<String> =
        nemeses.into_iter().filter(|name| name != "none" && !name.is_empty()).collect();
    if let Some(unknown) = nemeses.iter().find(|name| nemesis::by_name(name).is_none()) {
        return Err(format!("--nemesis: {unknown:?} is unknown; `list` shows all nemeses"));
    }
    let time = Duration::from_secs(common.time);
    // Checks the time first, because building the binary may take minutes.
    schedule::turns(seed, nemeses.len(), time)?;
    let founders = common.founders.unwrap_or(common.nodes);
    if founders > common.nodes {
        return Err(format!("--founders: {founders} are more than the {} nodes", common.nodes));
    }
    let listed = if nemeses.is_empty() { "none".into() } else { nemeses.join(",") };
    let secure = if common.secure { " --secure" } else { "" };
    let found_old =
        |path: &PathBuf| path.canonicalize().map_err(|e| format!("--old-binary: {}: {e}", path.display()));
    let old_binary = common.old_binary.as_ref().map(found_old).transpose()?;
    let old = old_binary.as_ref().map(|path| format!(" --old-binary {}", path.display())).unwrap_or_default();
    let threads = common.threads.map(|threads| format!(" --threads {threads}")).unwrap_or_default();
    let regions = common.regions.map(|regions| format!(" --regions {regions}")).unwrap_or_default();
    let engine = common.engine.name();
    let command = format!(
        "cargo run -p quoral-jepsen -- test --workload {workload} --nemesis {listed} --time {} --nodes {} \
         --founders {founders} --clients {} --rate {} --timeout-ms {} --engine {engine} --seed {seed}{secure}{old}{threads}{regions}",
        common.time, common.nodes, common.clients, common.rate, common.timeout_ms
    );
    eprintln!("== {workload} against {listed} on {engine}, {} s, seed {seed}{secure}{regions}", common.time);
    let plan = Plan {
        binary: binary(common.binary.as_deref())?,
        old_binary,
        engine: common.engine,
        store: common.store.clone(),
        nemeses,
        time,
        nodes: usize::try_from(common.nodes).unwrap_or(5),
        founders: usize::try_from(founders).unwrap_or(1),
        regions: common.regions,
        threads: common.threads,
        clients: common.clients,
        rate: common.rate,
        timeout: Duration::from_millis(common.timeout_ms.max(1)),
        secure: common.secure,
        seed,
        command,
        required,
    };
    let done = runner::run(Arc::from(found), &plan).await?;
    println!("{}", done.summary);
    Ok(done)
}

/// The names of all nemeses that suit the engine and the regions, in an order that the seed decides.
fn all_nemeses(seed: u64, common: &Common) -> Vec<String> {
    let mut names = nemesis::shuffled(seed);
    names
        .retain(|name| nemesis::by_name(name).is_some_and(|nemesis| suits_cluster(&nemesis, common).is_ok()));
    names
}

/// Checks whether a nemesis suits the engine and the regions.
fn suits_cluster(nemesis: &nemesis::Nemesis, common: &Common) -> Result<(), String> {
    nemesis.suits_engine(common.engine).and(nemesis.suits_regions(common.regions))
}

async fn all(args: AllArgs) -> Result<Valid, String> {
    let is_unknown = |name: &String| workload::by_name(name).is_none();
    if let Some(unknown) = args.workloads.iter().find(|name| is_unknown(name)) {
        return Err(format!("--workloads: {unknown:?} is unknown; `list` shows all workloads"));
    }
    let workloads: Vec<String> = match args.workloads.is_empty() {
        true => workload::all().iter().map(|workload| workload.settings().name.to_owned()).collect(),
        false => args.workloads,
    };
    let groups: Vec<Vec<String>> =
        args.nemeses.iter().map(|group| group.split(',').map(str::to_owned).collect()).collect();
    let most = groups.iter().filter(|group| group[..] != ["none"]).map(Vec::len).max().unwrap_or(0);
    schedule::turns(0, most, Duration::from_secs(args.common.time))?;
    let mut table = Table::default();
    for workload in &workloads {
        for group in &groups {
            if let Some(why) = misfit(workload, &args.common, group) {
                table.lines.push(format!("{workload:16} {:40} left out: {why}", group.join(",")));
                continue;
            }
            let result = one(workload, group.clone(), &args.common, Requirements::FULL).await;
            table.add(workload, &group.join(","), result);
        }
    }
    Ok(table.show())
}

/// Why one of these nemeses does not suit a workload or the cluster, if that is so.
fn misfit(workload: &str, common: &Common, nemeses: &[String]) -> Option<String> {
    let settings = workload::by_name(workload)?.settings();
    let mut nemeses = nemeses.iter().filter_map(|name| nemesis::by_name(name));
    nemeses.find_map(|nemesis| nemesis.suits(&settings).and(suits_cluster(&nemesis, common)).err())
}

/// Makes the runs of `--short`. Each run has another seed, counted up from the given one.
async fn short(common: Common) -> Result<Valid, String> {
    // Even a slow machine can meet this deadline and keep up with this rate.
    let common = Common { timeout_ms: 5_000, rate: 200, ..common };
    let mut table = Table::default();
    for (number, Short { workload, nemeses, seconds, secure, engine }) in (0..).zip(SHORT) {
        let seed = Some(common.seed.unwrap_or(1) + number);
        let common = Common { seed, time: seconds, secure, engine, ..common.clone() };
        let names = nemeses.iter().map(ToString::to_string).collect();
        let result = one(workload, names, &common, Requirements::ANYWHERE).await;
        table.add(workload, &nemeses.join(","), result);
    }
    Ok(table.show())
}

/// The results of several runs.
struct Table {
    lines: Vec<String>,
    worst: Valid,
}

impl Default for Table {
    fn default() -> Table {
        Table { lines: Vec::new(), worst: Valid::Yes }
    }
}

impl Table {
    fn add(&mut self, workload: &str, nemeses: &str, result: Result<Finished, String>) {
        let word = match result {
            Ok(done) => {
                self.worst = self.worst.max(done.valid);
                let valid = format!("{:?}", done.valid);
                match done.unavailable.is_empty() {
                    true => valid,
                    false => format!(
                        "{valid}; left out, since this machine does not allow it: {}",
                        done.unavailable.join(",")
                    ),
                }
            }
            Err(error) => {
                self.worst = Valid::No;
                format!("error: {error}")
            }
        };
        self.lines.push(format!("{workload:16} {nemeses:40} {word}"));
    }

    fn show(self) -> Valid {
        println!("\n{}", self.lines.join("\n"));
        self.worst
    }
}

async fn analyze(name: &str, file: &Path) -> Result<Valid, String> {
    let workload = workload::by_name(name)
        .ok_or_else(|| format!("--workload: {name:?} is unknown; `list` shows all workloads"))?;
    let text = std::fs::read_to_string(file).map_err(|e| format!("{}: {e}", file.display()))?;
    let history = History::parse(&text).map_err(|e| format!("{}: {e}", file.display()))?;
    history.validate().map_err(|e| format!("{}: {e}", file.display()))?;
    let verdicts = runner::judge(&*workload, history.clone(), Requirements::FULL.acknowledged).await?;
    let test = report::Test {
        workload: name.into(),
        version: String::new(),
        engine: String::new(),
        regions: None,
        nemeses: Vec::new(),
        seed: 0,
        nodes: Vec::new(),
        seconds: 0,
        concurrency: 0,
        left_out: Vec::new(),
        options: Vec::new(),
        command: String::new(),
    };
    let outcome = report::Outcome { test: &test, history: &history, verdicts: &verdicts };
    println!("{}", report::summary(&outcome));
    Ok(outcome.valid())
}

fn self_test() -> Valid {
    let mut worst = Valid::Yes;
    for canary in canary::canaries() {
        let verdict = canary.checker.check(&canary.history).valid;
        let word = if verdict == Valid::No { "rejected" } else { "NOT REJECTED" };
        println!("{:20} {word}: {}", canary.checker.name(), canary.why);
        if verdict != Valid::No {
            worst = Valid::No;
        }
    }
    worst
}

/// The path of the binary to test: the given one, or the one next to this program. The latter is first built
/// by cargo. If cargo can't be run, the binary is used as it is.
fn binary(given: Option<&Path>) -> Result<PathBuf, String> {
    if let Some(given) = given {
        return given.canonicalize().map_err(|e| format!("--binary: {}: {e}", given.display()));
    }
    let own = std::env::current_exe().map_err(|e| format!("this program's path: {e}"))?;
    let dir = own.parent().unwrap_or(Path::new("."));
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--quiet", "-p", "quoral", "--bin", "quoral"]);
    // The folder of each profile but `dev` has the name of the profile.
    if let Some(profile) = dir.file_name().filter(|name| *name != "debug") {
        cargo.arg("--profile").arg(profile);
    }
    // Cargo runs in the directory of this program's sources, so the binary is never older than these sources.
    match cargo.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("..")).status() {
        Ok(status) if status.success() => {}
        Ok(status) => return Err(format!("cargo build of quoral: {status}")),
        Err(error) if dir.join("quoral").exists() => {
            eprintln!("cargo can't be run ({error}), so the existing binary is used")
        }
        Err(error) => return Err(format!("--binary: not given, and cargo can't be run: {error}")),
    }
    let binary = dir.join("quoral");
    if binary.exists() { Ok(binary) } else { Err(format!("--binary: there is no {}", binary.display())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_short_run_can_be_made_on_any_machine() {
        for Short { workload: name, nemeses, seconds, .. } in SHORT {
            assert!(workload::by_name(name).is_some(), "{name}");
            assert!(schedule::least(nemeses.len()) <= Duration::from_secs(seconds), "{name}");
            let needs = nemeses.iter().map(|name| nemesis::by_name(name).expect("it exists").needs());
            // Spare machines are there on any machine.
            let nothing = nemesis::Needs::default();
            let without = needs.filter(|needs| nemesis::Needs { spares: false, ..*needs } == nothing).count();
            assert!(without > 0, "{name} has a nemesis that needs nothing of the machine");
        }
    }

    #[test]
    fn all_nemeses_take_a_region_away_only_if_there_are_regions() {
        let has_region = |options: &[&str]| {
            let line = ["quoral-jepsen", "test"].iter().chain(options);
            let Verb::Test(args) = Cli::parse_from(line).verb else { panic!("another verb") };
            all_nemeses(1, &args.common).contains(&"region".to_owned())
        };
        assert!(has_region(&["--regions", "12,70,60"]));
        assert!(!has_region(&[]));
    }

    #[test]
    fn a_short_run_takes_no_options_of_its_own_length() {
        assert!(Cli::try_parse_from(["quoral-jepsen", "test-all", "--short", "--seed", "5"]).is_ok());
        assert!(Cli::try_parse_from(["quoral-jepsen", "test-all", "--short", "--time", "60"]).is_err());
        assert!(Cli::try_parse_from(["quoral-jepsen", "test-all", "--time", "60"]).is_ok());
    }
}
