//! Runs simulations in several processes at a time, because only one can run in each: the canary and the ids of tokio's
//! tasks belong to the whole process.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::thread;

/// Set in a process that runs only one test.
pub const APART: &str = "QUORAL_TEST_APART";

/// The first line of each test with a simulation. The rest of the test runs in a process of its own.
macro_rules! apart {
    () => {
        if !$crate::processes::is_apart() {
            return;
        }
    };
}

/// Runs the calling test in a process of its own. Returns true in that process.
pub fn is_apart() -> bool {
    if std::env::var_os(APART).is_some() {
        return true;
    }
    let test = thread::current().name().expect("the harness names the thread").to_string();
    assert!(run_each(&test, APART, vec!["1".into()]).is_empty(), "the output above says what is wrong");
    false
}

/// Runs the test `test` of this program once for each value, in a process of its own which has the value in the environment
/// variable `variable`. As many run at a time as the machine has cores. Returns the values with which the test failed.
pub fn run_each(test: &str, variable: &str, values: Vec<String>) -> Vec<String> {
    run_each_with(test, variable, values, |_| {})
}

/// Like [`run_each`], and calls `on_line` with each line that a process prints.
pub fn run_each_with(
    test: &str,
    variable: &str,
    values: Vec<String>,
    on_line: impl Fn(&str) + Sync,
) -> Vec<String> {
    let waiting = Mutex::new(values);
    let failed = Mutex::new(Vec::new());
    let work = || {
        loop {
            let Some(value) = waiting.lock().expect("no worker panics").pop() else { return };
            let program = std::env::current_exe().expect("the path of this test program");
            let mut run = Command::new(program);
            run.args([test, "--exact", "--include-ignored", "--nocapture"])
                .env(variable, &value)
                .env(APART, "1");
            let mut child = run.stdout(Stdio::piped()).spawn().expect("the test program starts");
            let mut has_passed = false;
            // A run of many seeds shows each one when it has ended.
            for line in BufReader::new(child.stdout.take().expect("a pipe")).lines().map_while(Result::ok) {
                has_passed |= line.contains("1 passed");
                on_line(&line);
                println!("{line}");
            }
            // With a wrong name of the test, the process would run nothing and succeed.
            if !child.wait().expect("it was started").success() || !has_passed {
                failed.lock().expect("no worker panics").push(value);
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    failed.into_inner().expect("no worker panics")
}
