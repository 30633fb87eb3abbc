//! How many seeds, steps or repetitions a test has. Only tests use this.

/// Returns `quick` in `cargo test`, and `full` in `./check full`, which sets `QUORAL_TEST_FULL`.
pub fn effort<T>(quick: T, full: T) -> T {
    if std::env::var_os("QUORAL_TEST_FULL").is_some() { full } else { quick }
}
