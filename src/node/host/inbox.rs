//! Brings the answers of replicas to the one put or read that waits for them.
//!
//! A request gets about three messages in its life. A channel of tokio allocates room for 32 at once, and a new timer for
//! each message would have to be registered with the runtime each time. So this is a plain queue with a single timer.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Sleep;

use crate::node::host::env::Clock;
use crate::types::time::Mono;

struct Queue<T> {
    messages: VecDeque<T>,
    /// Wakes the request, if it waits.
    waker: Option<Waker>,
}

/// Sends messages to an [`Inbox`], from any thread.
pub struct InboxSender<T>(Arc<Mutex<Queue<T>>>);

impl<T> Clone for InboxSender<T> {
    fn clone(&self) -> InboxSender<T> {
        InboxSender(self.0.clone())
    }
}

impl<T> InboxSender<T> {
    /// Adds a message. If the request has ended, the message is dropped together with the last sender.
    pub fn send(&self, message: T) {
        let mut queue = self.0.lock();
        queue.messages.push_back(message);
        let waker = queue.waker.take();
        drop(queue);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// The messages that wait for one request.
pub struct Inbox<T> {
    sender: InboxSender<T>,
    /// The timer, and the time for which it is set.
    timer: Option<(Mono, Pin<Box<Sleep>>)>,
}

/// Makes an empty inbox and its sender.
pub fn inbox<T>() -> (InboxSender<T>, Inbox<T>) {
    let sender = InboxSender(Arc::new(Mutex::new(Queue { messages: VecDeque::new(), waker: None })));
    (sender.clone(), Inbox { sender, timer: None })
}

impl<T> Inbox<T> {
    /// The next message, if one has arrived.
    pub fn try_next(&mut self) -> Option<T> {
        self.sender.0.lock().messages.pop_front()
    }

    /// Waits for the next message. Returns `None` if there is none at the time `until`.
    pub async fn next(&mut self, clock: &dyn Clock, until: Option<Mono>) -> Option<T> {
        poll_fn(|cx| {
            let mut queue = self.sender.0.lock();
            if let Some(message) = queue.messages.pop_front() {
                return Poll::Ready(Some(message));
            }
            queue.waker = Some(cx.waker().clone());
            drop(queue);
            let Some(until) = until else { return Poll::Pending };
            self.timer.take_if(|(at, _)| *at != until);
            let (_, timer) = self.timer.get_or_insert_with(|| {
                let left = Duration::from_micros(until.micros_since(clock.mono()));
                (until, Box::pin(tokio::time::sleep(left)))
            });
            timer.as_mut().poll(cx).map(|()| None)
        })
        .await
    }
}

impl<T> Drop for Inbox<T> {
    /// A silent replica keeps a sender for a long time. It must not keep the memory of the request's task too.
    fn drop(&mut self) {
        self.sender.0.lock().waker = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::host::env::SystemClock;

    #[tokio::test(start_paused = true)]
    async fn messages_come_before_the_timer_and_the_timer_follows_the_time_that_is_asked_for() {
        let clock = SystemClock::default();
        let (sender, mut inbox) = inbox();
        tokio::spawn(async move { [1, 2].map(|message| sender.send(message)) });
        assert_eq!(inbox.next(&clock, Some(Mono(9_000))).await, Some(1));
        assert_eq!(inbox.next(&clock, Some(Mono(0))).await, Some(2));
        for until in [Mono(5_000), Mono(20_000)] {
            assert_eq!((inbox.next(&clock, Some(until)).await, clock.mono()), (None, until));
        }
    }
}
