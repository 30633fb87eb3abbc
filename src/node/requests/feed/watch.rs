//! Runs one stream of changes: feeds the reader's machine (`src/feed/reader.rs`) with rounds and pages, and makes the messages.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::lookup::{Holds, PeerCall};
use super::opening::subject_in;
use super::scan::page_after;
use crate::api::ScanEntry;
use crate::api::feed::{KeyChange, WatchPage, WatchRequest};
use crate::api::guard::{Permit, Permitted};
use crate::feed::cursor::{Cursor, Scan, Start};
use crate::feed::entry::{After, Entry, FeedKey, Listing};
use crate::feed::marks::Moment;
use crate::feed::reader::{Effect, Event, Reader};
use crate::feed::topology::Topology;
use crate::machine::Machine as _;
use crate::node::requests::Coordinator;
use crate::node::requests::context::context_of;
use crate::ring::route::Route;
use crate::ring::transition::owners_version::OwnersVersion;
use crate::rpc::messages::feed::ListJournal;
use crate::rpc::messages::owners::BasedOn;
use crate::storage::schema;
use crate::types::error::{Cause, Failure};
use crate::types::ids::{MapVersion, NodeId, PartitionId};
use crate::types::key::Position;
use crate::types::limits::SCAN_PAGE_ITEMS;
use crate::types::policy::Conflicts;
use crate::types::time::{Mono, WallMs};
use crate::version::codec;
use crate::version::hlc::Stamp;
use crate::version::record::Values;
use crate::version::restored::hashed;

/// The time between two rounds of a reader that has caught up. A change waits for half of it on average.
const POLL: Duration = Duration::from_millis(100);
/// So often a client hears that its node is alive, and a watcher of one key asks the nodes that don't have the key.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// Without progress for this long the stream ends, because another node may reach more replicas.
const STALLED: Duration = Duration::from_secs(5);
/// While the node serves clients, the pages of a scan have so many records.
const BUSY_PAGE_ITEMS: usize = 250;
/// The scan then rests after each page, for this multiple of its time.
const BUSY_REST: u32 = 2;

/// The keys that a stream is about, by one cluster map.
struct Scope {
    route: Route,
    only: Option<FeedKey>,
}

impl Scope {
    fn topology(&self) -> Arc<Topology> {
        Arc::new(Topology::of(
            &self.route.map,
            &self.route.keyspace,
            self.only.as_ref().map(|only| only.partition),
        ))
    }

    async fn list(
        &self,
        node: &Arc<Coordinator>,
        feed: MapVersion,
        asked: Vec<(NodeId, After)>,
    ) -> Vec<Listing> {
        let map = &self.route.map;
        // A node with an older map fetches this one before it answers.
        let owners = OwnersVersion { epoch: map.version, last_added: map.version };
        let call_to = |(node, after)| PeerCall {
            node,
            is_patient: after == After::END,
            request: BasedOn {
                owners,
                request: ListJournal {
                    keyspace: self.route.keyspace.id,
                    feed,
                    after,
                    only: self.only.clone(),
                },
            },
        };
        let answers = node.ask_each(asked.into_iter().map(call_to).collect(), |node, asked| async move {
            node.list_journal(asked.request).await
        });
        let is_sound = |entry: &Entry| !matches!(entry, Entry::Changed(key, _) if u32::from(key.partition.0) >= map.partitions.count());
        answers
            .await
            .into_values()
            .flatten()
            .filter(|listing| listing.entries.iter().all(|listed| is_sound(&listed.entry)))
            .collect()
    }
}

/// One open stream.
pub struct Watch {
    node: Arc<Coordinator>,
    request: WatchRequest,
    permit: Permit,
    scope: Scope,
    reader: Reader,
    round_due: Mono,
    page_due: Mono,
    all_nodes_due: Mono,
    /// When the stream ends if it makes no progress, and the last failure so far.
    stall: Option<(Mono, Option<Failure>)>,
    has_begun: bool,
    has_ended: bool,
}

impl Watch {
    /// A stream without a cursor covers the writes that begin after this returns.
    pub async fn open(node: Arc<Coordinator>, request: Permitted<WatchRequest>) -> Result<Watch, Failure> {
        node.admission.check_serving()?;
        let (request, permit) = request.into_parts();
        let cursor = (!request.cursor.is_empty()).then(|| Cursor::decode(&request.cursor)).transpose()?;
        let mut map = node.maps.current();
        let mut found = subject_in(map.clone(), &request, permit, cursor.as_ref());
        if found.is_err() {
            // A client does not try again after most of these errors, so they must not come from an old map.
            map = node.maps.newest(&node.links).await;
            found = subject_in(map.clone(), &request, permit, cursor.as_ref());
        }
        if found.is_err() && cursor.is_some() && !node.maps.reaches_majority(&node.links) {
            return Err(Failure::early(Cause::NotServing(
                "cut off, and may not know the feed of this cursor".into(),
            )));
        }
        let (route, subject) = node.maps.confirmed(&node.links, map.version, found).await?;
        let prefix = request.partition_key.as_deref().map(schema::partition_key_prefix);
        let scope = Scope {
            only: prefix.map(|prefix| FeedKey { partition: route.partition, suffix: prefix.into() }),
            route,
        };
        let topology = scope.topology();
        let cursor = match cursor {
            Some(cursor) => cursor,
            None => {
                let began = node.clock.wall();
                // Later entries are then above the cursor's floor, also on a node whose wall clock is behind.
                node.links.observe_clock(Stamp::at(began));
                let ends = match subject.feed {
                    Some(feed) => {
                        scope
                            .list(
                                &node,
                                feed,
                                topology.members.iter().map(|node| (*node, After::END)).collect(),
                            )
                            .await
                    }
                    None => Vec::new(),
                };
                let start = match request.from_start || request.scan_only {
                    true => Start::Scan(scope.only.as_ref().map_or(PartitionId(0), |only| only.partition)),
                    false => Start::Now(Duration::from_millis(
                        node.committer.with_minter(|minter| minter.clock().max_skew_ms()),
                    )),
                };
                Cursor::begin(subject, start, began, &ends)
            }
        };
        let now = node.clock.mono();
        let reader = Reader::new(cursor, topology);
        Ok(Watch {
            node,
            request,
            permit,
            scope,
            reader,
            round_due: now,
            page_due: now,
            all_nodes_due: now,
            stall: None,
            has_begun: false,
            has_ended: false,
        })
    }

    /// The first message comes at once, with only a cursor. Only a stream with `scan_only` has a last one.
    pub async fn next(&mut self) -> Result<Option<WatchPage>, Failure> {
        if self.has_ended {
            return Ok(None);
        }
        let send_at = self.now() + HEARTBEAT;
        let mut read_at = self.node.clock.wall();
        let mut page = WatchPage::default();
        while self.has_begun && page.changes.is_empty() && page.mark.is_none() && self.now() < send_at {
            read_at = self.node.clock.wall();
            page = self.turn().await?;
        }
        self.has_begun = true;
        let partitions_left = match &self.reader.cursor().scan {
            Scan::After(at) => self.reader.topology().partitions.range(at.partition..).count(),
            Scan::Ended(_) => 0,
        };
        Ok(Some(WatchPage { cursor: self.reader.cursor().encode(), partitions_left, read_at, ..page }))
    }

    fn now(&self) -> Mono {
        self.node.clock.mono()
    }

    fn holds(&self) -> Holds {
        if self.request.whole && !self.request.hashed { Holds::Await } else { Holds::Pass }
    }

    fn step(&mut self, event: Event) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.reader.checked_step(self.node.clock.mono(), event, &mut effects);
        effects
    }

    /// Waits for the next round or page, whichever is due first, and runs it.
    async fn turn(&mut self) -> Result<WatchPage, Failure> {
        let Cursor { subject, scan, began, .. } = self.reader.cursor().clone();
        match (scan, subject.feed) {
            (Scan::After(at), feed) if feed.is_none() || self.page_due < self.round_due => {
                self.scan(at).await
            }
            (_, Some(feed)) => self.round(feed).await,
            (_, None) => {
                self.has_ended = true;
                Ok(WatchPage { mark: Some(began), ..WatchPage::default() })
            }
        }
    }

    /// Waits, and then follows the newest map of this node.
    async fn prepare(&mut self, due: Mono) -> Result<(), Failure> {
        if due > self.now() {
            tokio::time::sleep(self.node.left(due)).await;
        }
        self.node.admission.check_serving()?;
        let map = self.node.maps.current();
        if map.version != self.scope.route.map.version {
            self.scope.route = subject_in(map, &self.request, self.permit, Some(self.reader.cursor()))?.0;
            self.step(Event::Map(self.scope.topology()));
        }
        Ok(())
    }

    fn note_progress(&mut self, has_moved: bool, failure: Option<Failure>) -> Result<(), Failure> {
        let (until, earlier) = self.stall.take().unwrap_or((self.now() + STALLED, None));
        let failure = failure.or(earlier);
        if has_moved || self.now() < until {
            self.stall = (!has_moved).then_some((until, failure));
            return Ok(());
        }
        let why = failure.map_or("too few replicas answer (`quoral status` shows which)".into(), |failure| {
            failure.problem()
        });
        let text = format!("the changes of {:?} can't be read now: {why}", self.request.keyspace);
        Err(Failure::with_text(Cause::TooFewAcks, text))
    }

    async fn round(&mut self, feed: MapVersion) -> Result<WatchPage, Failure> {
        self.prepare(self.round_due).await?;
        let asked = Moment { mono: self.now(), wall: self.node.clock.wall() };
        let before = self.reader.cursor().clone();
        let mut nodes = self.reader.topology().members.clone();
        match self.scope.only.is_some() && asked.mono < self.all_nodes_due {
            true => nodes.retain(|node| self.scope.route.homes.contains(node)),
            false => self.all_nodes_due = asked.mono + HEARTBEAT,
        }
        let listings = self
            .scope
            .list(&self.node, feed, nodes.into_iter().map(|node| (node, before.after(node))).collect())
            .await;
        if listings.iter().any(|listing| listing.map > self.scope.route.map.version) {
            self.node.maps.suspect_stale();
        }
        let ends: Vec<_> = listings.iter().map(|listing| (listing.journal, listing.end)).collect();
        let mut page = WatchPage::default();
        let mut failure = None;
        let mut effects = self.step(Event::Listed(asked, listings)).into_iter();
        while let Some(effect) = effects.next() {
            match effect {
                Effect::Read(wanted) => {
                    let found;
                    (found, failure) = self.node.look_up_some(&self.scope.route, wanted, self.holds()).await;
                    effects = self.step(Event::Read(found)).into_iter();
                }
                Effect::Change(key, found) => {
                    let record = found.record.as_deref().map(codec::encode_record).unwrap_or_default();
                    page.changes.push(self.change(&key.suffix, record.into())?);
                }
                Effect::Mark(mark) => page.mark = Some(mark),
                Effect::Gap(node, gap) => {
                    let name = self
                        .scope
                        .route
                        .map
                        .member(node)
                        .map_or(node.to_string(), |member| member.name.clone());
                    return Err(Failure::early(Cause::FeedGap(format!("node {name} {gap}"))));
                }
            }
        }
        let cursor = self.reader.cursor();
        let is_catching_up = ends.iter().any(|(journal, end)| {
            (before.position(*journal).next()..*end).contains(&cursor.position(*journal))
        });
        self.round_due = if is_catching_up { self.now() } else { self.now().max(asked.mono + POLL) };
        // Single changes are no progress: this node may reach the owners of only some partitions.
        self.note_progress(is_catching_up || page.mark.is_some(), failure)?;
        Ok(page)
    }

    async fn scan(&mut self, at: FeedKey) -> Result<WatchPage, Failure> {
        self.prepare(self.page_due).await?;
        let began = self.now();
        let is_busy = self.node.admission.is_busy();
        let Scope { route, only } = &self.scope;
        let request =
            page_after(route, &at, only.as_ref(), if is_busy { BUSY_PAGE_ITEMS } else { SCAN_PAGE_ITEMS });
        let page = match self.node.scan_whole(route, request, self.reader.cursor(), self.holds()).await {
            Ok(page) => page,
            Err(failure) => {
                self.page_due = self.now() + POLL;
                return self.note_progress(false, Some(failure)).map(|()| WatchPage::default());
            }
        };
        let rests = is_busy && page.more_after.is_some();
        self.page_due =
            self.now() + if rests { (self.node.since(began) * BUSY_REST).min(POLL) } else { Duration::ZERO };
        let later = self.reader.topology().partitions.range(at.partition..).nth(1);
        let next = match (page.more_after, later) {
            (Some(suffix), _) => Scan::After(FeedKey { suffix, ..at }),
            (None, Some((partition, _))) => {
                Scan::After(FeedKey { partition: *partition, suffix: Bytes::new() })
            }
            (None, None) => {
                self.round_due = self.now();
                // It is compared with positions of other nodes, whose clocks may be ahead.
                let clock = self.node.committer.with_minter(|minter| minter.clock().clone());
                Scan::Ended(
                    Stamp::at(WallMs(self.node.clock.wall().0 + clock.max_skew_ms())).max(clock.last()),
                )
            }
        };
        let changes = page.records.into_iter().map(|(suffix, record)| self.change(&suffix, record));
        let mut changes = changes.collect::<Result<Vec<_>, _>>()?;
        if !self.reader.cursor().has_changes {
            changes.retain(|change| !matches!(change, KeyChange::Values(entry) if entry.siblings.is_empty()));
        }
        self.step(Event::Scanned(page.covered, next));
        self.stall = None;
        Ok(WatchPage { changes, is_scanned: true, ..WatchPage::default() })
    }

    /// `record` is encoded, or empty if there is none.
    fn change(&self, suffix: &[u8], record: Bytes) -> Result<KeyChange, Failure> {
        let damaged =
            || Failure::early(Cause::Storage("a replica has sent a record that can't be decoded".into()));
        let key = schema::split_suffix(suffix).ok_or_else(damaged)?;
        if self.request.whole && self.request.hashed && !record.is_empty() {
            return Ok(KeyChange::Whole(key, hashed(&record).map_err(|_| damaged())?.into()));
        }
        if self.request.whole {
            return Ok(KeyChange::Whole(key, codec::for_backup(record).map_err(|_| damaged())?));
        }
        if record.is_empty() {
            return Ok(KeyChange::Values(ScanEntry { key, siblings: Values::new(), context: Bytes::new() }));
        }
        let record = codec::decode_record(&record).map_err(|_| damaged())?;
        let now = match record.conflicts() {
            Conflicts::Lww | Conflicts::Siblings => self.node.clock.wall(),
            // Only the coordinator of the key may let its value expire.
            Conflicts::Cas => WallMs(0),
        };
        let tag = codec::key_tag(Position::of(&self.request.keyspace, key.partition_key()), key.sort_key());
        Ok(KeyChange::Values(ScanEntry {
            siblings: record.values(now),
            context: context_of(&record, tag),
            key,
        }))
    }
}
