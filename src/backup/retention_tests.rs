//! The invariants of the rule, for random places, wishes and clocks.

use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use proptest::sample::subsequence;

use super::*;
use crate::backup::catalog::Selection;
use crate::backup::names::ChainKind;

const KEYSPACES: [&str; 3] = ["a", "b", "c"];

/// The chains that begin with this number are damaged.
const DAMAGED: u32 = 2;

/// The newest comes first. Their times are in any order, as wrong clocks make them.
fn places() -> impl Strategy<Value = Vec<Manifest>> {
    let run = (any::<[bool; 2]>(), subsequence(KEYSPACES.to_vec(), 1..=3), 0..=DAMAGED, 0..12_u64);
    (vec(run, 1..10), 0..10_u32).prop_map(|(runs, founded)| {
        let mut all = Vec::new();
        for (number, ([complete, has_users], names, chain, ended)) in (1..).zip(runs) {
            let cluster = if number > founded { "new" } else { "old" };
            let mut manifest = Manifest::sample(number, cluster, complete, &names);
            manifest.ended_ms = WallMs(ended);
            manifest.users = has_users.then(Vec::new);
            for saved in &mut manifest.keyspaces {
                saved.chain = ChainName { backup: chain, began: WallMs(0), ..saved.chain.clone() };
            }
            all.insert(0, manifest);
        }
        all
    })
}

/// The hash of each manifest is its number.
fn backups(manifests: &[Manifest]) -> Vec<Backup> {
    let backup = |manifest: &Manifest| {
        let Manifest { number, ended_ms: ended, .. } = *manifest;
        let name = ManifestName { number, ended, hash: number.into() };
        let mut backup = Backup::of(name, manifest.clone(), &mut BTreeSet::new());
        backup.parts.iter_mut().for_each(|part| part.is_damaged = part.chain.backup == DAMAGED);
        backup
    };
    manifests.iter().map(backup).collect()
}

fn old(keep_ms: u64) -> Wish {
    Wish::Old { keep_ms, scope: Scope::default() }
}

/// A small number is a `--keep`. The bits of a greater one name backups.
fn wish(code: u64, all: &[Backup]) -> Wish {
    let names = all.iter().map(|backup| backup.name).filter(|name| (code >> name.number) & 1 == 1).collect();
    if code < 1_024 { old(code % 8) } else { Wish::Named { names, even_newest: false } }
}

fn left(manifests: &[Manifest], verdicts: &[Verdict]) -> Vec<Manifest> {
    let left = |(manifest, verdict): (&Manifest, &Verdict)| match verdict {
        Verdict::Goes => None,
        Verdict::Shrinks(kept) => Some(manifest.clone().with_only(kept)),
        _ => Some(manifest.clone()),
    };
    manifests.iter().zip(verdicts).filter_map(left).collect()
}

/// What the restores of all keyspaces and of each one take from the manifests that they consider.
fn restores(manifests: &[Manifest], considers: impl Fn(&Manifest) -> bool) -> Vec<BTreeMap<String, u32>> {
    let restore = |only| {
        let mut selection = Selection::default();
        manifests.iter().filter(|one| considers(one)).for_each(|one| selection.offer(one.clone(), only));
        selection.keyspaces.into_iter().map(|(name, (number, _))| (name, number)).collect()
    };
    [None].into_iter().chain(KEYSPACES.map(Some)).map(restore).collect()
}

fn newest_good(manifests: &[Manifest]) -> BTreeMap<(String, String), u32> {
    let mut newest = BTreeMap::new();
    for Manifest { cluster, keyspaces, number, .. } in manifests.iter().rev() {
        let good = keyspaces.iter().filter(|saved| saved.chain.backup != DAMAGED);
        newest.extend(good.map(|saved| ((cluster.clone(), saved.name.clone()), *number)));
    }
    newest
}

fn chains_of(manifests: &[Manifest]) -> BTreeSet<ChainName> {
    manifests.iter().flat_map(|manifest| &manifest.keyspaces).map(|saved| saved.chain.clone()).collect()
}

proptest! {
    #[test]
    fn commands_that_run_at_once_with_any_clocks_leave_the_newest_good_backups(
        all in places(),
        commands in vec((0..2_048_u64, prop_oneof![0..20_u64, Just(u64::MAX)], 0..3_usize), 1..4),
    ) {
        let mut rest = all.clone();
        for (code, now, unseen) in commands {
            let seen = backups(&all[unseen.min(all.len())..]);
            let verdicts = decide(&seen, &wish(code, &seen), &BTreeSet::new(), WallMs(now));
            for (backup, verdict) in seen.iter().zip(&verdicts) {
                let manifest = rest.iter_mut().find(|one| one.number == backup.name.number).expect("it stays in the list");
                let is_taken = |name: &String| backup.parts.iter().any(|part| part.keyspace() == name && verdict.takes(part));
                manifest.keyspaces.retain(|saved| !is_taken(&saved.name));
            }
        }
        prop_assert_eq!(newest_good(&rest), newest_good(&all));
    }

    #[test]
    fn each_time_since_the_cutoff_can_still_be_restored_and_little_else_stays(all in places(), cutoff in 0..12_u64) {
        let verdicts = decide(&backups(&all), &old(5), &BTreeSet::new(), WallMs(cutoff + 5));
        let rest = left(&all, &verdicts);
        for at in cutoff..12 {
            let has_ended = |manifest: &Manifest| manifest.ended_ms.0 <= at;
            prop_assert_eq!(restores(&rest, has_ended), restores(&all, has_ended));
        }
        let is_sound = |manifest: &Manifest| manifest.keyspaces.iter().all(|saved| saved.chain.backup != DAMAGED);
        if all.iter().all(is_sound) {
            let old = rest.iter().filter(|manifest| manifest.cluster == "new" && manifest.ended_ms.0 <= cutoff);
            let parts = old.map(|manifest| manifest.keyspaces.len()).sum::<usize>();
            prop_assert!(parts <= 3 * KEYSPACES.len(), "the last of each keyspace, with users, and complete");
        }
    }

    #[test]
    fn a_stopped_restore_finds_its_backups(all in places(), code in 0..2_048_u64, first in 1..10_u32) {
        let first = first.min(all[0].number);
        let seen = backups(&all);
        let rest = left(&all, &decide(&seen, &wish(code, &seen), &[first.into()].into(), WallMs(u64::MAX)));
        let is_older = |manifest: &Manifest| manifest.number <= first;
        prop_assert_eq!(restores(&rest, is_older).remove(0), restores(&all, is_older).remove(0));
    }

    #[test]
    fn just_the_chains_go_that_no_backup_and_no_hold_names(
        all in places(),
        code in 0..2_048_u64,
        held in btree_set((0..=DAMAGED, 0..3_usize), 0..3),
    ) {
        let seen = backups(&all);
        let verdicts = decide(&seen, &wish(code, &seen), &BTreeSet::new(), WallMs(20));
        let chain = |backup, at: usize, nonce| ChainName { backup, began: WallMs(0), nonce, label: KEYSPACES[at].into(), kind: ChainKind::Records };
        let held: BTreeSet<_> = held.into_iter().map(|(backup, at)| chain(backup, at, 0)).collect();
        let [running, stopped] = [chain(1, 0, 7), chain(all[0].number + 1, 0, 8)];
        let chains = chains_of(&all).into_iter().chain([running, stopped]).collect();
        let holds = [Needs::of_backup(WallMs(0), 7, held.clone())];
        let expected = &(&chains_of(&all) - &chains_of(&left(&all, &verdicts))) - &held;
        prop_assert_eq!(unneeded(chains, &seen, &verdicts, &holds, |_| false), expected);
    }
}

#[test]
fn a_job_deletes_its_own_backups_and_those_whose_job_lets_them_go() {
    let user = || JobName::User("shop".into());
    let of_a = || JobName::Keyspace("a".into());
    for (job, keyspaces, made_by, has, goes) in [
        (of_a(), Some("a"), Some((of_a(), 100)), "a", true),
        (of_a(), Some("a"), None, "b", false),
        (of_a(), Some("a"), Some((JobName::All, 0)), "a b", false),
        (JobName::All, None, Some((of_a(), 100)), "a", false),
        (JobName::All, None, Some((of_a(), 0)), "a", true),
        (user(), Some("a"), Some((user(), 100)), "a dropped", true),
        (user(), Some("a"), None, "a dropped", true),
        (user(), Some("a"), None, "b", false),
    ] {
        let mut all =
            [4, 3].map(|number| Manifest::sample(number, "c", false, &Vec::from_iter(has.split(' '))));
        all[1].job = made_by.map(|(name, keep_ms)| Job { name, keep_ms, pruned_to_ms: WallMs(0) });
        let scope = Scope { job: Some(job), keyspaces: keyspaces.map(|name| [name.into()].into()) };
        let verdicts = decide(&backups(&all), &Wish::Old { keep_ms: 1, scope }, &BTreeSet::new(), WallMs(10));
        assert_eq!(verdicts[1] == Verdict::Goes, goes, "{:?} with {has:?}", all[1].job);
    }
}
