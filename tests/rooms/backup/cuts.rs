//! Saved changes give each key what it had at the chosen time.

use std::collections::BTreeMap;

use quoral::history::eras::Doubt;
use quoral::ring::histories::ClockStep;
use quoral::types::time::WallMs;
use quoral::version::cas::outbox::{Change, Date, Image, Origin};
use quoral::version::codec::decode_record;
use quoral::version::hlc::Stamp;
use quoral::version::record::Payload;
use quoral_cli::backup::changes::Recorder;
use quoral_cli::backup::cut::Cut;
use quoral_cli::backup::last_events::LastEvents;
use quoral_cli::backup::segment::Event;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{Place, Silent, manifest, saved};

const KEYS: [&[u8]; 5] = [b"a", b"b", b"c", b"d", b"e"];
/// The changes are made at the times after the first one, up to the last one.
const FIRST: u64 = 10;
const LAST: u64 = 30;

type State = BTreeMap<&'static [u8], Image>;
type Changes = Vec<(&'static [u8], Change)>;

/// Returns the changes, and the state at each time. The stamps are `ahead` of the time, in milliseconds.
fn run(random: &mut StdRng, ahead: u64) -> (Changes, BTreeMap<u64, State>) {
    let image = |time: u64, has_value: bool| Image {
        stamp: Stamp::at(WallMs(time + ahead)),
        payload: if has_value { Payload::Value(time.to_string().into()) } else { Payload::Tombstone },
        ..Image::ABSENT
    };
    let mut state: State = KEYS[..2].iter().map(|key| (*key, image(1, true))).collect();
    let mut states = BTreeMap::from([(FIRST, state.clone())]);
    let mut changes = Vec::new();
    for time in FIRST + 1..=LAST {
        let key = KEYS[random.random_range(0..KEYS.len())];
        let old = state.remove(key).unwrap_or(Image::ABSENT);
        let new = image(time, old.value().is_none() || random.random_bool(0.5));
        // A tombstone is purged at once.
        if new.value().is_some() {
            state.insert(key, new.clone());
        }
        changes.push((key, Change { date: Date::sure(WallMs(time)), origin: Origin::Client, old, new }));
        states.insert(time, state.clone());
    }
    (changes, states)
}

async fn save(place: &Place, changes: &[(&[u8], Change)], ahead: u64, random: &mut StdRng) {
    let mut recorder = Recorder::default();
    let mut records = Vec::new();
    for (key, change) in changes {
        // Each pass of a backup has a new recorder.
        if random.random_bool(0.2) {
            recorder = Recorder::default();
        }
        records.extend(recorder.records(key, b"", change).into_iter().map(|record| (*key, record)));
    }
    let mut events = Vec::new();
    for (key, (changed_at, record)) in &records {
        events.push(Event { is_scanned: false, changed_at: *changed_at, key, sort: b"", record });
    }
    let mut keyspace = saved(1, "k", Some((FIRST, LAST)));
    let saved = keyspace.changes.as_mut().expect("a history");
    saved.after.stamp = Stamp::at(WallMs(FIRST + ahead));
    saved.until.stamp = Stamp::at(WallMs(LAST + ahead));
    saved.tip = place.write(&saved.chain, &events).await;
    place.add(manifest(1, vec![keyspace])).await;
}

/// The values that the changes give, and the keys about which they decide. It makes several passes.
async fn restored(place: &Place, at: u64) -> (BTreeMap<Vec<u8>, Stamp>, Vec<&'static [u8]>) {
    let (_, selection) = place.select(None, at).await.expect("a backup");
    let cuts = Cut::all(&place.store, &selection, WallMs(at), &Silent).await.expect("good files");
    let cut = &cuts["k"];
    let mut values = BTreeMap::new();
    let mut decided = Vec::new();
    let mut last = LastEvents::new(2, 1);
    for pass in 0..last.passes() {
        last.begin(pass);
        let mut chosen = cut.choose(&last).await.expect("good files");
        let scanned = |key| Event { is_scanned: true, changed_at: None, key, sort: b"", record: b"" };
        decided.extend(KEYS.into_iter().filter(|key| chosen.has_key(&scanned(*key))));
        let take = |event: &Event<'_>| {
            let record = decode_record(event.record).expect("a record");
            if chosen.take(event) && record.has_value() {
                assert_eq!(values.insert(event.key.to_vec(), record.stamp()), None, "a key comes twice");
            }
        };
        cut.chain.visit(cut.files.iter().map(|file| file.name), take).await.expect("good files");
    }
    (values, decided)
}

#[tokio::test]
async fn each_key_with_a_change_gets_its_state_of_the_time_even_if_stamps_have_run_ahead() {
    for seed in 0..10 {
        let random = &mut StdRng::seed_from_u64(seed);
        let ahead = if seed % 2 == 0 { 0 } else { 365 * 86_400_000 };
        let (changes, states) = run(random, ahead);
        let place = Place::new();
        save(&place, &changes, ahead, random).await;
        for (at, state) in states {
            let (values, decided) = restored(&place, at).await;
            for key in KEYS {
                let has_changed = changes.iter().any(|(changed, _)| *changed == key);
                assert_eq!(decided.contains(&key), has_changed, "seed {seed}");
                let expected = if has_changed { state.get(key).map(|image| image.stamp) } else { None };
                assert_eq!(values.get(key).copied(), expected, "seed {seed}, time {at}, key {key:?}");
            }
        }
    }
}

#[test]
fn a_doubt_that_began_in_an_earlier_backup_refuses_its_times_and_names_its_end() {
    let _guard = crate::canaries::keep_out();
    restore_around_a_doubt();
}

#[tokio::main(flavor = "current_thread")]
async fn restore_around_a_doubt() {
    let place = Place::new();
    let mut keyspace = saved(1, "k", Some((1_000, 9_000)));
    let changes = keyspace.changes.as_mut().expect("a history");
    let (stamp, end) = (Stamp::at(WallMs(900)), WallMs(5_000));
    changes.max_skew_ms = Some(500);
    changes.doubts.push(Doubt { first: stamp, last: stamp });
    changes.clock_steps.push(ClockStep { stamp: Stamp::at(end), from: end, to: end });
    let mut manifest = manifest(1, vec![keyspace]);
    manifest.ended_ms = WallMs(9_100);
    place.add(manifest).await;
    let (_, selection) = place.select(None, 3_000).await.expect("a backup");
    let cuts = async |at| Cut::all(&place.store, &selection, at, &Silent).await;
    let refusal = cuts(WallMs(3_000)).await.err().expect("that time is not sure").message;
    assert!(refusal.contains(&format!("The nearest sure time is {}", end.utc())), "{refusal}");
    assert!(cuts(end).await.is_ok());
}
