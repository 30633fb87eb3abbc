//! `mirror`: runs a link for each keyspace that lists a site, and stores their cursors in a file.
//!
//! A link with a permanent error stops without the others, and is tried again later. The mirror exits when no link is running.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;

use super::cursors::Cursors;
use super::end::{End, SiteArgs, Survey};
use super::link::{Link, Shared, persist};
use crate::cli::global::Global;
use crate::cli::output::{CliError, CliResult, Exit, note};
use crate::cli::signals::{Signals, parent_gone};
use crate::feed::sites::{check_link, check_pair, check_shared};
use crate::proto;

/// The interval at which the mirror looks for new links, and checks that the sites still share no node id.
const CHECK_EVERY: Duration = Duration::from_secs(10);
const STORE_EVERY: Duration = Duration::from_secs(1);

/// Copy the changes between this cluster and another site, in both directions.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral mirror us
  quoral mirror us --keyspace carts --state /var/lib/quoral-mirror/us.json

It serves each keyspace that lists the site, or only that of --keyspace.
At both sites it needs the rights monitor, read and write.
Running two is harmless.")]
pub struct MirrorArgs {
    #[command(flatten)]
    site: SiteArgs,
    /// File that keeps the mirror's place. [default: quoral-mirror-SITE.json]
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// Stop when stdin ends. `quoral dev` holds the other end of that pipe.
    #[arg(long, hide = true)]
    stop_with_parent: bool,
}

fn in_keyspace(keyspace: &str, error: impl Into<CliError>) -> CliError {
    let error = error.into();
    CliError { message: format!("keyspace {keyspace:?}: {}", error.message), ..error }
}

/// Before a link first runs, both sites must list the same third sites. Later they may differ, because a site is removed
/// from one cluster at a time.
fn open<'a>(
    shared: &'a Shared,
    listed: &proto::SiteStatus,
    [ours, theirs]: &[Survey; 2],
) -> Result<Link<'a>, CliError> {
    let (here, there) =
        (ours.view(&listed.keyspace, &listed.own_name), theirs.view(&listed.keyspace, &listed.name));
    let link = Link::new(shared, listed.clone());
    check_link(&here, &there)?;
    if !link.has_begun() {
        check_shared(&here, &there).and(check_shared(&there, &here))?;
    }
    Ok(link)
}

async fn survey(shared: &Shared, after: Duration) -> Result<[Survey; 2], CliError> {
    sleep(after).await;
    let both = async || tokio::try_join!(shared.ends[0].survey(), shared.ends[1].survey());
    persist("asking the sites", both).await.map(Into::into)
}

/// Stores the cursors regularly. A failure of the first write is fatal, to reveal a wrong path. Later ones are only logged.
async fn keep_place(shared: &Shared, path: &Path) -> Result<(), CliError> {
    let (mut stored, mut has_failed) = (None, false);
    loop {
        sleep(STORE_EVERY).await;
        let now = shared.cursors.borrow().clone();
        let is_first = stored.is_none();
        if stored.replace(now.clone()).is_some_and(|stored| stored == now) {
            continue;
        }
        let path = path.to_owned();
        let written = tokio::task::spawn_blocking(move || now.write(&path)).await;
        match written.map_err(|error| CliError::error(error.to_string()))? {
            Err(error) if is_first => return Err(error),
            Err(error) if !std::mem::replace(&mut has_failed, true) => note(format!("mirror: {error}")),
            result => has_failed = result.is_err(),
        }
    }
}

impl MirrorArgs {
    /// Runs until a signal arrives.
    pub async fn run(self, global: &Global) -> CliResult {
        let mut signals = Signals::new()?;
        tokio::select! {
            ended = self.mirror(global) => ended.map(|()| Exit::Done),
            () = signals.next() => Ok(Exit::Done),
            _ = async { parent_gone().await }, if self.stop_with_parent => Ok(Exit::Done),
        }
    }

    /// The links that this mirror is for. There is at least one.
    fn wanted<'a>(&self, global: &Global, ours: &'a Survey) -> Result<Vec<&'a proto::SiteStatus>, CliError> {
        let all: Vec<_> = ours.status.sites.iter().filter(|site| site.name == self.site.name).collect();
        match global.keyspace.is_some() || all.is_empty() {
            true => Ok(vec![ours.listed(global.keyspace(), &self.site.name)?]),
            false => Ok(all),
        }
    }

    async fn mirror(&self, global: &Global) -> Result<(), CliError> {
        let here = End::here(global)?;
        let ours = persist("starting", async || here.survey().await).await?;
        let there = self.site.connect(global, self.wanted(global, &ours)?.first().copied())?;
        let path =
            self.state.clone().unwrap_or_else(|| format!("quoral-mirror-{}.json", self.site.name).into());
        let shared = Shared::new([here, there], Cursors::read(&path)?);
        tokio::select! {
            biased;
            ended = self.run_links(global, &shared) => ended,
            ended = keep_place(&shared, &path) => ended,
        }
    }

    async fn run_links(&self, global: &Global, shared: &Shared) -> Result<(), CliError> {
        let mut links = FuturesUnordered::new();
        let mut running = BTreeMap::new();
        let mut told = BTreeSet::new();
        let mut next = Box::pin(survey(shared, Duration::ZERO));
        loop {
            let mut failures = Vec::new();
            tokio::select! {
                Some((link, ended)) = links.next() => {
                    let keyspace: String = running.remove(&link).unwrap_or_default();
                    failures.extend(Result::<(), CliError>::err(ended).map(|error| in_keyspace(&keyspace, error)));
                }
                both = &mut next => {
                    let both = both?;
                    next = Box::pin(survey(shared, CHECK_EVERY));
                    // A node with a stale map may omit a running link. If the link was really removed, its next call fails.
                    let wanted = self.wanted(global, &both[0]).or_else(|error| if running.is_empty() { Err(error) } else { Ok(Vec::new()) })?;
                    for listed in wanted {
                        let (id, keyspace) = (listed.link, &listed.keyspace);
                        if running.contains_key(&id) {
                            check_pair(&both[0].view("", &listed.own_name), &both[1].view("", &listed.name))?;
                            continue;
                        }
                        match open(shared, listed, &both) {
                            Ok(link) => {
                                running.insert(id, keyspace.clone());
                                links.push(async move { (id, link.run().await) });
                            }
                            Err(error) => failures.push(in_keyspace(keyspace, error)),
                        }
                    }
                }
            }
            let last = failures.pop_if(|_| running.is_empty());
            failures
                .iter()
                .filter(|error| told.insert(error.message.clone()))
                .for_each(|error| note(format!("mirror: {error}")));
            last.map_or(Ok(()), Err)?;
        }
    }
}
