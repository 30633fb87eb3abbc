//! `dev --sites`: several dev clusters in subfolders, whose keyspaces `default` are linked, and a mirror for each pair.
//!
//! `site add` and `mirror` run as child processes, as an operator would run them. A mirror stops with this process in the same way
//! as a node. Mirrors start only when all links are made, because a third site must stay empty until then.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

use super::running::{READY_WITHIN, Running, clients, own_name, print_ready};
use super::secrets::Secrets;
use super::site::{PORTS_APART, Site, Wanted};
use crate::cli::completion::quoted;
use crate::cli::key::KEY_FILE;
use crate::cli::output::{self, CliError, CliResult, Exit};
use crate::cli::signals::Signals;
use crate::text::escape::printable;

const NAMES: [&str; 3] = ["eu", "us", "asia"];
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// One of the clusters.
struct Member {
    name: &'static str,
    site: Site,
    running: Running,
    /// Each cluster has its own signal listener, so that all can be watched and stopped concurrently.
    signals: Signals,
}

/// The number of sites to start, or `None` for a single cluster.
pub(super) fn count(dir: &Path, asked: Option<usize>) -> Result<Option<usize>, CliError> {
    let is_cluster = |dir: &Path| dir.join("n1/quoral.toml").exists();
    let has = NAMES.iter().take_while(|name| is_cluster(&dir.join(name))).count();
    let refuse = |what: &str| {
        let dir = dir.display();
        Err(CliError::usage(format!("--sites: {dir} holds {what}; leave --sites out, or use another --dir")))
    };
    match (asked, is_cluster(dir)) {
        (Some(_), true) => refuse("a single cluster"),
        (Some(asked), false) if asked < has => refuse("more sites"),
        (Some(asked), false) => Ok(Some(asked)),
        (None, is_single) => Ok((!is_single && has > 1).then_some(has)),
    }
}

/// Runs the sites until a signal arrives.
pub(super) async fn run(dir: &Path, wanted: Wanted, count: usize, signals: &mut Signals) -> CliResult {
    let mut members = open(dir, wanted, count).await?;
    let mut mirrors = Vec::new();
    let started = tokio::select! {
        started = start(&mut members, &mut mirrors) => started.map(|()| true),
        () = signals.next() => Ok(false),
    };
    if let Ok(true) = started {
        let nodes = join_all(members.iter_mut().map(|of| of.running.watch(&of.site, &mut of.signals)));
        let reports = async {
            join_all(mirrors.iter_mut().map(Mirror::report_end)).await;
            std::future::pending::<()>().await
        };
        tokio::select! {
            _ = nodes => {}
            () = reports => {}
        }
    }
    for mirror in &mut mirrors {
        // A mirror can be killed at any time. This fails only if it has ended.
        let _ = mirror.child.kill().await;
    }
    join_all(members.iter_mut().map(|of| of.running.stop(&mut of.signals))).await;
    started.map(|_| Exit::Done)
}

/// Locks all folders and checks all ports. Each site copies the size and security of the one before it, and takes the next ports.
async fn open(dir: &Path, mut wanted: Wanted, count: usize) -> Result<Vec<Member>, CliError> {
    if wanted.redis.is_on() {
        return Err(CliError::usage("--redis: Redis clients need a `cas` keyspace, which can't have sites"));
    }
    if wanted.dynamodb.is_on() {
        return Err(CliError::usage("--dynamodb: a table is a `cas` keyspace, which can't have sites"));
    }
    let mut members = Vec::new();
    for name in NAMES.into_iter().take(count) {
        let site = Site::open(&dir.join(name), &wanted)?;
        site.check_ports().await?;
        wanted.nodes = u16::try_from(site.nodes.len()).ok();
        wanted.base_port = site.nodes.last().map(|node| node.client.port().saturating_add(PORTS_APART));
        wanted.secure = site.is_secure;
        members.push(Member { name, site, running: Running::default(), signals: Signals::new()? });
    }
    Ok(members)
}

async fn start(members: &mut [Member], mirrors: &mut Vec<Mirror>) -> Result<(), CliError> {
    let mut secrets = Vec::new();
    for Member { site, running, .. } in members.iter_mut() {
        secrets.push(site.is_secure.then(|| Secrets::prepare(&site.dir)).transpose()?);
        site.write_missing()?;
        for node in &site.nodes {
            running.start(node, site)?;
        }
    }
    for (member, secrets) in members.iter_mut().zip(&secrets) {
        member.wait_ready(secrets.as_ref()).await?;
    }
    let members = &*members;
    let pairs: Vec<(&Member, &Member)> = (0..members.len())
        .flat_map(|later| (0..later).map(move |earlier| (&members[earlier], &members[later])))
        .collect();
    for &(here, there) in &pairs {
        match link(here, there).await {
            // The user may have removed a site, and needs the clusters to add it again.
            Err(error) if !there.site.is_new() => output::note(error.message),
            linked => linked?,
        }
    }
    for &(here, there) in &pairs {
        mirrors.push(Mirror::start(here, there)?);
    }
    announce(members)
}

impl Member {
    fn endpoints(&self) -> Vec<String> {
        clients(&self.site, &self.running.left_out)
    }

    fn key_file(&self) -> Option<PathBuf> {
        self.site.is_secure.then(|| self.site.dir.join("secrets").join(KEY_FILE))
    }

    async fn wait_ready(&mut self, secrets: Option<&Secrets>) -> Result<(), CliError> {
        self.running.wait_ready(&self.site).await?;
        let endpoints = self.endpoints();
        if let Some(secrets) = secrets {
            secrets.ensure_token(&endpoints, false).await?;
        }
        Ok(())
    }
}

/// Builds a `quoral` command for two sites. `QUORAL_` variables are removed, because they may name another cluster or login.
fn command(verb: &[&str], here: &Member, there: &Member) -> Result<Command, CliError> {
    let program = std::env::current_exe().map_err(|error| CliError::io("this program", &error))?;
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("QUORAL_")) {
        command.env_remove(name);
    }
    command.args(verb).arg(there.name).process_group(0).kill_on_drop(true);
    for (member, at, login) in [(here, "--endpoints", "--key-file"), (there, "--at", "--site-key-file")] {
        command.arg(at).arg(member.endpoints().join(","));
        if let Some(file) = member.key_file() {
            command.arg(login).arg(file);
        }
    }
    Ok(command)
}

async fn link(here: &Member, there: &Member) -> Result<(), CliError> {
    let deadline = Instant::now() + READY_WITHIN;
    let passing = [Exit::Unavailable, Exit::Unknown].map(|exit| Some(i32::from(exit.code())));
    loop {
        let mut add = command(&["site", "add", "--as", here.name], here, there)?;
        let ended = add.output().await.map_err(|error| CliError::io("site add", &error))?;
        if ended.status.success() {
            return Ok(());
        }
        if !passing.contains(&ended.status.code()) || Instant::now() >= deadline {
            let why = String::from_utf8_lossy(&ended.stderr);
            let text = format!("{} and {} can't be linked: {}", here.name, there.name, why.trim());
            return Err(CliError::error(text));
        }
        sleep(RETRY_PAUSE).await;
    }
}

struct Mirror {
    child: Child,
    log: PathBuf,
}

impl Mirror {
    fn start(here: &Member, there: &Member) -> Result<Mirror, CliError> {
        let log = here.site.dir.join(format!("mirror-{}.log", there.name));
        let file = File::options().append(true).create(true).open(&log);
        let child = command(&["mirror", "--stop-with-parent"], here, there)?
            .arg("--state")
            .arg(log.with_extension("json"))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(file.map_err(|error| CliError::file(&log, &error))?)
            .spawn()
            .map_err(|error| CliError::io("the mirror can't be started", &error))?;
        Ok(Mirror { child, log })
    }

    async fn report_end(&mut self) {
        // Waiting for a child would close its stdin, and so stop it.
        let _lifeline = self.child.stdin.take();
        if let Ok(how) = self.child.wait().await {
            output::note(format!("a mirror has ended ({how}), see {}", self.log.display()));
        }
    }
}

fn announce(members: &[Member]) -> Result<(), CliError> {
    let at = |member: &Member| {
        let login = member.key_file().map(|file| format!(" --key-file {}", quoted(&file.to_string_lossy())));
        let first = member.endpoints().into_iter().next().unwrap_or_default();
        printable(&format!("{} --endpoints {first}{}", own_name(), login.unwrap_or_default()))
    };
    let (first, second) = (at(&members[0]), at(&members[1]));
    let list = |member: &Member| {
        format!("  {:4}  {}  in {}\n", member.name, member.endpoints().join(","), member.site.dir.display())
    };
    print_ready(&format!(
        "ready\n\n\
         These sites share the keyspace default; Ctrl-C stops them:\n{}\
         In another shell:\n\
         \x20 {first} put greeting hello\n\
         \x20 {second} get greeting\n\
         \x20 {first} status\n",
        members.iter().map(list).collect::<String>()
    ))
}
