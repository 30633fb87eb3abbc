//! `mirror`: runs the machine of `src/feed/mirror.rs` for each keyspace that lists a site.
//!
//! It waits for a site that does not answer, however long that takes. It ends only when an operator must act.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;

use super::cursors::Cursors;
use super::end::{End, SiteArgs, keyed};
use crate::cli::global::Global;
use crate::cli::output::{CliError, CliResult, Exit, note};
use crate::cli::signals::{Signals, parent_gone};
use crate::feed::mirror::{Effect, Event, Mirror, Page, Side};
use crate::feed::sites::{check_link, check_shared};
use crate::machine::Machine as _;
use crate::proto;
use crate::types::key::Key;
use crate::types::time::{Mono, WallMs};

/// So often marks are confirmed and cursors are stored.
const TICK: Duration = Duration::from_millis(500);
/// So often the mirror looks whether a node with an id of the other site has joined.
const CHECK_EVERY: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Copy the changes between this cluster and another site, in both directions.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral mirror us
  quoral mirror us --keyspace carts --state /var/lib/quoral-mirror/us.json

It serves each keyspace that lists the site at its start, or only that of --keyspace. At both
sites it needs the rights monitor, read and write. Running two is harmless.")]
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

/// Repeats `attempt` while it fails for a reason that passes. A failure is told once, until it changes.
async fn persist<T>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<T, CliError>,
) -> Result<T, CliError> {
    let mut told = None;
    loop {
        match attempt().await {
            Err(error) if matches!(error.exit, Exit::Unavailable | Exit::Unknown | Exit::Gap) => {
                if told.replace(error.exit) != Some(error.exit) {
                    note(format!("mirror: {what}: {error}; trying again"));
                }
                sleep(RETRY_PAUSE).await;
            }
            result => return result,
        }
    }
}

/// The mirror of one keyspace.
struct Link<'a> {
    ends: &'a [End; 2],
    cursors: &'a RefCell<Cursors>,
    listed: &'a proto::SiteStatus,
    machine: RefCell<Mirror>,
    /// By the side whose feed they come from.
    marks: RefCell<[WallMs; 2]>,
}

impl Link<'_> {
    fn name(&self, side: Side) -> &str {
        if side == Side::Here { &self.listed.own_name } else { &self.listed.name }
    }

    fn cursor_name(&self, from: Side) -> String {
        format!("{:016x} {}", self.listed.link, self.name(from))
    }

    fn step(&self, event: Event) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.machine.borrow_mut().checked_step(Mono(0), event, &mut effects);
        effects
    }

    async fn run(&self) -> Result<(), CliError> {
        let copy = async |from: Side| {
            let what =
                format!("{} from {} to {}", self.listed.keyspace, self.name(from), self.name(from.other()));
            loop {
                persist(&what, async || self.copy(from, &what).await).await?;
            }
        };
        tokio::select! {
            ended = copy(Side::Here) => ended,
            ended = copy(Side::There) => ended,
            ended = self.confirm() => ended,
        }
    }

    /// Asks the sites in turns, so that each answer also compares their clocks.
    async fn confirm(&self) -> Result<(), CliError> {
        loop {
            for side in [Side::Here, Side::There, Side::Here] {
                let call = async || {
                    let [sent_ms, received_ms] =
                        [side, side.other()].map(|side| self.marks.borrow()[side as usize].0);
                    let proto::SiteStatus { keyspace, link, .. } = self.listed.clone();
                    let request = proto::ConfirmSiteRequest { keyspace, link, sent_ms, received_ms };
                    self.ends[side as usize]
                        .call(request, |mut sites, request| async move { sites.confirm_site(request).await })
                        .await
                };
                self.step(Event::Time(side, WallMs(persist(&self.listed.keyspace, call).await?.now_ms)));
            }
            sleep(TICK).await;
        }
    }

    async fn import(&self, from: Side, records: Vec<(Key, Bytes)>, read_at: WallMs) -> Result<(), CliError> {
        let whole = |(key, record): (Key, Bytes)| proto::WholeRecord {
            key: key.partition_key().clone(),
            sort: key.sort_key().clone(),
            record,
        };
        let request = proto::ImportFromSiteRequest {
            keyspace: self.listed.keyspace.clone(),
            link: self.listed.link,
            records: records.into_iter().map(whole).collect(),
            read_at_ms: read_at.0,
        };
        let target = &self.ends[from.other() as usize];
        target
            .call(request, |mut sites, request| async move { sites.import_from_site(request).await })
            .await
            .map(drop)
    }

    /// Copies from the last cursor on, until something fails. That is an error unless the mirror had caught up in this attempt. Then
    /// it is told at once, and the next error is new.
    async fn copy(&self, from: Side, what: &str) -> Result<(), CliError> {
        let mut has_caught_up = false;
        let error = self.follow(from, || {
            if !std::mem::replace(&mut has_caught_up, true) {
                note(format!("mirror: {what}: has caught up"));
            }
        });
        let Err(error) = error.await;
        self.step(Event::Broken(from));
        if error.exit == Exit::Gap {
            self.cursors.borrow_mut().0.remove(&self.cursor_name(from));
        }
        if has_caught_up {
            sleep(RETRY_PAUSE).await
        } else {
            return Err(error);
        }
        Ok(())
    }

    async fn follow(
        &self,
        from: Side,
        mut on_mark: impl FnMut(),
    ) -> Result<std::convert::Infallible, CliError> {
        let source = &self.ends[from as usize];
        let cursor = self.cursors.borrow().0.get(&self.cursor_name(from)).cloned().unwrap_or_default();
        let begin = proto::WatchFrom::Start.into();
        let mut feed = source.watch(proto::WatchRequest {
            keyspace: self.listed.keyspace.clone(),
            begin,
            cursor,
            ..Default::default()
        });
        let mut imports = FuturesUnordered::new();
        loop {
            let has_room = self.machine.borrow().has_room(from);
            let event = tokio::select! {
                biased;
                Some(stored) = imports.next() => Event::Stored(from, stored?),
                message = feed.next(), if has_room => {
                    let message = message.map_err(|error| source.blame(error))?.expect("only a watch with `scan_only` ends");
                    Event::Page(from, Page {
                        records: message.changes.into_iter().map(keyed).collect::<Result<_, _>>()?,
                        read_at: WallMs(message.read_at_ms),
                        cursor: message.cursor,
                        mark: (message.mark_ms > 0).then_some(WallMs(message.mark_ms)),
                    })
                }
                // The clocks have not been compared yet.
                () = sleep(TICK / 10), if !has_room && imports.is_empty() => continue,
            };
            for effect in self.step(event) {
                match effect {
                    Effect::Import { from, page, records, read_at } => {
                        imports.push(async move { self.import(from, records, read_at).await.map(|()| page) });
                    }
                    Effect::Reached { from, cursor, mark } => {
                        self.cursors.borrow_mut().0.insert(self.cursor_name(from), cursor);
                        if let Some(mark) = mark {
                            self.marks.borrow_mut()[from as usize] = mark;
                            on_mark();
                        }
                    }
                }
            }
        }
    }
}

/// Fails unless both clusters list each other for each keyspace, and fit together. A link without a cursor must also have all
/// others beside it. Later that is not demanded, because a third site can't be removed everywhere at once.
async fn check(ends: &[End; 2], links: &[Link<'_>]) -> Result<(), CliError> {
    let (ours, theirs) = tokio::try_join!(ends[0].survey(), ends[1].survey())?;
    for link in links {
        let proto::SiteStatus { keyspace, name, own_name, .. } = link.listed;
        ours.listed(keyspace, name)?;
        let (here, there) = (ours.view(keyspace, own_name), theirs.view(keyspace, name));
        let has_begun = [Side::Here, Side::There]
            .iter()
            .any(|side| link.cursors.borrow().0.contains_key(&link.cursor_name(*side)));
        let checked = check_link(&here, &there).and_then(|_| match has_begun {
            true => Ok(()),
            false => check_shared(&here, &there).and(check_shared(&there, &here)),
        });
        checked.map_err(|mismatch| CliError::error(format!("keyspace {keyspace:?}: {mismatch}")))?;
    }
    Ok(())
}

async fn keep_place(cursors: &RefCell<Cursors>, path: &Path) -> Result<(), CliError> {
    loop {
        let (now, path) = (cursors.borrow().clone(), path.to_owned());
        // A slow disk must not hold up the copying.
        let written = tokio::task::spawn_blocking(move || now.write(&path)).await;
        written.map_err(|error| CliError::error(error.to_string()))??;
        sleep(2 * TICK).await;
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

    async fn mirror(&self, global: &Global) -> Result<(), CliError> {
        let name = &self.site.name;
        let here = End::here(global)?;
        let ours = persist("starting", async || here.survey().await).await?;
        let mut listed: Vec<_> =
            ours.status.sites.iter().filter(|site| site.name == *name).cloned().collect();
        if global.keyspace.is_some() || listed.is_empty() {
            listed = vec![ours.listed(global.keyspace(), name)?.clone()];
        }
        let path = self.state.clone().unwrap_or_else(|| format!("quoral-mirror-{name}.json").into());
        let cursors = RefCell::new(Cursors::read(&path)?);
        let ends = [here, self.site.connect(global, listed.first())?];
        let link = |listed| Link {
            ends: &ends,
            cursors: &cursors,
            listed,
            machine: RefCell::default(),
            marks: RefCell::default(),
        };
        let links: Vec<_> = listed.iter().map(link).collect();
        persist("starting", async || check(&ends, &links).await).await?;
        let checks = async {
            loop {
                sleep(CHECK_EVERY).await;
                persist("checking the sites", async || check(&ends, &links).await).await?;
            }
        };
        tokio::select! {
            ended = try_join_all(links.iter().map(Link::run)) => ended.map(drop),
            ended = keep_place(&cursors, &path) => ended,
            ended = checks => ended,
        }
    }
}
