//! Lets a task that collects work wait until the other ready tasks have added theirs.
//!
//! tokio runs the task next that was woken last. So a connection would be written to after each single request, and each write would
//! get a sync of its own. A task that wakes itself goes to the end of the queue instead. Nothing waits for a timer, so a single
//! request is not delayed. `yield_now` would also ask the operating system for new input, which takes a system call.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, ready};

/// Remembers whether the task has just waited.
#[derive(Debug, Default)]
pub struct Gathering {
    has_waited: bool,
}

impl Gathering {
    /// Call this when there is work. It is ready at each second call, when the tasks that were ready at the first one have run.
    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if std::mem::take(&mut self.has_waited) {
            return Poll::Ready(());
        }
        self.has_waited = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Runs a task so that, whenever it is woken, the other ready tasks run first.
pub async fn gathering<F: Future>(task: F) -> F::Output {
    let mut task = pin!(task);
    let mut gathering = Gathering::default();
    poll_fn(|cx| {
        ready!(gathering.poll(cx));
        task.as_mut().poll(cx)
    })
    .await
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_woken_task_finds_the_work_of_all_tasks_that_were_ready() {
        let (send, mut work) = mpsc::unbounded_channel();
        let collector = async move {
            for number in 0..10 {
                let send = send.clone();
                tokio::spawn(async move { send.send(number) });
            }
            work.recv_many(&mut Vec::new(), 100).await
        };
        assert_eq!(tokio::spawn(gathering(collector)).await.expect("no panic"), 10);
    }
}
