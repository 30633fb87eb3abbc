//! The search for the last change and the last record, against a walk over all changes.

use std::collections::BTreeMap;

use quoral::history::look_back::{LookBack, Wanted};
use quoral::history::page::Page;
use quoral::history::search::{Goal, Search};
use quoral::types::change_ends::{ChangeEnds, resume};
use quoral::types::key::Key;
use quoral::types::limits::{LOOK_BACK_BYTES, LOOK_BACK_PAGE_BYTES};
use quoral::types::log_position::{LogPosition, PageId, VolumeNumber};
use quoral::types::time::WallMs;
use quoral::version::cas::outbox::{Change, Date, Image, Origin};
use quoral::version::payload::Payload;
use rand::RngExt;
use rand::rngs::StdRng;

use crate::cas::{pick, seeds};

const VOLUMES: u32 = 4;

fn start_of(volume: u32) -> LogPosition {
    LogPosition::start_of(PageId::first_of(VolumeNumber(volume)))
}

fn change(is_record: bool) -> (Key, Change) {
    let new = Image { payload: Payload::Value("v".into()), ..Image::ABSENT };
    let old = if is_record { Image::ABSENT } else { new.clone() };
    (
        Key::new("k", "").expect("a short key"),
        Change { date: Date::sure(WallMs(0)), origin: Origin::Client, old, new },
    )
}

/// All its volumes are sealed.
fn any_shard(random: &mut StdRng) -> BTreeMap<PageId, Page> {
    let mut pages = BTreeMap::new();
    let mut next = start_of(1).page;
    let busy = pick(random, &[0.1, 0.6]);
    while next.volume.0 <= VOLUMES {
        let mut page = Page { is_seal: random.random_bool(0.3), ..Page::default() };
        while random.random_bool(busy) {
            page.changes.push(change(random.random_bool(0.4)));
        }
        let id = next;
        next = page.next(id);
        pages.insert(id, page);
    }
    pages
}

fn look_back(pages: &BTreeMap<PageId, Page>, from: LogPosition, until: LogPosition) -> ChangeEnds {
    let mut back = LookBack::new(from..until);
    while let Some(wanted) = back.wanted() {
        let id = match wanted {
            Wanted::Page(id) => id,
            Wanted::Seal(volume) => {
                let mut search = Search::new(Goal::Seal, PageId::first_of(volume), volume);
                while let Some(id) = search.wanted() {
                    search.learn(id, pages.get(&id).cloned());
                }
                search.finish().page
            }
        };
        back.learn(id, &pages[&id]);
    }
    back.finish()
}

/// The position of each change, and whether it is a record.
fn walk(pages: &BTreeMap<PageId, Page>) -> Vec<(LogPosition, bool)> {
    let mut all = Vec::new();
    for (id, page) in pages {
        for (place, (_, change)) in (0..).zip(&page.changes) {
            all.push((LogPosition { page: *id, place }, change.old != change.new));
        }
    }
    all
}

fn behind(position: LogPosition) -> LogPosition {
    LogPosition { place: position.place + 1, ..position }
}

#[test]
fn it_finds_the_last_record_between_any_positions() {
    for (seed, mut random) in seeds(500) {
        let pages = any_shard(&mut random);
        let changes = walk(&pages);
        let mut positions = Vec::from_iter((1..=VOLUMES + 1).map(start_of));
        positions.extend(changes.iter().map(|(at, _)| *at));
        let mut bounds = [pick(&mut random, &positions), pick(&mut random, &positions)];
        bounds.sort_unstable();
        let [from, until] = bounds;
        let last = changes.iter().rfind(|(at, is_record)| *is_record && (from..until).contains(at));
        assert_eq!(
            look_back(&pages, from, until).records,
            last.map_or(from, |(at, _)| behind(*at)),
            "seed {seed}"
        );
    }
}

#[test]
fn after_each_drop_exactly_those_readers_go_on_that_have_missed_nothing() {
    for (seed, mut random) in seeds(300) {
        let pages = any_shard(&mut random);
        let changes = walk(&pages);
        let mut ends = ChangeEnds::at(start_of(1));
        for volume in 1..=VOLUMES {
            let (start, oldest) = (start_of(volume), start_of(volume + 1));
            ends = look_back(&pages, start, oldest).or_earlier(start, ends);
            let readers = changes.iter().map(|(at, _)| behind(*at)).chain([start_of(1)]);
            for from in readers.filter(|from| *from < oldest) {
                let missed = Vec::from_iter(changes.iter().filter(|(at, _)| (from..oldest).contains(at)));
                let misses_a_record = missed.iter().any(|(_, is_record)| *is_record);
                assert_eq!(resume(from, ends.changes, oldest) == oldest, missed.is_empty(), "seed {seed}");
                assert_eq!(resume(from, ends.records, oldest) == oldest, !misses_a_record, "seed {seed}");
            }
        }
    }
}

#[test]
fn it_gives_up_with_an_upper_bound() {
    let id = |number| PageId { volume: VolumeNumber(1), number };
    let most = (LOOK_BACK_BYTES / LOOK_BACK_PAGE_BYTES) as u32;
    let mut pages = BTreeMap::from_iter((0..=most).map(|number| (id(number), Page::default())));
    pages.insert(id(0), Page { changes: vec![change(true)], ..Page::default() });
    let ends = look_back(&pages, start_of(1), LogPosition::start_of(id(most + 1)));
    assert_eq!(ends, ChangeEnds::at(LogPosition::start_of(id(1))));
}
