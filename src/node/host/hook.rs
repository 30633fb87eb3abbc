//! Runs a program that the configuration names.

use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;

/// How much of its standard error is kept.
const SAID_BYTES: u64 = 2_000;

/// A name without a slash is looked up in `PATH` only when it is run.
pub fn is_missing(program: &str) -> bool {
    program.contains('/') && !std::path::Path::new(program).is_file()
}

/// Runs `command`, a program with its arguments, without a shell. After `within` it is killed, with all that it has started.
/// The error says why it has failed, in one line.
pub async fn run(command: &[String], variables: &[(&str, &str)], within: Duration) -> Result<(), String> {
    let (program, arguments) = command.split_first().ok_or("no program is set")?;
    let mut child = Command::new(program)
        .args(arguments)
        .envs(variables.iter().copied())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| format!("{program} can't be started: {error}"))?;
    let mut errors = child.stderr.take().expect("it is piped");
    let mut said = Vec::new();
    let listen = async {
        let _ = (&mut errors).take(SAID_BYTES).read_to_end(&mut said).await;
        let _ = tokio::io::copy(&mut errors, &mut tokio::io::sink()).await;
        std::future::pending().await
    };
    // A process that the program has left behind may keep the pipe open, so its end is not awaited.
    let ended = tokio::select! {
        biased;
        never = listen => never,
        ended = tokio::time::timeout(within, child.wait()) => ended,
    };
    let why = match ended {
        Ok(Ok(status)) if status.success() => return Ok(()),
        Ok(Ok(status)) => status.to_string(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => {
            if let Some(group) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
                let _ = kill_process_group(group, Signal::KILL);
            }
            format!("it has not ended within {} s", within.as_secs())
        }
    };
    let said = Vec::from_iter(String::from_utf8_lossy(&said).split_whitespace().map(str::to_owned)).join(" ");
    Err(if said.is_empty() { why } else { format!("{why}: {said}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn shell(script: &str, within: Duration) -> Result<(), String> {
        run(&["sh", "-c", script].map(String::from), &[("WHO", "n3; true")], within).await
    }

    #[tokio::test]
    async fn a_hook_gets_its_variables_and_says_why_it_fails() {
        let long = Duration::from_secs(60);
        assert_eq!(shell(r#"test "$WHO" = "n3; true""#, long).await, Ok(()));
        assert_eq!(shell("head -c 1000000 /dev/zero >&2", long).await, Ok(()));
        assert_eq!(
            shell("echo not >&2; echo yet >&2; exit 3", long).await,
            Err("exit status: 3: not yet".into())
        );
        assert_eq!(shell("exec sleep 60", Duration::ZERO).await, Err("it has not ended within 0 s".into()));
        let missing = run(&["/no/such/hook".into()], &[], long).await.expect_err("it does not exist");
        assert!(missing.starts_with("/no/such/hook can't be started"), "{missing}");
    }

    #[tokio::test]
    async fn a_hook_that_hangs_leaves_no_process_behind() {
        let failure =
            shell("sleep 600 & echo $! >&2; wait", Duration::from_secs(1)).await.expect_err("it hangs");
        // On a very busy machine the shell may be killed before it has printed the id of its child.
        let Some((_, child)) = failure.split_once(" s: ") else { return };
        let runs =
            || std::fs::read_to_string(format!("/proc/{child}/stat")).is_ok_and(|stat| !stat.contains(") Z"));
        let ends = async {
            while runs() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), ends).await.expect("it was killed");
    }
}
