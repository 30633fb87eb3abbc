//! Runs the long-lived tasks and threads of a node, and notices when one of them ends.
//!
//! Each of them has a name and runs as long as its node. If one ends, because it panicked or returned, the
//! node stops with an error that names it. Then the service manager (systemd, Kubernetes) starts the node
//! again from its disk. It would not be safe to start only that task again, because after a panic nobody
//! knows what else is wrong.
//!
//! The tasks of a single request or connection are not counted here. If one of them panics, only that request
//! fails. The panic is logged, and `quoral_panics_total` counts it.

use std::any::Any;
use std::fmt;
use std::future::{Future, poll_fn};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use parking_lot::Mutex;
use tokio::task::{AbortHandle, JoinSet};

/// The task that ended, and how.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ended {
    /// Its name.
    pub task: String,
    /// The message of its panic, if it panicked.
    pub panic: Option<String>,
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Ended { task, panic } = self;
        match panic {
            Some(message) => write!(f, "{task:?} panicked: {message}"),
            None => write!(f, "{task:?} ended"),
        }
    }
}

/// The first task that ended. Only the first one counts, because others may end as a consequence. A panic counts more
/// than an end without one.
type First = Arc<Mutex<Option<Ended>>>;

/// The tasks that run; `None` after all were ended.
type Running = Arc<Mutex<Option<Vec<AbortHandle>>>>;

/// The tasks of one node. All clones have the same tasks.
#[derive(Clone)]
pub struct Tasks {
    running: Running,
    first: First,
    #[cfg(test)]
    pub(crate) planted: Arc<tests::Planted>,
}

impl Default for Tasks {
    fn default() -> Tasks {
        Tasks {
            running: Arc::new(Mutex::new(Some(Vec::new()))),
            first: First::default(),
            #[cfg(test)]
            planted: Arc::default(),
        }
    }
}

impl Tasks {
    /// Starts a task that runs as long as the node.
    pub fn spawn(&self, name: impl Into<String>, task: impl Future<Output = ()> + Send + 'static) {
        let name = name.into();
        #[cfg(test)]
        let task = self.planted.may_panic(&name, task);
        self.watch(name, Box::pin(task));
    }

    /// The task is boxed, so that the compiler makes this code and the runtime's once, not for each task.
    fn watch(&self, name: String, mut task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let first = self.first.clone();
        let watched = async move {
            let ended = poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(cx))) {
                Ok(poll) => poll.map(Ok),
                Err(panic) => Poll::Ready(Err(panic)),
            });
            note(&first, name, ended.await);
        };
        let handle = tokio::spawn(watched).abort_handle();
        match &mut *self.running.lock() {
            Some(running) => running.push(handle),
            // The node has stopped while one of its tasks started another one.
            None => handle.abort(),
        }
    }

    /// Starts a thread that runs as long as the node.
    pub fn thread(&self, name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
        #[cfg(test)]
        self.planted.note(name);
        let thread = std::thread::Builder::new().name(name.into());
        let first = self.first.clone();
        let name = name.to_owned();
        thread.spawn(move || note(&first, name, catch_unwind(AssertUnwindSafe(work)))).map(drop)
    }

    /// The first task that has ended, if one has.
    pub fn ended(&self) -> Option<Ended> {
        self.first.lock().clone()
    }

    /// Ends all tasks. A thread ends by itself when no other part of the node can give it work any more.
    pub fn abort(&self) {
        let running = self.running.lock().take();
        running.iter().flatten().for_each(AbortHandle::abort);
    }
}

/// Starts a task that ends by itself. `tokio::spawn` saves an allocation, but compiles the runtime's code for a task again at
/// each call. So only the tasks that most requests need use that.
pub fn spawn_boxed(task: impl Future<Output = ()> + Send + 'static) {
    let task: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(task);
    tokio::spawn(task);
}

/// Waits for all these tasks. `JoinSet::join_all` would panic when the node stops, because the runtime then
/// cancels them. The caller is cancelled next, so this just waits for that.
pub async fn results_of<T: 'static>(mut tasks: JoinSet<T>) -> Vec<T> {
    let mut results = Vec::with_capacity(tasks.len());
    while let Some(ended) = tasks.join_next().await {
        match ended {
            Ok(result) => results.push(result),
            Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
            Err(_) => std::future::pending().await,
        }
    }
    results
}

fn note(first: &First, task: String, result: Result<(), Box<dyn Any + Send>>) {
    let panic =
        result.err().map(|panic| match (panic.downcast_ref::<&str>(), panic.downcast_ref::<String>()) {
            (Some(message), _) => (*message).to_owned(),
            (_, Some(message)) => message.clone(),
            _ => "no message".to_owned(),
        });
    let mut first = first.lock();
    // When a task panics, what it holds is dropped before the panic is noted here. So another task may have ended
    // already because of that.
    let is_cause = panic.is_some() && first.as_ref().is_some_and(|first| first.panic.is_none());
    if first.is_none() || is_cause {
        *first = Some(Ended { task, panic });
    }
}

#[cfg(test)]
#[path = "tasks_tests.rs"]
pub mod tests;
