//! Runs simulations in several processes at a time, because only one can run in each.

use std::process::Command;
use std::sync::Mutex;
use std::thread;

/// Runs the calling test in a process of its own, so that the others need not wait for its turn. Returns true in that process.
pub fn is_apart() -> bool {
    const APART: &str = "QUORAL_TEST_APART";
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
    let waiting = Mutex::new(values);
    let failed = Mutex::new(Vec::new());
    let work = || {
        loop {
            let Some(value) = waiting.lock().expect("no worker panics").pop() else { return };
            let program = std::env::current_exe().expect("the path of this test program");
            let mut run = Command::new(program);
            run.args([test, "--exact", "--include-ignored", "--nocapture"]).env(variable, &value);
            let output = run.output().expect("the test program starts");
            let printed = String::from_utf8_lossy(&output.stdout);
            println!("{printed}");
            // With a wrong name of the test, the process would run nothing and succeed.
            if !output.status.success() || !printed.contains("1 passed") {
                println!("{}", String::from_utf8_lossy(&output.stderr));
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
