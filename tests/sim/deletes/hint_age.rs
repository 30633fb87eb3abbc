//! A hint whose age is in doubt is neither delivered nor dropped.

use super::*;
use crate::operator::Operator;

/// A hint with a date is the only copy of a write. Its target has purged since, and starts with a clock by which the hint is too old.
#[test]
fn a_hint_is_kept_while_two_clocks_disagree_on_its_age() {
    apart!();
    let space = Arc::new(Space { name: "single".into(), sloppy: true, ..default_space(1) });
    let weather = Weather { latency_min: 1, latency_max: 5, random_order: false, tick_ms: 1 };
    let plain = Setup::plain(7, &[0; 3], weather);
    let spaces = vec![plain.spaces[0].clone(), space.clone()];
    let mut cluster = Cluster::new(Setup { spaces, ..plain });
    cluster.until_ready(10_000);
    let (homes, others) = places(&cluster, &space, "k");
    let home = homes[0];
    cluster.crash(home, 1, false);
    run(&mut cluster, 2_500);
    does(&mut cluster, Deed::Put, ask(others[0], &space, 1));
    let (keepers, idle): (Vec<usize>, Vec<usize>) = others
        .iter()
        .partition(|node| cluster.hosts[**node].service().expect("it runs").coordinator.hints.count() > 0);
    let hints = cluster.hosts[keepers[0]].service().expect("it runs").coordinator.hints.clone();
    Operator::new(&mut cluster).run(&mut cluster, async move { hints.date_all().await }).expect("stored");
    let purge = last_purge::before_purge(&*cluster.hosts[home].storage, WallMs(EPOCH_MS + cluster.now_ms()));
    cluster.hosts[home].storage.write(&purge).expect("written");
    cluster.hosts[home].offset.store(5 * 3_600_000, Ordering::Relaxed);
    others.iter().for_each(|node| cluster.crash(*node, 1, false));
    cluster.bounce(home);
    cluster.bounce(keepers[0]);
    run(&mut cluster, 8_000);
    let keeper = cluster.hosts[keepers[0]].service().expect("it runs");
    assert!(keeper.coordinator.metrics.hints_sent_bytes.get() > 0, "the hint was never offered");
    drop(keeper);
    assert_eq!((records(&cluster)[home], cluster.hints()), (0, 1));
    cluster.bounce(idle[0]);
    step_until(&mut cluster, "the end of the hints", 20_000, |cluster| cluster.hints() == 0);
    assert_eq!(records(&cluster)[home], 1);
}
