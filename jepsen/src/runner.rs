//! Runs one test: it starts a cluster, lets clients and nemeses work, reads and writes all keys after the
//! last fault, and runs the checkers.
//!
//! Clients and nemeses begin at the same time. One or two nemeses at a time cause faults and repair them,
//! with pauses in between. [`crate::schedule`] makes this plan from the seed. The same seed does not give the
//! same history, because the operating system schedules the processes. Each nemesis acts at least once, even
//! on a slow machine; if necessary the run takes longer. In the last seconds there are no faults, so that
//! each run shows how the cluster recovers.
//!
//! While the faults stand still, [`crate::audit`] compares `status` with what requests get. A change of the ring may go on
//! during the turn after its own. Then the nemeses pause until it has ended.
//!
//! Then everything is repaired. Each key is read through each node from all its replicas, and is then written
//! once more. Finally the checkers judge the history. They do so also if the cluster does not recover, which makes
//! the run invalid.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::audit::Audit;
use crate::checker::{Anomaly, Availability, Undisturbed, Valid, Verdict, Writable, reports};
use crate::client::servers::Servers;
use crate::client::{Answer, Client, Params};
use crate::cluster::{Cluster, Disk, Engine, Fs, Isolation, Options, Regions};
use crate::edn::Edn;
use crate::nemesis::{self, Needs, Nemesis};
use crate::probes::{self, Reads};
use crate::purges::Purges;
use crate::recorder::Recorder;
use crate::report::{Outcome, Run, Test};
use crate::schedule::{self, LEAST_HARM, LEAST_QUIET, LEAST_REST, Turn};
use crate::system::command::{blocking, run_blocking, words};
use crate::transactions::operation::GROUP;
use crate::workload::{Consumer, KEYSPACE, Keys, Settings, Watchers, Worker, Workload};
use quoral_client::proto;

/// The options of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The path of the `quoral` binary.
    pub binary: PathBuf,
    /// The binary that each founder runs until its first restart, if it is another one.
    pub old_binary: Option<PathBuf>,
    /// The storage engine of all nodes.
    pub engine: Engine,
    /// The directory for the reports of all runs.
    pub store: PathBuf,
    /// The names of the nemeses.
    pub nemeses: Vec<String>,
    /// How long the clients run.
    pub time: Duration,
    /// The number of nodes.
    pub nodes: usize,
    /// How many of the nodes are on the bootstrap list. The others join before the clients begin.
    pub founders: usize,
    /// The round trips between three zones, if the cluster has regions.
    pub regions: Option<Regions>,
    /// The `runtime.threads` of each node; `None` for its default.
    pub threads: Option<u64>,
    /// The number of clients.
    pub clients: u64,
    /// Operations per second, of all clients together.
    pub rate: u32,
    /// The deadline of each request.
    pub timeout: Duration,
    /// Whether the nodes require TLS and logins. A nemesis may need that too.
    pub secure: bool,
    /// The seed for all random choices.
    pub seed: u64,
    /// The command that makes the same run again.
    pub command: String,
    /// What the run must show to count as valid.
    pub required: Requirements,
}

/// What a run must show, apart from the absence of anomalies. Otherwise its result is unknown.
#[derive(Debug, Clone, Copy)]
pub struct Requirements {
    /// The share of the operations that must be acknowledged. With 0 a single operation is enough.
    pub acknowledged: f64,
    /// Whether all requested nemeses must act. If false, nemeses that this machine does not allow are left
    /// out.
    pub all_nemeses: bool,
    /// How long the cluster may take to recover at the end. The final reads may fail for as long again, and so
    /// may the final writes.
    pub patience: Duration,
}

impl Requirements {
    /// The requirements of a normal run.
    pub const FULL: Requirements =
        Requirements { acknowledged: 0.5, all_nemeses: true, patience: Duration::from_secs(60) };
    /// The requirements of a run that must work on any machine, even if it is slow or allows few faults.
    pub const ANYWHERE: Requirements =
        Requirements { acknowledged: 0.0, all_nemeses: false, patience: Duration::from_secs(240) };
}

/// The result of a run.
#[derive(Debug)]
pub struct Finished {
    /// The worst of the verdicts.
    pub valid: Valid,
    /// The summary for the terminal.
    pub summary: String,
    /// The directory of the run's reports.
    pub dir: PathBuf,
    /// The nemeses that this machine does not allow.
    pub unavailable: Vec<String>,
}

/// Runs a test, and writes its reports.
///
/// # Errors
///
/// The run could not be made: the time is too short for the nemeses or one of them does not suit the workload,
/// the engine or the regions, which is checked before anything is started, or the cluster does not start.
pub async fn run(workload: Arc<dyn Workload>, plan: &Plan) -> Result<Finished, String> {
    schedule::turns(plan.seed, plan.nemeses.len(), plan.time)?;
    let settings = workload.settings();
    let mut nemeses = Vec::new();
    for name in &plan.nemeses {
        nemeses.push(nemesis::by_name(name).ok_or_else(|| format!("unknown nemesis {name:?}"))?);
    }
    for nemesis in &nemeses {
        nemesis.suits(&settings)?;
        nemesis.suits_engine(plan.engine)?;
        nemesis.suits_regions(plan.regions)?;
    }
    let mut version = version_of(&plan.binary).await?;
    if let Some(old) = &plan.old_binary {
        version = format!("{version}, upgraded from {}", version_of(old).await?);
    }
    let run = Run::create(&plan.store, settings.name, SystemTime::now())
        .map_err(|e| format!("the directory for reports: {e}"))?;
    let options = options(&settings, &nemeses, plan, run.dir());
    let mut cluster = Cluster::start(options).await.map_err(|e| format!("starting the cluster: {e}"))?;
    let mut left_out = cluster.left_out().to_vec();
    nemeses.retain(|nemesis| match nemesis.probe(&cluster) {
        Ok(()) => true,
        Err(why) => {
            left_out.push(format!("{}: {why}", nemesis.name()));
            false
        }
    });
    left_out.iter().for_each(|what| eprintln!("LEFT OUT: {what}"));
    let is_available = |name: &String| nemeses.iter().any(|nemesis| nemesis.name() == name);
    let unavailable = plan.nemeses.iter().filter(|name| !is_available(name)).cloned().collect();
    let requested = match plan.required.all_nemeses {
        true => plan.nemeses.clone(),
        false => nemeses.iter().map(|nemesis| nemesis.name().to_owned()).collect(),
    };
    let result = observe(&workload, plan, &mut cluster, &mut nemeses).await;
    let last_checks = finish(&nemeses, &cluster).await;
    let crashed = cluster.crashed();
    let excused = cluster.excused();
    let names = cluster.names();
    let is_secure = cluster.options().secure;
    let leaks = cluster.leaks().await;
    let stopped = cluster.stop().await;
    let mut observed = result?;
    observed.troubles.unusable.extend(stopped.err().map(|e| format!("stopping the cluster: {e}")));
    let test = Test {
        workload: settings.name.to_owned(),
        version,
        engine: plan.engine.name().to_owned(),
        regions: plan.regions.map(|regions| regions.description(&names)),
        nemeses: requested,
        seed: plan.seed,
        nodes: names,
        seconds: plan.time.as_secs(),
        concurrency: usize::try_from(plan.clients).unwrap_or(usize::MAX),
        left_out,
        options: vec![
            ("rate".into(), Edn::from(u64::from(plan.rate))),
            ("timeout-ms".into(), Edn::from(u64::try_from(plan.timeout.as_millis()).unwrap_or(u64::MAX))),
            ("secure".into(), Edn::Bool(is_secure)),
            ("excused".into(), Edn::Vector(excused.into_iter().map(Edn::Str).collect())),
        ],
        command: plan.command.clone(),
    };
    let history = observed.recorder.history();
    let mut verdicts = judge(&*workload, history.clone(), plan.required.acknowledged).await?;
    let wrong = crashed.into_iter().chain(observed.troubles.unusable.iter().cloned()).collect();
    verdicts.push(("nodes".into(), verdict_of(wrong)));
    if is_secure {
        let leaks = leaks.map_err(|e| format!("searching for secrets: {e}"))?;
        let wrong = leaks.iter().map(|file| format!("{} contains a token or a private key", file.display()));
        verdicts.push(("secrets".into(), verdict_of(wrong.collect())));
    }
    verdicts.extend(last_checks);
    if settings.purges {
        // A clock that was ahead delays all later purges, by up to a day.
        let moves_clocks = nemeses.iter().any(|nemesis| nemesis.needs().clocks);
        let is_required = settings.needs_purge && !moves_clocks;
        verdicts.push(("purges".into(), observed.purges.verdict(is_required)));
    }
    verdicts.push(("nemesis".into(), nemesis_verdict(&test, &observed)));
    let outcome = Outcome { test: &test, history: &history, verdicts: &verdicts };
    run.write(&outcome).map_err(|e| format!("writing the reports: {e}"))?;
    Ok(Finished { valid: outcome.valid(), summary: run.summary(&outcome), dir: run.dir(), unavailable })
}

/// What a binary prints for `--version`.
async fn version_of(binary: &Path) -> Result<String, String> {
    let line = words(&[&binary.to_string_lossy(), "--version"]);
    let printed = blocking(move || run_blocking(&line, "")).await.map_err(|e| e.to_string())?;
    Ok(printed.trim().to_owned())
}

/// The verdicts of those nemeses that check the cluster at the end.
async fn finish(nemeses: &[Nemesis], cluster: &Cluster) -> Vec<(String, Verdict)> {
    let mut verdicts = Vec::new();
    for nemesis in nemeses {
        let verdict = match nemesis.finish(cluster).await {
            Some(Ok(counts)) => {
                Verdict { figures: vec![("counts".into(), counts)], ..verdict_of(Vec::new()) }
            }
            Some(Err(error)) => verdict_of(vec![error.to_string()]),
            None => continue,
        };
        verdicts.push((nemesis.name().to_owned(), verdict));
    }
    verdicts
}

/// Lets the workload's checkers judge a history. `acknowledged` is the share of operations that must be
/// acknowledged.
pub async fn judge(
    workload: &dyn Workload,
    history: crate::history::History,
    acknowledged: f64,
) -> Result<Vec<(String, Verdict)>, String> {
    let mut checkers = workload.checkers();
    checkers.push(Box::new(Availability { acknowledged, ..Availability::default() }));
    checkers.push(Box::new(Writable));
    checkers.extend(reports::checkers(&history));
    // A node that is replaced may be dead, so the quorums must do without one replica. On a slow machine nodes may lose
    // each other for a moment. Then a run has no required share either.
    let keyspace = workload.settings().keyspace;
    let needs_all = keyspace.r.max(keyspace.w) >= keyspace.n;
    if acknowledged > 0.0 && !needs_all && Undisturbed::applies(&history) {
        checkers.push(Box::new(Undisturbed));
    }
    let judged = tokio::task::spawn_blocking(move || {
        checkers.iter().map(|checker| (checker.name().to_owned(), checker.check(&history))).collect()
    });
    judged.await.map_err(|e| format!("a checker panicked: {e}"))
}

fn options(settings: &Settings, nemeses: &[Nemesis], plan: &Plan, dir: PathBuf) -> Options {
    let grows = Needs { spares: plan.founders < plan.nodes, ..Needs::default() };
    let needs = nemeses.iter().fold(grows, |needs, nemesis| needs.and(nemesis.needs()));
    let is_root = Isolation::probe().0 == Isolation::Namespaces;
    let mut config =
        if needs.scrub { nemesis::flip::configured(settings.config) } else { settings.config.to_owned() };
    if plan.old_binary.is_some() {
        // With the usual ten minutes, the level would not rise within a run.
        config.push_str("\n[upgrade]\nsettle_ms = 2000\n");
    }
    if let Some(threads) = plan.threads {
        config.push_str(&format!("\n[runtime]\nthreads = {threads}\n"));
    }
    Options {
        nodes: plan.nodes,
        founders: Some(plan.founders),
        keeps_founder: needs.founder,
        spares: if needs.spares { nemesis::members::SPARES } else { 0 },
        partitions: if needs.spares { nemesis::members::PARTITIONS } else { 32 },
        disk: if needs.loop_disk && is_root { Disk::Loop(Fs::Xfs) } else { Disk::Plain },
        engine: plan.engine,
        clocks: needs.clocks || settings.wants_clocks,
        taps: needs.taps,
        regions: plan.regions,
        secure: plan.secure || needs.key,
        redis: settings.redis.then_some(KEYSPACE),
        dynamodb: settings.has_table(),
        seed: plan.seed,
        skew_ms: settings.skew_ms,
        old_binary: plan.old_binary.clone(),
        config,
        ..Options::new(plan.binary.clone(), dir)
    }
}

/// What happened in a run.
struct Observed {
    recorder: Recorder,
    /// How often each nemesis caused a fault, by its name.
    acted: BTreeMap<String, u64>,
    troubles: Troubles,
    /// The final reads that got no answer.
    unread: Vec<String>,
    purges: Purges,
}

/// Problems with nemeses and nodes during the run.
#[derive(Default)]
struct Troubles {
    /// Starts and stops of nemeses that failed, with the reasons.
    failed: Vec<String>,
    /// Nodes that did not answer reads although the fault allowed it, nodes that others did not see as
    /// alive at the end, replies that no fault explains, and why the cluster could not be repaired or stopped.
    unusable: Vec<String>,
}

/// Lets clients and nemeses work, repairs the cluster, and reads and writes all keys once more.
async fn observe(
    workload: &Arc<dyn Workload>,
    plan: &Plan,
    cluster: &mut Cluster,
    nemeses: &mut [Nemesis],
) -> Result<Observed, String> {
    let settings = workload.settings();
    let client = prepare(cluster, &settings).await?;
    let mut monitor = None;
    if settings.purges || settings.transacts {
        monitor =
            Some(cluster.add_monitor().await.map_err(|e| format!("adding a user for the metrics: {e}"))?);
    }
    let recorder = Recorder::default();
    let stop = Arc::new(AtomicBool::new(false));
    let keys = Arc::new(Mutex::new(settings.keys.clone()));
    let mut workers = tokio::task::JoinSet::new();
    for thread in 0..plan.clients {
        let mut rng = StdRng::seed_from_u64(plan.seed.wrapping_mul(1_000_003).wrapping_add(thread));
        let pause = Duration::from_secs_f64(plan.clients as f64 / f64::from(plan.rate.max(1)));
        let turn = StdRng::seed_from_u64(rng.random());
        let worker = Worker::new(
            client.clone(),
            recorder.clone(),
            KEYSPACE.into(),
            plan.timeout,
            thread,
            plan.clients,
            rng,
        );
        workers.spawn(run_client(workload.clone(), worker, keys.clone(), stop.clone(), pause, turn));
    }
    let watchers = settings
        .keyspace
        .feed
        .then(|| Watchers::start(&client, &recorder, plan.seed, plan.required.patience));
    let consumer = settings
        .keyspace
        .history
        .then(|| Consumer::start(&client, &recorder, plan.seed, plan.required.patience));
    let reads = Reads { client: client.clone(), keyspace: KEYSPACE.into(), patience: plan.required.patience };
    let audited = if settings.drops_keyspace { "default" } else { KEYSPACE };
    let audit = Audit::new(client.clone(), recorder.clone(), audited);
    let mut witness = Witness::new(recorder.clone(), reads, audit, monitor);
    run_parts(cluster, nemeses, &mut witness, plan, &settings).await?;
    let Witness { audit, mut troubles, monitor, purges, .. } = witness;
    stop.store(true, Ordering::Release);
    while let Some(ended) = workers.join_next().await {
        ended.map_err(|e| format!("a client panicked: {e}"))?;
    }
    let acted = nemeses.iter().map(|nemesis| (nemesis.name().to_owned(), nemesis.acted())).collect();
    if let Err(why) = recover(cluster, nemeses, &audit, plan.required.patience).await {
        troubles.unusable.push(why);
        return Ok(Observed { recorder, acted, troubles, unread: vec!["all keys".into()], purges });
    }
    troubles.unusable.extend(probes::not_seen_alive(cluster, plan.required.patience).await);
    let mut count = keys.lock().unwrap_or_else(PoisonError::into_inner).count();
    if let Some(monitor) = &monitor
        && settings.transacts
    {
        count = count.next_multiple_of(GROUP);
        troubles
            .unusable
            .extend(probes::wait_for_transactions(cluster, monitor, plan.required.patience).await.err());
    }
    // Only the reader of the first key makes sure that a dropped keyspace is there again.
    let threads = if settings.drops_keyspace { 1 } else { probes::readers_for(count) };
    // These workers have process numbers that no other thread has used.
    let reader = |thread: u64| {
        let (rng, first) = (StdRng::seed_from_u64(plan.seed), (1 << 40) + thread);
        Worker::new(client.clone(), recorder.clone(), KEYSPACE.into(), plan.timeout, first, threads, rng)
    };
    let mut readers: Vec<Worker> = (0..threads).map(reader).collect();
    if settings.waits_for_hints {
        probes::wait_for_hints(cluster, plan.required.patience).await;
    }
    let members = cluster.members();
    let unread =
        probes::final_reads(&**workload, &mut readers, count, &members, plan.required.patience).await;
    if let Some(watchers) = watchers {
        watchers.finish().await?;
    }
    if let Some(consumer) = consumer {
        consumer.finish(&members).await?;
    }
    probes::final_writes(&mut readers, count, &members, plan.required.patience).await;
    troubles.unusable.extend(client.servers.surprises());
    Ok(Observed { recorder, acted, troubles, unread, purges })
}

/// Ends all faults and changes, and waits until each node is ready.
async fn recover(
    cluster: &mut Cluster,
    nemeses: &[Nemesis],
    audit: &Audit,
    patience: Duration,
) -> Result<(), String> {
    cluster.heal_all().await.map_err(|e| format!("repairing the cluster: {e}"))?;
    if cluster.options().spares > 0 {
        cluster.clear_staged().await.map_err(|e| format!("after the repair: {e}"))?;
        audit.end(&cluster.complete_change(patience).await);
    }
    cluster.wait_ready(patience).await.map_err(|e| format!("after the repair: {e}"))?;
    if nemeses.iter().any(|nemesis| nemesis.needs().key) {
        audit.end(&cluster.complete_rotation(patience).await);
    }
    Ok(())
}

/// Creates the keyspace and the user of the clients, and waits until each node knows both. Returns the client of that user.
async fn prepare(cluster: &Cluster, settings: &Settings) -> Result<Client, String> {
    const POLL: Duration = Duration::from_millis(50);
    let end = Instant::now() + Duration::from_secs(30);
    let request = proto::CreateKeyspaceRequest { name: KEYSPACE.into(), ..settings.keyspace.clone() };
    // An attempt that failed may have created it all the same.
    while let Err(error) = cluster.operator().create_keyspace(0, request.clone()).await
        && cluster.replicas(KEYSPACE).await.is_err()
    {
        if Instant::now() > end {
            return Err(format!("creating the keyspace: {error}"));
        }
        tokio::time::sleep(POLL).await;
    }
    // A right on one keyspace ends when that keyspace is dropped.
    let granted = if settings.drops_keyspace { "*" } else { KEYSPACE };
    let user = cluster.add_worker(granted).await.map_err(|e| format!("adding the user: {e}"))?;
    let mut client = Client::new(&cluster.endpoints(), &user, &cluster.operator_credentials())
        .map_err(|e| format!("making the clients: {e}"))?;
    client.targets = cluster.targets().clone();
    client.servers = cluster.servers();
    client.has_table = settings.has_table();
    let params = Params { keyspace: KEYSPACE.into(), timeout: Duration::from_secs(5), ..Params::default() };
    for node in cluster.members() {
        loop {
            match client.keyspace_id(node, &params).await {
                Answer::Ok(Some(_)) => break,
                other if Instant::now() > end => {
                    return Err(format!("n{} does not know the new keyspace: {other:?}", node + 1));
                }
                _ => tokio::time::sleep(POLL).await,
            }
        }
        while client.has_table && !client.servers.is_table_active(node, &params).await {
            if Instant::now() > end {
                let surprises = client.servers.surprises();
                return Err(format!("the table is not active on n{}: {surprises:?}", node + 1));
            }
            tokio::time::sleep(POLL).await;
        }
    }
    Ok(client)
}

/// Does one step after the other until `stop` is set.
async fn run_client(
    workload: Arc<dyn Workload>,
    mut worker: Worker,
    keys: Arc<Mutex<Keys>>,
    stop: Arc<AtomicBool>,
    pause: Duration,
    mut rng: StdRng,
) {
    while !stop.load(Ordering::Acquire) {
        let key = keys.lock().unwrap_or_else(PoisonError::into_inner).draw(&mut rng);
        worker.wander();
        workload.step(&mut worker, key).await;
        tokio::time::sleep(pause.mul_f64(rng.random_range(0.0..2.0))).await;
    }
}

/// A clock that was ahead leaves all later stamps ahead, and no tombstone is purged until their time has come. So if a long run
/// needs purges, only its second half has faults of clocks.
async fn run_parts(
    cluster: &mut Cluster,
    nemeses: &mut [Nemesis],
    witness: &mut Witness,
    plan: &Plan,
    settings: &Settings,
) -> Result<(), String> {
    const LONG: Duration = Duration::from_secs(120);
    let mut rng = StdRng::seed_from_u64(plan.seed);
    let mut time = plan.time;
    let early: Vec<usize> = (0..nemeses.len()).filter(|at| !nemeses[*at].needs().clocks).collect();
    if settings.purges
        && (1..nemeses.len()).contains(&early.len())
        && time >= LONG.max(schedule::least(nemeses.len()) * 2)
    {
        time /= 2;
        let mut turns = schedule::stretched(!plan.seed, early.len(), time, settings.stretch)?;
        turns.iter_mut().flat_map(|turn| &mut turn.nemeses).for_each(|which| *which = early[*which]);
        run_nemeses(cluster, nemeses, witness, &turns, time, &mut rng).await;
    }
    let turns = schedule::stretched(plan.seed, nemeses.len(), time, settings.stretch)?;
    run_nemeses(cluster, nemeses, witness, &turns, time, &mut rng).await;
    Ok(())
}

/// Starts and stops nemeses as planned, until the time is over.
///
/// If starts and stops take long, turns begin later than planned. Then some turns are left out, but never the
/// first one of a nemesis. If necessary these first turns continue after the planned end.
async fn run_nemeses(
    cluster: &mut Cluster,
    nemeses: &mut [Nemesis],
    witness: &mut Witness,
    turns: &[Turn],
    time: Duration,
    rng: &mut StdRng,
) {
    let begin = Instant::now();
    let last = turns.last().map_or(time, |turn| turn.until);
    let mut calm_since = begin;
    for turn in turns {
        let at = (begin + turn.at).max(calm_since + LEAST_QUIET);
        let harm = turn.until - turn.at;
        if !turn.is_first && at + harm > begin + last + LEAST_QUIET {
            break;
        }
        tokio::time::sleep_until(at.into()).await;
        witness.count_purges(cluster).await;
        let mut active = turn.nemeses.clone();
        active.sort_by_key(|which| !nemeses[*which].starts_first());
        // Two procedures of an operator at once could destroy the last copy of a write.
        active.dedup_by(|second, _| nemeses[*second].starts_first());
        for which in &active {
            witness.start(&mut nemeses[*which], cluster, rng).await;
        }
        // The fault lasts for a minimum time, even if it took long to cause it.
        let until = (at + harm).max(Instant::now() + LEAST_HARM / 2);
        if active.iter().all(|which| nemeses[*which].is_steady()) {
            tokio::time::sleep_until((until - LEAST_HARM / 2).into()).await;
            if let Some(node) = cluster.active().choose(rng) {
                witness.audit.status(cluster, *node).await;
            }
        }
        tokio::time::sleep_until(until.into()).await;
        if let [alone] = active[..]
            && nemeses[alone].reads_go_on()
            && witness.troubles.unusable.is_empty()
        {
            let name = nemeses[alone].name();
            let silent = witness.reads.silent(cluster).await.into_iter();
            witness.troubles.unusable.extend(silent.map(|node| format!("under {name} {node}")));
        }
        for which in active.iter().rev() {
            witness.stop(&mut nemeses[*which], cluster, rng).await;
        }
        if cluster.options().spares > 0 {
            witness.end_old_change(cluster).await;
        }
        calm_since = Instant::now();
    }
    tokio::time::sleep_until((begin + time).max(calm_since + LEAST_REST).into()).await;
    witness.count_purges(cluster).await;
}

/// Records what the nemeses do, and what comes of it.
struct Witness {
    recorder: Recorder,
    reads: Reads,
    audit: Audit,
    troubles: Troubles,
    /// The nodes' HTTP ports, if the workload needs their metrics.
    monitor: Option<Servers>,
    purges: Purges,
    /// Whether a change of the ring went on after the last turn.
    was_changing: bool,
}

impl Witness {
    fn new(recorder: Recorder, reads: Reads, audit: Audit, monitor: Option<Servers>) -> Witness {
        let troubles = Troubles::default();
        Witness { recorder, reads, audit, troubles, monitor, purges: Purges::default(), was_changing: false }
    }

    async fn count_purges(&mut self, cluster: &Cluster) {
        if let Some(monitor) = &self.monitor {
            self.purges.look(cluster, monitor).await;
        }
    }

    async fn start(&mut self, nemesis: &mut Nemesis, cluster: &mut Cluster, rng: &mut StdRng) {
        let name = nemesis.name();
        match nemesis.start(cluster, rng).await {
            Ok(what) => self.recorder.nemesis(&format!("start-{name}"), what),
            Err(error) => return self.troubles.failed.push(format!("start-{name}: {error}")),
        }
        if nemesis.requests_go_on() {
            self.audit.requests(cluster).await;
        }
    }

    async fn stop(&mut self, nemesis: &mut Nemesis, cluster: &mut Cluster, rng: &mut StdRng) {
        let name = nemesis.name();
        let stopped = nemesis.stop(cluster, rng).await;
        if nemesis.starts_first() && stopped.is_err() {
            self.audit.end(&stopped);
        }
        match stopped {
            Ok(what) => self.recorder.nemesis(&format!("stop-{name}"), what),
            Err(error) => self.troubles.failed.push(format!("stop-{name}: {error}")),
        }
    }

    /// Waits for the end of a change that has outlasted two turns. Otherwise a later abort could hide that it hangs.
    async fn end_old_change(&mut self, cluster: &mut Cluster) {
        let is_changing = !cluster.plan().await.is_ok_and(|plan| plan.change.is_none());
        if is_changing && self.was_changing {
            self.audit.end(&cluster.complete_change(self.reads.patience).await);
        }
        self.was_changing = is_changing && !self.was_changing;
    }
}

fn anomaly(text: String) -> Anomaly {
    Anomaly { text, key: None, events: Vec::new() }
}

/// Invalid if anything is wrong.
fn verdict_of(wrong: Vec<String>) -> Verdict {
    let valid = if wrong.is_empty() { Valid::Yes } else { Valid::No };
    Verdict { valid, anomalies: wrong.into_iter().map(anomaly).collect(), figures: Vec::new() }
}

/// Unknown if a nemesis never acted, or if a key could not be read at the end. Such a run proves too little.
fn nemesis_verdict(test: &Test, observed: &Observed) -> Verdict {
    let idle = test.nemeses.iter().filter(|name| observed.acted.get(*name).is_none_or(|acted| *acted == 0));
    let mut anomalies: Vec<Anomaly> = idle.map(|name| anomaly(format!("{name} never acted"))).collect();
    anomalies
        .extend(observed.unread.iter().map(|what| anomaly(format!("could not be read at the end: {what}"))));
    let valid = if anomalies.is_empty() { Valid::Yes } else { Valid::Unknown };
    let acted = observed.acted.iter().map(|(name, acted)| (name.clone(), Edn::from(*acted)));
    let failed = observed.troubles.failed.iter().cloned().map(Edn::Str).collect();
    let figures = vec![("acted".into(), Edn::map(acted)), ("failed".into(), Edn::Vector(failed))];
    Verdict { valid, anomalies, figures }
}
