//! Runs outside programs such as `ip`, `nft` and `mount`, each with a time limit.
//!
//! Their output must be short. It has to fit into a pipe's buffer, or the program blocks until its time
//! limit.

use std::io::Write as _;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use super::error::Error;

/// How long a program may take.
pub const WITHIN: Duration = Duration::from_secs(20);

/// Runs a program with `input` on its stdin, and returns its stdout. Blocks.
///
/// # Errors
///
/// The program can't be started, fails, or does not end in time. In the last case it is killed.
pub fn run_blocking(line: &[String], input: &str) -> Result<String, Error> {
    let failed = |why: String| Error::Command { line: line.join(" "), why };
    let (program, arguments) = line.split_first().ok_or_else(|| failed("no program".into()))?;
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| failed(error.to_string()))?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the program ends without reading, its exit status says why.
        let _ = stdin.write_all(input.as_bytes());
    }
    let ended = wait(&mut child, WITHIN);
    if ended.is_none() {
        let _ = child.kill();
        let _ = child.wait();
        return Err(failed(format!("did not end in {WITHIN:?}")));
    }
    let output = child.wait_with_output().map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    // With `-o json`, quoral prints its errors on stdout.
    let said = [output.stdout, output.stderr].concat();
    Err(failed(format!("{}: {}", output.status, String::from_utf8_lossy(&said).trim())))
}

/// Calls [`run_blocking`] on a thread for blocking work.
///
/// # Errors
///
/// The same as those of `run_blocking`.
pub async fn run(line: Vec<String>, input: String) -> Result<String, Error> {
    blocking(move || run_blocking(&line, &input)).await
}

/// Runs a function on a thread for blocking work.
///
/// # Errors
///
/// The function returns an error, or panics.
pub async fn blocking<T: Send + 'static>(
    what: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    match tokio::task::spawn_blocking(what).await {
        Ok(result) => result,
        Err(error) => Err(Error::Unable(format!("a blocking task failed: {error}"))),
    }
}

/// The words of a command line as strings.
#[must_use]
pub fn words(line: &[&str]) -> Vec<String> {
    line.iter().map(|word| (*word).to_owned()).collect()
}

/// Waits until a child process ends. Returns `None` if that takes longer than `within`.
pub fn wait(child: &mut Child, within: Duration) -> Option<ExitStatus> {
    let end = Instant::now() + within;
    loop {
        match child.try_wait() {
            Ok(Some(status)) => return Some(status),
            Ok(None) if Instant::now() < end => std::thread::sleep(Duration::from_millis(2)),
            Ok(None) | Err(_) => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_run_and_heard() {
        assert_eq!(run_blocking(&words(&["cat"]), "hello").unwrap(), "hello");
        let error = run_blocking(&words(&["sh", "-c", "echo no >&2; exit 3"]), "").unwrap_err().to_string();
        assert!(error.contains("exit status: 3: no"), "{error}");
        assert!(run_blocking(&words(&["quoral-no-such-program"]), "").is_err());
    }
}
