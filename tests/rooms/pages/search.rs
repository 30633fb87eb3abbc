//! The search against a walk over all pages.

use std::collections::BTreeMap;

use quoral::history::page::Page;
use quoral::history::search::{Goal, Place, Search};
use quoral::types::log_position::{PageId, VolumeNumber};
use quoral::types::time::WallMs;
use quoral::version::hlc::Stamp;
use rand::RngExt;
use rand::rngs::StdRng;

use crate::cas::{pick, seeds};

const START: PageId = PageId { volume: VolumeNumber(2), number: 0 };

/// The pages of a shard in their order, and the first absent one.
fn any_shard(random: &mut StdRng) -> (Vec<(PageId, Page)>, PageId) {
    let mut pages = Vec::new();
    let mut next = START;
    let mut page = Page::default();
    let most = pick(random, &[1, 4, 40, 400]);
    for _ in 0..random.random_range(0..most) {
        page.greatest_stamp.0 += random.random_range(0..2);
        page.greatest_wall.0 += random.random_range(0..3);
        page.is_seal = next.volume.0 < 7 && random.random_range(0..most) < 3;
        pages.push((next, page.clone()));
        next = page.next(next);
    }
    (pages, next)
}

/// Returns the place, and the number of reads.
fn run(mut search: Search, mut read: impl FnMut(PageId) -> Option<Page>) -> (Place, usize) {
    let mut reads = 0;
    while let Some(id) = search.wanted() {
        reads += 1;
        assert!(reads < 1_000, "the search does not end");
        search.learn(id, read(id));
    }
    (search.finish(), reads)
}

#[test]
fn a_search_finds_what_a_walk_finds_even_with_an_old_map() {
    for (seed, mut random) in seeds(1_000) {
        let (pages, end) = any_shard(&mut random);
        let bound = random.random_range(0..=pages.len() as u64);
        let goal = pick(
            &mut random,
            &[
                Goal::End,
                Goal::StampAbove(Stamp(bound / 2)),
                Goal::WallFrom { era: Stamp(0), wall: WallMs(bound) },
                Goal::Beyond { era: Stamp(0), wall: WallMs(bound), stamp: Stamp(bound / 2) },
            ],
        );
        let is_early = |(_, page): &&(PageId, Page)| match goal {
            Goal::End => true,
            Goal::StampAbove(stamp) => page.greatest_stamp <= stamp,
            Goal::WallFrom { wall, .. } => page.greatest_wall < wall,
            Goal::Seal => !page.is_seal,
            Goal::Beyond { wall, stamp, .. } => page.greatest_wall <= wall && page.greatest_stamp < stamp,
        };
        let early = pages.iter().take_while(is_early).count();
        let page = pages.get(early).map_or(end, |(id, _)| *id);
        let expected = Place { page, before: pages[..early].last().cloned() };

        let start = if early > 0 && random.random() { pages[random.random_range(0..early)].0 } else { START };
        let newest = VolumeNumber(random.random_range(1..9));
        let pages = BTreeMap::from_iter(pages);
        let (place, reads) = run(Search::new(goal, start, newest), |id| pages.get(&id).cloned());
        assert_eq!(place, expected, "seed {seed}");
        assert!(newest < end.volume || reads <= 7 + 2 * 9, "seed {seed}: {reads} reads");
    }
}

#[test]
fn the_end_of_a_growing_shard_was_its_end_during_the_search() {
    for (seed, mut random) in seeds(1_000) {
        let (pages, end) = any_shard(&mut random);
        let at_first = random.random_range(0..=pages.len());
        let mut written = at_first;
        let newest = VolumeNumber(random.random_range(1..9));
        let (place, _) = run(Search::new(Goal::End, START, newest), |id| {
            written = pages.len().min(written + random.random_range(0..4));
            pages[..written].iter().find(|(other, _)| *other == id).map(|(_, page)| page.clone())
        });
        let is_end_after = |count: usize| {
            place.page == pages.get(count).map_or(end, |(id, _)| *id)
                && place.before.as_ref() == pages[..count].last()
        };
        assert!((at_first..=written).any(is_end_after), "seed {seed}: {place:?}");
    }
}
