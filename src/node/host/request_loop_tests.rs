//! Tests of `request_loop.rs`, with requests that only report what happens to them.

use tokio::sync::mpsc;

use super::*;
use crate::node::host::env::SystemClock;

enum Told {
    Report(&'static str),
    WakeAt(Mono),
    Finish,
    Panic,
}

enum Seen {
    Begun(Address<Watch>),
    Reported(&'static str),
    Alarm(Mono),
    Ended,
}

struct Watch(mpsc::UnboundedSender<Seen>);

impl Order for Watch {
    type News = Told;
}

struct Echo {
    address: Address<Watch>,
    seen: mpsc::UnboundedSender<Seen>,
}

impl Driver for Echo {
    type Node = ();
    type Order = Watch;
    type Effect = ();

    fn new(_: &Arc<()>, Watch(seen): Watch, address: Address<Watch>, _: Mono) -> Echo {
        Echo { address, seen }
    }

    fn wake(&mut self, _: &Arc<()>, now: Mono, why: Wake<Told>, _: &mut Vec<()>) -> Option<Mono> {
        let seen = match why {
            Wake::Begun => Seen::Begun(self.address.clone()),
            Wake::Alarm => Seen::Alarm(now),
            Wake::News(Told::Report(text)) => Seen::Reported(text),
            Wake::News(Told::WakeAt(at)) => return Some(at),
            Wake::News(Told::Finish) => return None,
            Wake::News(Told::Panic) => panic!("a planted fault"),
        };
        self.seen.send(seen).ok().map(|()| NEVER)
    }

    fn end(self, (): &(), _: Mono) {
        let _ = self.seen.send(Seen::Ended);
    }
}

fn start() -> (Loops<Watch>, Tasks) {
    let loops = Loops::default();
    let tasks = Tasks::default();
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::default());
    loops.start::<Echo>("echo", &Arc::new(()), &clock, &tasks);
    (loops, tasks)
}

async fn begin(loops: &Loops<Watch>) -> (Address<Watch>, mpsc::UnboundedReceiver<Seen>) {
    let (order, mut seen) = mpsc::unbounded_channel();
    loops.begin(Watch(order));
    let Some(Seen::Begun(address)) = seen.recv().await else { panic!("it has not begun") };
    (address, seen)
}

#[tokio::test]
async fn late_news_does_not_reach_the_next_request_in_the_slot() {
    let (loops, _tasks) = start();
    let (first, mut seen) = begin(&loops).await;
    first.send(Told::Finish);
    assert!(matches!(seen.recv().await, Some(Seen::Ended)));
    let (second, mut seen) = begin(&loops).await;
    assert_eq!(first.ticket.slot, second.ticket.slot);
    first.send(Told::Report("late"));
    second.send(Told::Report("own"));
    assert!(matches!(seen.recv().await, Some(Seen::Reported("own"))));
}

#[tokio::test]
async fn late_news_is_dropped_after_a_flood_has_given_back_its_slots() {
    let (loops, tasks) = start();
    let mut flood = Vec::new();
    for _ in 0..=KEPT_SLOTS {
        flood.push(begin(&loops).await);
    }
    for (address, seen) in &mut flood {
        address.send(Told::Finish);
        assert!(matches!(seen.recv().await, Some(Seen::Ended)));
    }
    let (next, mut seen) = begin(&loops).await;
    assert_eq!(next.ticket.slot, 0);
    flood.iter().for_each(|(address, _)| address.send(Told::Report("late")));
    next.send(Told::Report("own"));
    assert!(matches!(seen.recv().await, Some(Seen::Reported("own"))));
    assert_eq!(tasks.ended(), None);
}

#[tokio::test(start_paused = true)]
async fn each_request_gets_its_last_alarm_on_time() {
    let (loops, _tasks) = start();
    let (slow, mut seen_by_slow) = begin(&loops).await;
    let (quick, mut seen_by_quick) = begin(&loops).await;
    slow.send(Told::WakeAt(Mono(1_000)));
    slow.send(Told::WakeAt(Mono(20_000)));
    tokio::time::sleep(Duration::from_millis(2)).await;
    quick.send(Told::WakeAt(Mono(5_000)));
    assert!(matches!(seen_by_quick.recv().await, Some(Seen::Alarm(Mono(5_000)))));
    assert!(matches!(seen_by_slow.recv().await, Some(Seen::Alarm(Mono(20_000)))));
    quick.send(Told::WakeAt(Mono(0)));
    assert!(matches!(seen_by_quick.recv().await, Some(Seen::Alarm(Mono(20_000)))));
}

#[tokio::test]
async fn a_request_that_panics_is_dropped_alone() {
    let (loops, tasks) = start();
    let (faulty, mut seen_by_faulty) = begin(&loops).await;
    let (sound, mut seen_by_sound) = begin(&loops).await;
    faulty.send(Told::Panic);
    sound.send(Told::Report("after"));
    assert!(matches!(seen_by_faulty.recv().await, Some(Seen::Ended)));
    assert!(matches!(seen_by_sound.recv().await, Some(Seen::Reported("after"))));
    assert_eq!(tasks.ended(), None);
}

#[tokio::test]
async fn nobody_waits_for_a_loop_that_has_ended() {
    let (loops, tasks) = start();
    let (_, mut running) = begin(&loops).await;
    let (order, mut queued) = mpsc::unbounded_channel();
    loops.begin(Watch(order));
    tasks.abort();
    assert!(running.recv().await.is_none() && queued.recv().await.is_none());
    let (order, mut late) = mpsc::unbounded_channel();
    loops.begin(Watch(order));
    assert!(late.recv().await.is_none());
}
