//! How many seeds, steps or repetitions a test has. Only tests use this.
//!
//! There are three depths: that of `cargo test`, that of CI, and that of `./check full`. For most tests the first two are the same.

fn is_set(variable: &str) -> bool {
    std::env::var_os(variable).is_some()
}

/// Returns `quick` in `cargo test` and in CI, and `full` in `./check full`, which sets `QUORAL_TEST_FULL`.
pub fn effort<T>(quick: T, full: T) -> T {
    if is_set("QUORAL_TEST_FULL") { full } else { quick }
}

/// Returns `quick` in `cargo test`, and `ci` in CI, which sets `QUORAL_TEST_CI`, and in `./check full`.
///
/// CI never runs `quick`. So let it be a part of the work of `ci`, which passes whenever the whole does.
pub fn ci_effort<T>(quick: T, ci: T) -> T {
    if is_set("QUORAL_TEST_CI") { ci } else { effort(quick, ci) }
}
