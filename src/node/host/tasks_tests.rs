//! Tests of `tasks.rs`. [`Planted`] lets any test make a long-lived task panic.

use std::time::Duration;

use tokio::sync::watch;

use super::*;

/// The names of all tasks and threads, and the name of the task that a test makes panic.
#[derive(Default)]
pub struct Planted {
    names: Mutex<Vec<String>>,
    doomed: watch::Sender<String>,
}

impl Planted {
    /// Notes the name of a task or thread.
    pub fn note(&self, name: &str) {
        self.names.lock().push(name.to_owned());
    }

    /// All names.
    pub fn names(&self) -> Vec<String> {
        self.names.lock().clone()
    }

    /// Makes a task panic, whatever the task is doing.
    pub fn panic_in(&self, name: &str) {
        self.doomed.send_replace(name.to_owned());
    }

    /// Wraps a task so that a test can make it panic.
    pub fn may_panic(
        &self,
        name: &str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = ()> + Send + 'static {
        self.note(name);
        let mut doomed = self.doomed.subscribe();
        let name = name.to_owned();
        async move {
            let is_doomed = async { doomed.wait_for(|doomed| *doomed == name).await.is_ok() };
            tokio::select! {
                biased;
                true = is_doomed => panic!("planted in {name}"),
                () = task => {}
            }
        }
    }
}

async fn first_end(tasks: &Tasks) -> String {
    let ended = async {
        loop {
            match tasks.ended() {
                Some(ended) => break ended.to_string(),
                None => tokio::time::sleep(Duration::from_millis(1)).await,
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(20), ended).await.expect("it is noticed")
}

#[tokio::test]
async fn the_first_end_is_told_with_its_reason() {
    let tasks = Tasks::default();
    tasks.spawn("one", std::future::pending());
    assert_eq!(tasks.ended(), None);
    tasks.spawn("two", async { panic!("the number is {}", 7) });
    assert_eq!(first_end(&tasks).await, "\"two\" panicked: the number is 7");
    tasks.planted.panic_in("one");
    tokio::task::yield_now().await;
    assert_eq!(first_end(&tasks).await, "\"two\" panicked: the number is 7");

    let tasks = Tasks::default();
    tasks.spawn("three", async {});
    assert_eq!(first_end(&tasks).await, "\"three\" ended");
}

#[tokio::test]
async fn a_thread_is_watched_like_a_task() {
    let tasks = Tasks::default();
    tasks.thread("four", || panic!("no number")).expect("started");
    assert_eq!(first_end(&tasks).await, "\"four\" panicked: no number");
}

#[tokio::test]
async fn the_wait_for_a_cancelled_task_does_not_panic() {
    let mut tasks = tokio::task::JoinSet::new();
    let task = tasks.spawn(std::future::pending::<()>());
    task.abort();
    while !task.is_finished() {
        tokio::task::yield_now().await;
    }
    assert_eq!(futures_util::FutureExt::now_or_never(super::results_of(tasks)), None);
}
