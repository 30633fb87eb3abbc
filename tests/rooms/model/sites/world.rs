//! The sites, the mirrors between them, and the steps that they can take. The steps follow the drivers in `src/mirror` and `src/cli/site`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quoral::feed::linking::{SiteView, check_link, check_new_link, check_shared};
use quoral::feed::mirror::{Effect, Event, Mirror, Page, Side, time_for_import};
use quoral::machine::Machine as _;
use quoral::types::ids::{LinkId, NodeId};
use quoral::types::key::Key;
use quoral::types::time::{Mono, WallMs};
use quoral::version::record::Payload;
use quoral::version::restored::mirrored;

use super::Setup;
use super::site::{MESSAGE_AGE, SKEW, Site, TICK_MS};
use crate::model::shared::Shared;

/// The site at which a mirror runs, and the other one. If one runs at each end, the link has two.
pub type Ends = (usize, usize);

/// One direction of one mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Way(pub Ends, pub Side);

impl Way {
    fn source_and_target(self) -> (usize, usize) {
        let Way((here, there), from) = self;
        if from == Side::Here { (here, there) } else { (there, here) }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Put(usize),
    Delete(usize),
    /// Time passes, and the mirrors store their cursors.
    Tick,
    Pass(usize),
    /// The mirror reads a page, and its import arrives at once.
    Carry(Way),
    /// The mirror reads a page, and its import is held up.
    Hold(Way),
    /// The import at this place among the held ones arrives.
    Arrive(usize),
    /// The mirror gives up that import, which may still arrive.
    Fail(usize),
    /// The mirror is killed, and begins again from its stored cursors.
    Restart(Ends),
    Trim(usize),
    /// The first site removes the second one, which is not told.
    Remove(usize, usize),
    /// The site drops the keyspace, and gets an empty one.
    Erase(usize),
    /// The second site joins the first one as the empty site.
    Add(usize, usize),
}

#[derive(Clone, Hash)]
pub struct Process {
    link: LinkId,
    machine: Mirror,
    /// Positions in the journals, by side. `None` begins with a scan.
    read: [Option<u8>; 2],
    reached: [Option<u8>; 2],
    stored: [Option<u8>; 2],
    /// For the checks: what this process has sent last from each side.
    sent: [Bytes; 2],
}

#[derive(Clone, Hash)]
pub struct Import {
    way: Way,
    link: LinkId,
    /// `None` if the mirror does not wait for the answer any more.
    page: Option<u64>,
    record: Bytes,
    read_at: WallMs,
    /// For the checks: what the source knew to be gone.
    gone: u8,
}

#[derive(Clone, Hash, Default)]
pub struct State {
    pub sites: Vec<Shared<Site>>,
    pub mirrors: BTreeMap<Ends, Shared<Process>>,
    pub held: Vec<Import>,
    puts: u8,
    links: u64,
    pub has_echoed: bool,
}

impl State {
    pub fn ways(&self) -> Vec<Way> {
        self.mirrors.keys().flat_map(|ends| [Side::Here, Side::There].map(|from| Way(*ends, from))).collect()
    }

    /// Whether this mirror has read the source's journal to its end.
    pub fn has_read(&self, way: Way) -> bool {
        self.mirrors[&way.0].read[way.1 as usize] == Some(self.sites[way.source_and_target().0].journal.0)
    }

    fn view(&self, setup: &Setup, at: usize) -> SiteView {
        const NAMES: [&str; 3] = ["a", "b", "c"];
        let links = self.sites[at].links.iter().map(|(other, (link, _))| (*link, NAMES[*other]));
        crate::feed::sites::view(NAMES[at], NodeId(setup.nodes[at]), links)
    }

    /// `None` if the step is not possible. The state must be dropped then.
    pub fn apply(&mut self, setup: &Setup, step: Step) -> Option<()> {
        match step {
            Step::Put(at) => {
                let value = Payload::Value(vec![1u8.checked_shl(self.puts.into())?].into());
                self.puts += 1;
                self.sites[at].edit().write(NodeId(setup.nodes[at]), setup.conflicts, value);
            }
            Step::Delete(at) => {
                self.sites[at].edit().write(NodeId(setup.nodes[at]), setup.conflicts, Payload::Tombstone);
            }
            Step::Tick => {
                self.sites.iter_mut().for_each(|site| site.edit().wall.0 += TICK_MS);
                self.mirrors.values_mut().map(Shared::edit).for_each(|mirror| mirror.stored = mirror.reached);
            }
            Step::Pass(at) => self.sites[at].edit().pass(setup.bug),
            Step::Carry(way) => {
                if let Some(import) = self.read_page(way)? {
                    self.arrive(setup, import);
                }
            }
            Step::Hold(way) => {
                let import = self.read_page(way)??;
                self.held.push(import);
            }
            Step::Arrive(at) => {
                let import = self.held.remove(at);
                self.arrive(setup, import);
            }
            Step::Fail(at) => self.break_off(self.held[at].page.map(|_| self.held[at].way)?),
            Step::Restart(ends) => self.start_mirror(setup, ends),
            Step::Trim(at) => self.sites[at].edit().trimmed = self.sites[at].journal.0,
            Step::Remove(at, other) => {
                self.sites[at].edit().links.remove(&other)?;
            }
            Step::Erase(at) => {
                let Site { wall, writes, .. } = *self.sites[at];
                self.sites[at] = Shared::new(Site { wall, writes, ..Site::default() });
            }
            Step::Add(filled, empty) => self.add(setup, filled, empty)?,
        }
        Some(())
    }

    fn add(&mut self, setup: &Setup, filled: usize, empty: usize) -> Option<()> {
        let is_empty = self.sites[empty].record.is_none() && !self.sites[empty].has_other_keys;
        check_new_link(&self.view(setup, filled), &self.view(setup, empty), is_empty).ok()?;
        self.links += 1;
        for (at, other) in [(filled, empty), (empty, filled)] {
            self.sites[at].edit().links.insert(other, (LinkId(self.links), WallMs(0)));
            self.mirrors.remove(&(at, other));
            self.held
                .iter_mut()
                .filter(|import| import.way.0 == (at, other))
                .for_each(|import| import.page = None);
        }
        self.start_missing_mirrors(setup);
        Some(())
    }

    /// The pairs of sites that list each other under one link, in both orders.
    pub fn linked(&self) -> Vec<Ends> {
        let link = |at: usize, other| self.sites[at].links.get(&other).map(|(link, _)| *link);
        let listed =
            (0..self.sites.len()).flat_map(|at| self.sites[at].links.keys().map(move |other| (at, *other)));
        listed.filter(|(at, other)| link(*at, *other) == link(*other, *at)).collect()
    }

    pub fn start_missing_mirrors(&mut self, setup: &Setup) {
        for ends in self.linked() {
            if (ends.0 < ends.1 || setup.runs_twice) && !self.mirrors.contains_key(&ends) {
                self.start_mirror(setup, ends);
            }
        }
    }

    fn start_mirror(&mut self, setup: &Setup, ends: Ends) {
        self.held.iter_mut().filter(|import| import.way.0 == ends).for_each(|import| import.page = None);
        let stored = self.mirrors.remove(&ends).map_or([None; 2], |mirror| mirror.stored);
        let [here, there] = [ends.0, ends.1].map(|at| self.view(setup, at));
        let Ok(link) = check_link(&here, &there) else { return };
        if stored == [None; 2] && check_shared(&here, &there).and(check_shared(&there, &here)).is_err() {
            return;
        }
        let mut machine = Mirror::default();
        for (side, at) in [(Side::Here, ends.0), (Side::There, ends.1), (Side::Here, ends.0)] {
            machine.checked_step(Mono(0), Event::Time(side, self.sites[at].wall), &mut Vec::new());
        }
        let mirror =
            Process { link, machine, read: stored, reached: stored, stored, sent: Default::default() };
        self.mirrors.insert(ends, Shared::new(mirror));
    }

    /// Returns the import of the page, if it has one.
    fn read_page(&mut self, way: Way) -> Option<Option<Import>> {
        let (from, to) = way.source_and_target();
        let side = way.1 as usize;
        let source = self.sites[from].clone();
        let link = self.mirrors.get(&way.0).filter(|mirror| mirror.machine.has_room(way.1))?.link;
        source.links.get(&to).filter(|(listed, _)| *listed == link)?;
        if self.mirrors[&way.0].read[side].is_some_and(|read| read < source.trimmed) {
            self.mirrors.get_mut(&way.0)?.edit().reached[side] = None;
            self.break_off(way);
        }
        let read = self.mirrors.get_mut(&way.0)?.edit().read[side].replace(source.journal.0);
        let record = source.record.as_ref().map(|stored| stored.0.1.clone()).unwrap_or_default();
        let change = (Key::new("k", "").expect("a key"), record.into());
        let page = Page {
            records: (read != Some(source.journal.0)).then_some(change).into_iter().collect(),
            read_at: source.wall,
            cursor: vec![source.journal.0].into(),
            mark: Some(source.wall),
        };
        if source.has_other_keys && self.sites[to].links.get(&from).is_some_and(|(listed, _)| *listed == link)
        {
            self.sites[to].edit().has_other_keys = true;
        }
        Some(self.feed(way, Event::Page(way.1, page)))
    }

    fn arrive(&mut self, setup: &Setup, import: Import) {
        let Import { way, link, page, record, read_at, gone } = import;
        let target = self.sites[way.source_and_target().1].edit();
        let is_stored = target.links.values().any(|(listed, _)| *listed == link)
            && time_for_import(target.wall, read_at, MESSAGE_AGE, SKEW).is_some();
        if is_stored {
            target.store(&mirrored(&record, setup.conflicts).expect("a sound record"));
            target.gone |= gone;
        }
        match page {
            Some(page) if is_stored => drop(self.feed(way, Event::Stored(way.1, page))),
            Some(_) => self.break_off(way),
            None => {}
        }
    }

    fn break_off(&mut self, way: Way) {
        self.held.iter_mut().filter(|import| import.way == way).for_each(|import| import.page = None);
        self.feed(way, Event::Broken(way.1));
        let mirror = self.mirrors.get_mut(&way.0).expect("it runs").edit();
        mirror.read[way.1 as usize] = mirror.reached[way.1 as usize];
    }

    /// A mark is confirmed at once, because a later confirmation can only delay a purge.
    fn feed(&mut self, way: Way, event: Event) -> Option<Import> {
        let (from, to) = way.source_and_target();
        let mirror = self.mirrors.get_mut(&way.0).expect("it runs").edit();
        let link = mirror.link;
        let mut effects = Vec::new();
        mirror.machine.checked_step(Mono(0), event, &mut effects);
        let mut import = None;
        for effect in effects {
            match effect {
                Effect::Import { page, mut records, read_at, .. } => {
                    let (_, record) = records.remove(0);
                    self.has_echoed |= record == mirror.sent[way.1.other() as usize];
                    mirror.sent[way.1 as usize] = record.clone();
                    let gone = self.sites[from].gone;
                    import = Some(Import { way, link, page: Some(page), record, read_at, gone });
                }
                Effect::Reached { cursor, mark, .. } => {
                    mirror.reached[way.1 as usize] = Some(cursor[0]);
                    let listed = self.sites[from].edit().links.get_mut(&to);
                    if let Some((_, known)) = listed.filter(|(listed, _)| *listed == link) {
                        *known = mark.unwrap_or_default().max(*known);
                    }
                }
            }
        }
        import
    }
}
