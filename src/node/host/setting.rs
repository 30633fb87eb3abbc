//! A limit on the speed of background jobs, which a reload of the configuration can change.

use std::time::Duration;

use tokio::sync::watch;

/// Clones share the value.
#[derive(Clone)]
pub struct Setting<T>(watch::Sender<T>);

impl<T: Copy + PartialEq> Setting<T> {
    pub fn new(value: T) -> Setting<T> {
        Setting(watch::Sender::new(value))
    }

    pub fn get(&self) -> T {
        *self.0.borrow()
    }

    pub fn set(&self, value: T) {
        self.0.send_replace(value);
    }

    /// Sleeps for a time that follows from the value `by`. Another value ends that, because a low rate can ask for many minutes.
    pub async fn rest(&self, time: Duration, by: T) {
        if !time.is_zero() {
            let mut values = self.0.subscribe();
            let _ = tokio::time::timeout(time, values.wait_for(|value| *value != by)).await;
        }
    }
}
