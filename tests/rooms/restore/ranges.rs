//! The ranges of partitions that a restore scans at once.

use quoral::history::ranges::Ranges;
use quoral::ring::partition::Partitions;
use quoral::types::limits::RESTORE_PAGES_AT_ONCE;

/// Checks that each partition from `first` on comes once. Returns how many come at each step. `pages` is called with the step.
fn steps(count: u32, first: u32, pages: impl Fn(usize) -> u32) -> Vec<usize> {
    let mut ranges = Ranges::new(Partitions::new(count).expect("a power of two"), first);
    let mut steps = Vec::new();
    while ranges.copied() < count {
        let from = ranges.copied();
        let wanted = ranges.wanted();
        assert!(wanted.len() <= RESTORE_PAGES_AT_ONCE);
        ranges.advance(pages(steps.len()));
        let ids = wanted.iter().flat_map(|range| range.start().0..=range.end().0);
        let scanned = Vec::from_iter(ids.map(u32::from));
        assert_eq!(scanned, Vec::from_iter(from..ranges.copied()));
        steps.push(scanned.len());
    }
    assert!(ranges.wanted().is_empty());
    steps
}

#[test]
fn a_small_keyspace_takes_few_steps() {
    assert_eq!(steps(256, 0, |_| 1), [8, 32, 128, 88]);
    assert_eq!(steps(16, 3, |_| 1), [8, 5]);
    assert_eq!(steps(65_536, 0, |_| 1).len(), 8);
}

#[test]
fn ranges_shrink_after_one_has_needed_several_pages() {
    assert_eq!(steps(32, 0, |_| 2), [8, 8, 8, 8]);
    assert_eq!(steps(64, 0, |step| if step == 1 { 2 } else { 1 }), [8, 32, 8, 16]);
}
