//! Tests of the interactive use: `quoral shell`, and the completion of shells.

use std::time::{Duration, Instant};

use rustix::process::{Signal, kill_process};

use super::{World, lock, run_at};
use crate::cli::dev::{code, pid, quoral, stderr, stdout};
use crate::cli::terminal::Terminal;

#[tokio::test(flavor = "multi_thread")]
async fn a_script_goes_on_after_errors_and_ends_with_the_first_one() {
    let world = World::new().await;
    let script = "put a 'one two'\n\n# Nothing.\nget a\nget none\nput b\nshell\nget a --keyspace carts -o json\nput \"b\n";
    let ran = world.run_with(&["shell"], script.as_bytes()).await.exits(3);
    let (first, last) = ran.text().split_at("one two".len());
    assert_eq!(first, "one two", "no prompt, and the value as it is");
    assert!(last.contains("\"found\":false"), "{last}");
    for error in
        ["none: not found", "quote is not closed", "put: can't read from stdin", "can't run in the shell"]
    {
        assert!(ran.err.contains(error), "{error}: {}", ran.err);
    }
    // The options of the shell count for its commands, unless they have their own.
    let script =
        b"put c 1 --blind\nquoral get c -o text\n--keyspace default get a\nget c --keyspace default\nput\n";
    let ran = world.run_with(&["shell", "--keyspace", "carts", "-o", "json"], script).await.exits(3);
    let answers: Vec<&str> = ran.text().lines().collect();
    let has = |line: usize, part: &str| assert!(answers[line].contains(part), "{part}: {answers:?}");
    has(0, "\"acks\"");
    has(1, "1{\"context\"");
    has(1, "one two");
    has(2, "\"found\":false");
    has(3, "INVALID_ARGUMENT");
    // A line that is no text does not end the script, and `exit` does.
    let ran = world.run_with(&["shell"], b"put d\xff\nget a\nexit\nget none\n").await.exits(2);
    assert!(ran.text() == "one two" && ran.err.contains("not valid UTF-8"), "{} {}", ran.text(), ran.err);
    run_at("127.0.0.1:1", &["shell"], b"get a\n").await.exits(5);
    world.run_with(&["shell"], b"").await.exits(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_from_windows_runs_and_lines_in_quotes_are_values() {
    let world = World::new().await;
    let script =
        "\u{feff}put kept 1\r\nput note \"Type\r\ndel kept\r\nand wait.\"\r\nget note\r\nget kept\r\n";
    for script in [script.as_bytes().to_vec(), script.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
        assert_eq!(world.run_with(&["shell"], &script).await.exits(0).text(), "Type\ndel kept\nand wait.1");
    }
    let cut = world.run_with(&["shell"], b"\nput note 'Type\ndel kept\n").await.exits(2);
    assert!(cut.err.contains("line 2: a quote is not closed"), "{}", cut.err);
    world.run(&["get", "kept"]).await.exits(0);
    let wide = world.run_with(&["shell"], "a ".repeat(20_000).as_bytes()).await.exits(2);
    assert!(wide.err.contains("16384 words"), "{}", wide.err);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_files_control_neither_the_terminal_nor_the_command_line() {
    let world = World::new().await;
    for key in ["k\u{1b}]2;x\u{7}", "k\n$(id)", "k\u{9b}2J", "k$(id)", "k`id`", "k';id", "kc"] {
        world.run(&["put", key, "v"]).await.exits(0);
    }
    assert_eq!(bash(&world, "quoral get k", "k"), ["'k$(id)'", "\"k';id\"", "kc"]);
    assert_eq!(bash(&world, "quoral get \"k", "k"), ["k';id", "kc"]);
    assert_eq!(bash(&world, "quoral get 'k", "k"), ["k$(id)", "kc"]);
    for (arguments, stdin) in [
        (&["load", "-"][..], r#"{"key":"a","\u001b]2;x\u0007":1}"#),
        (&["load", "-", "-o", "json"], "\u{1b}]2;x\u{7}\u{9b}"),
        (&["load", "\u{1b}]2;x\u{7}"], ""),
        (&["shell"], "x\u{9b}2J\nget a --r \u{1b}]2;x\u{7}\n"),
        (&["scan"], ""),
        (&["scan", "-o", "json"], ""),
        (&["dump"], ""),
    ] {
        let ran = world.run_with(arguments, stdin.as_bytes()).await;
        let shown = format!("{}{}", ran.text(), ran.err);
        assert!(shown.contains("2;x") || shown.contains("2J"), "{arguments:?}: {shown:?}");
        assert!(!shown.contains(|c: char| c.is_control() && !"\n\t".contains(c)), "{arguments:?}: {shown:?}");
    }
}

/// Starts the shell at a terminal, with its history below `home`.
fn shell(world: &World, home: &std::path::Path) -> Terminal {
    let mut command = quoral();
    command.args(["shell", "--endpoints", &world.node.address.to_string()]);
    command.env("TERM", "xterm").env("XDG_STATE_HOME", home);
    let mut shell = Terminal::start(command);
    shell.wait_for("quoral> ");
    shell
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shell_completes_remembers_and_survives_ctrl_c() {
    let world = World::new().await;
    let home = tempfile::tempdir().expect("a directory");
    world.run(&["put", "cart:42", "bread"]).await.exits(0);
    let mut first = shell(&world, home.path());
    first.type_keys("ge\tcar\t\r");
    first.wait_for("bread\r\n");
    first.wait_for("quoral> ");
    first.type_keys("frobnicate\r");
    first.wait_for("unrecognized subcommand");
    first.wait_for("quoral> ");

    first.type_keys("put note 'a\rb' -o json\r");
    first.wait_for("\"acks\"");
    first.wait_for("quoral> ");
    assert_eq!(world.run(&["get", "note"]).await.text(), "a\nb");

    let scans = lock(&world.shared).scans;
    lock(&world.shared).scan_pause = Duration::from_secs(600);
    first.type_keys("scan --timeout 10m\r");
    let deadline = Instant::now() + Duration::from_secs(60);
    while lock(&world.shared).scans == scans {
        assert!(Instant::now() < deadline, "no scan has begun");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    kill_process(pid(first.child.id()), Signal::INT).expect("it runs");
    first.wait_for("interrupted");
    first.wait_for("quoral> ");
    lock(&world.shared).scan_pause = Duration::ZERO;
    first.type_keys("get cart:42 -o json\r");
    first.wait_for("\"found\":true");
    first.wait_for("quoral> ");
    first.type_keys("\u{4}");
    assert_eq!(first.end().0, 0);

    // The key with the arrow up brings the last command of the earlier shell.
    let mut second = shell(&world, home.path());
    second.type_keys("\u{1b}[A\r");
    second.wait_for("\"found\":true");
    second.type_keys("exit\r");
    assert_eq!(second.end().0, 0);
}

/// What bash would offer for a line with the cursor at its end. `word` is the part that it replaces.
fn bash(world: &World, line: &str, word: &str) -> Vec<String> {
    let script = "source <(\"$0\" completions bash); COMP_LINE=$1 COMP_POINT=${#1}; _quoral \"$0\" \"$2\"
        printf '%s\\n' \"${COMPREPLY[@]}\"";
    let mut bash = std::process::Command::new("bash");
    bash.args(["-c", script, env!("CARGO_BIN_EXE_quoral"), line, word]);
    let ran = bash.env("QUORAL_ENDPOINTS", world.node.address.to_string()).output().expect("bash runs");
    assert_eq!((code(&ran), stderr(&ran)), (0, String::new()), "{line}");
    stdout(&ran).split_whitespace().map(String::from).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn shells_complete_verbs_and_the_names_of_the_cluster() {
    let world = World::new().await;
    world.run(&["put", "cart:42", "v"]).await.exits(0);
    world.run(&["put", "cart:7", "v"]).await.exits(0);
    for (line, word, offered) in [
        ("quoral keys", "keys", "keyspace"),
        ("quoral keyspace show ", "", "carts default"),
        ("quoral get x --keyspace=c", "c", "carts"),
        ("quoral cluster replace n1 ", "", "n1 n2"),
        ("quoral workers --node ", "", "n1 n2"),
        ("quoral get cart:4", "4", "42"),
        ("quoral --endpoints 127.0.0.1:1 keyspace drop ", "", ""),
        ("quoral bench --work", "--work", "--workload"),
        ("quoral bench --workload m", "m", "mixed"),
        ("quoral completions ", "", "bash zsh fish"),
        // These commands are hidden, or don't exist.
        ("quoral man", "man", ""),
        ("quoral frob", "frob", ""),
        ("quoral keyspace create ", "", ""),
    ] {
        assert_eq!(bash(&world, line, word).join(" "), offered, "{line}");
    }
    assert!(
        bash(&world, "quoral ", "").iter().all(|word| !word.starts_with('-')),
        "options come after a '-'"
    );

    for (shell, expected) in [("zsh", "cart\\:42\ncart\\:7\n"), ("fish", "cart:42\t\ncart:7\t\n")] {
        let mut asked = quoral();
        asked.arg("quoral get cart").env("QUORAL_COMPLETE", shell);
        let asked = asked.env("QUORAL_ENDPOINTS", world.node.address.to_string()).output().expect("runs");
        assert_eq!((code(&asked), &*stdout(&asked)), (0, expected), "{shell}");
    }
}
