//! How this room tells a person what it does. It prints nothing itself.

/// Receives what is worth telling, but is neither a result nor an error.
pub trait Observer: Sync {
    /// Shows one line.
    fn note(&self, text: &str);
    /// Begins to show the progress of a long task. It ends when the result is dropped.
    fn begin(&self, task: &'static str) -> Box<dyn TaskProgress>;
}

/// The progress of one task.
pub trait TaskProgress: Send {
    /// `share` is the part of the work that is done, from 0 to 1.
    fn advance(&mut self, what: &str, share: f64);
}
