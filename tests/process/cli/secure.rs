//! TLS, logins, users and keys as a person at the command line meets them, on `quoral dev --secure`.

use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use quoral_client::{Applied, Client, Code, Credentials};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::dev::{Dev, PATIENCE, code, quoral, stderr, stdout};
use crate::cluster::eventually;

/// A terminal whose directory holds a running dev cluster in `q`.
struct Terminal {
    dev: Dev,
    dir: tempfile::TempDir,
    endpoint: String,
}

const KEY: &str = "--key-file q/secrets/cluster.key";
const CA: &str = "--ca-file q/secrets/ca.pem";

impl Terminal {
    fn start(nodes: &str, more: impl Fn(&mut Command)) -> Terminal {
        let dir = tempfile::tempdir().expect("a directory");
        let dev = Dev::start_with(&dir.path().join("q"), nodes, more);
        let config = std::fs::read_to_string(dir.path().join("q/n1/quoral.toml")).expect("a configuration");
        let config: toml::Table = config.parse().expect("TOML");
        Terminal { dev, dir, endpoint: config["listen"]["client"].as_str().expect("an address").to_owned() }
    }

    fn secure(nodes: &str) -> Terminal {
        Terminal::start(nodes, |command| _ = command.arg("--secure"))
    }

    fn path(&self, file: &str) -> PathBuf {
        self.dir.path().join(file)
    }

    fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.path(file)).expect(file)
    }

    fn write(&self, file: &str, text: &str, mode: u32) {
        std::fs::write(self.path(file), text).expect(file);
        std::fs::set_permissions(self.path(file), std::fs::Permissions::from_mode(mode)).expect(file);
    }

    /// Words such as `QUORAL_TOKEN=x` are variables, as in a shell.
    fn command(&self, line: &str) -> Command {
        let mut command = quoral();
        command.current_dir(&self.dir).env("QUORAL_ENDPOINTS", &self.endpoint);
        for word in shlex::split(line).expect("a command line") {
            match word.split_once('=').filter(|_| word.starts_with("QUORAL_")) {
                Some((name, value)) => command.env(name, value),
                None => command.arg(word),
            };
        }
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().expect("runs")
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert_eq!(code(&output), 0, "{line}: {}{}", stdout(&output), stderr(&output));
        stdout(&output)
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} -o json"))).expect("JSON")
    }

    #[track_caller]
    fn fails(&self, line: &str, exit: i32, parts: &[&str]) {
        let output = self.run(line);
        let said = stderr(&output);
        assert_eq!(code(&output), exit, "{line}: {said}");
        assert!(parts.iter().all(|part| said.contains(part)), "{line}: {parts:?} are not all in: {said}");
        assert!(
            !said.split(|c: char| !c.is_ascii_hexdigit()).any(|word| word.len() == 64),
            "a secret: {said}"
        );
    }

    /// Adds a user, and returns the options with which it logs in.
    fn add_user(&self, name: &str, rights: &str) -> String {
        self.write(name, &self.ok(&format!("{KEY} user add {name} {rights}")), 0o600);
        format!("{CA} --token-file {name}")
    }

    /// Makes the next step of a rotation, as soon as it is safe.
    fn rotate(&self) {
        eventually(PATIENCE, || {
            let output = self.run("key rotate q/secrets");
            if code(&output) == 0 { Ok(()) } else { Err(stderr(&output)) }
        });
    }
}

fn mode(path: &Path) -> u32 {
    path.metadata().expect("a file").permissions().mode() & 0o777
}

#[test]
fn a_secure_dev_cluster_prints_what_to_export_and_stays_secure() {
    let mut terminal = Terminal::secure("1");
    let token = terminal.read("q/secrets/token");
    let mut export = || {
        let line = terminal.dev.wait_for(|line| line.contains("export") || line.contains("qrl_"));
        line.expect("a line").strip_prefix("  export ").expect("no token").to_owned()
    };
    let exported = format!("{} {}", export(), export());
    terminal.ok(&format!("{exported} put greeting hello"));
    assert_eq!(["token", "cluster.key"].map(|file| mode(&terminal.path("q/secrets").join(file))), [0o600; 2]);

    terminal.dev.signal(Signal::INT);
    terminal.dev.child.wait().expect("it ends");
    terminal.dev = Dev::start(&terminal.path("q"), "1");
    assert_eq!(terminal.read("q/secrets/token"), token);
    assert_eq!(terminal.ok(&format!("{exported} get greeting")), "hello");
    assert_eq!(terminal.json(&format!("{exported} whoami"))["user"], "dev");
    terminal.fails("get greeting", 7, &["--ca-file"]);

    terminal.write("rows", "{\"key\":\"a\",\"value\":\"1\"}\n", 0o600);
    let verbs = ["load rows", "dump", "scan", "status", "health --all", "repair", "inspect partition 0"];
    for verb in verbs.into_iter().chain(["bench --ops 20 --keys 4 --warmup 0 --stream"]) {
        terminal.ok(&format!("{exported} {verb}"));
    }
    let completed = terminal.ok(&format!("{exported} QUORAL_COMPLETE=bash 'quoral user show d'"));
    assert_eq!(completed, "dev\n");
    terminal.write("script", &format!("get greeting\nwhoami {KEY}\n"), 0o600);
    let mut shell = terminal.command(&format!("{CA} --token-file q/secrets/token shell"));
    let output =
        shell.stdin(std::fs::File::open(terminal.path("script")).expect("a file")).output().expect("runs");
    assert!(stdout(&output).starts_with("hellologin: cluster key"), "{}{}", stdout(&output), stderr(&output));
}

#[test]
fn an_open_cluster_ignores_the_variables_and_is_named_as_open() {
    let variables = [("QUORAL_TOKEN", "qrl_x"), ("QUORAL_CA_FILE", "nothing"), ("QUORAL_TLS", "true")];
    let mut terminal = Terminal::start("1", |command| _ = command.envs(variables));
    terminal.ok("QUORAL_TOKEN= QUORAL_CA_FILE= QUORAL_TLS= put greeting hello");
    terminal.ok("key init other");
    terminal.fails("get greeting --ca-file other/ca.pem", 7, &["no TLS", "--ca-file"]);
    terminal.dev.signal(Signal::INT);
    terminal.dev.child.wait().expect("it ends");
    terminal.fails("dev --secure --dir q", 2, &["--secure", "another --dir"]);
}

#[test]
fn each_mistake_gets_a_message_that_says_what_to_do() {
    let terminal = Terminal::secure("1");
    let (token, ca) = (terminal.read("q/secrets/token"), terminal.read("q/secrets/ca.pem"));
    let token = token.trim();
    terminal.ok("key init other");
    terminal.write("exposed.key", &terminal.read("q/secrets/cluster.key"), 0o644);
    // This is 127.0.0.1 too, but the certificate does not name it so.
    let unnamed = terminal.endpoint.replace("127.0.0.1", "[::ffff:127.0.0.1]");
    let foreign = "--cert-file other/ca.pem --cert-key-file other/cluster.key";
    for (options, exit, parts) in [
        (String::new(), 7, &["TLS", "--ca-file"][..]),
        (CA.into(), 7, &["token"]),
        ("--ca-file other/ca.pem".into(), 7, &["does not trust", "--ca-file"]),
        (format!("{KEY} --endpoints {unnamed}"), 7, &["::ffff:127.0.0.1", "security.names"]),
        (format!("{CA} {foreign}"), 7, &["--cert-file", "security.client_ca_file"]),
        (format!("{CA} --key-file other/cluster.key"), 7, &["--key-file"]),
        (format!("{CA} QUORAL_TOKEN={}", token.replace(&token[20..30], "0123456789")), 7, &["token"]),
        (format!("QUORAL_TOKEN={token}"), 2, &["only over TLS", "--ca-file"]),
        (format!("{CA} --token-file {token}"), 2, &["--token-file", "name of a file"]),
        (format!("{CA} --token-file q/secrets/cluster.key"), 2, &["--token-file", "one word"]),
        ("--key-file exposed.key".into(), 2, &["644", "chmod 600"]),
        ("--key-file q/secrets/ca.pem".into(), 2, &["no private key", "--ca-file"]),
        ("--ca-file q/secrets/token".into(), 2, &["--ca-file", "no certificate"]),
        ("--ca-file /dev/zero".into(), 2, &["over the limit"]),
        (format!("{CA} --cert-file other/ca.pem"), 2, &["--cert-key-file"]),
    ] {
        // With this timeout, a command that waits instead of failing is noticed.
        let began = Instant::now();
        terminal.fails(&format!("put a 1 --blind --timeout 60s {options}"), exit, parts);
        assert!(began.elapsed() < Duration::from_secs(30), "{options}");
    }
    terminal.fails("health --may-stop", 7, &["--ca-file"]);
    terminal.ok(&format!("health {CA}"));

    terminal.write("saved.pem", &format!("\u{feff}{}", ca.replace('\n', " \r\n  ")), 0o644);
    terminal.write("saved.token", &format!("\u{feff} {token}\r\n\r\n"), 0o600);
    terminal.ok("put a 1 --ca-file saved.pem --token-file saved.token");
    assert_eq!(terminal.json(&format!("QUORAL_TOKEN={token} whoami {KEY}"))["login"], "cluster key");

    // `dump` makes several clients, and the pipe gives the token once.
    let mut dump = terminal.command(&format!("dump {CA} --token-file /dev/stdin"));
    let mut dump =
        dump.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("starts");
    dump.stdin.take().expect("piped").write_all(token.as_bytes()).expect("written");
    assert!(stdout(&dump.wait_with_output().expect("ends")).contains("\"a\""));
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn users_get_and_lose_rights_and_tokens() {
    let terminal = Terminal::secure("3");
    terminal.ok(&format!("{KEY} keyspace create carts --conflicts siblings"));
    assert!(terminal.ok(&format!("{KEY} keyspace update carts --audit writes")).ends_with("writes\n"));
    let shop = terminal.add_user("shop", "--write carts:eu- --read 'carts:\x1b[2J' --expires 1h");
    terminal.fails(&format!("{KEY} user add shop"), 4, &["shop"]);
    terminal.fails(&format!("{KEY} user grant shop --read carts:"), 2, &["--read"]);
    terminal.fails(&format!("{KEY} user show nobody"), 3, &["nobody"]);
    assert!(terminal.ok(&format!("{KEY} user list")).contains(r"read carts:\x1b[2J"));
    let me = terminal.json(&format!("{shop} whoami"));
    let write = json!({ "right": "write", "keyspace": "carts", "prefix": "eu-" });
    assert!(me["rights"].as_array().expect("a list").contains(&write), "{me}");
    assert!(me["tokens"][0]["expires_ms"].is_u64(), "{me}");

    let put = format!("{shop} put eu-1 milk --keyspace carts");
    terminal.fails(&put, 7, &["shop", "read", "--blind", "--context"]);
    terminal.ok(&format!("{put} --blind"));
    terminal.fails(&format!("{shop} put a 1"), 7, &["shop", "write", "default"]);
    terminal.fails(&format!("{shop} status"), 7, &["shop", "`monitor`"]);
    terminal.fails(&format!("{shop} user list"), 7, &["shop", "admin"]);
    terminal.fails(&format!("{shop} inspect layout"), 7, &["shop", "`monitor`"]);
    let reader = terminal.add_user("reader", "--read '*'");
    terminal.fails(&format!("{reader} bench --keyspace default --keys 4"), 7, &["bench", "`write`"]);
    terminal.ok(&format!("{KEY} user grant shop --read carts --monitor"));
    terminal.ok(&put);
    assert_eq!(terminal.json(&format!("{shop} status"))["nodes"][0]["security"]["mode"], "required");
    terminal.ok(&format!("{KEY} user revoke shop --read carts"));
    terminal.fails(&format!("{shop} get eu-1 --keyspace carts"), 7, &["read"]);

    let second = terminal.json(&format!("{KEY} user token add shop"));
    let with_second = format!("{CA} QUORAL_TOKEN={} whoami", second["token"]);
    terminal.ok(&format!("{KEY} user token revoke shop {}", me["tokens"][0]["id"]));
    terminal.fails(&format!("{shop} whoami"), 7, &["token"]);
    terminal.ok(&with_second);
    assert_eq!(terminal.json(&format!("{KEY} user token list shop"))["tokens"][0]["id"], second["token_id"]);

    let n3 = terminal.read("q/n3/pid").trim().parse().expect("a process id");
    rustix::process::kill_process(super::dev::pid(n3), Signal::KILL).expect("it runs");
    let removed = terminal.run(&format!("{KEY} user remove shop --timeout 60s"));
    assert!(
        code(&removed) == 6 && stderr(&removed).contains("not confirmed the change: n3."),
        "{}",
        stderr(&removed)
    );
    terminal.fails(&with_second, 7, &["token"]);

    terminal.ok("key rotate q/secrets");
    let key = terminal.read("q/secrets/cluster.key");
    terminal.fails("key rotate q/secrets", 5, &["n3 does not answer", "--force"]);
    assert_eq!(terminal.read("q/secrets/cluster.key"), key);
    assert_eq!(terminal.json("key rotate q/secrets --force")["rotation_step"], 2);
}

#[test]
fn a_key_is_replaced_in_three_steps_and_keeps_its_mode() {
    let terminal = Terminal::secure("3");
    let old = terminal.read("q/secrets/cluster.key");
    terminal.fails("key init q/secrets", 4, &["cluster.key", "key rotate"]);
    assert_eq!(terminal.read("q/secrets/cluster.key"), old);
    terminal.write("q/secrets/cluster.key", &old, 0o640);
    terminal.write("old.key", &old, 0o600);
    for (step, keys) in [(json!(1), 2), (json!(2), 2), (Value::Null, 1)] {
        terminal.rotate();
        assert_eq!(terminal.json("key show q/secrets")["rotation_step"], step);
        assert_eq!(terminal.read("q/secrets/ca.pem").matches("BEGIN").count(), keys);
        terminal.ok(&format!("put a 1 {CA} --token-file q/secrets/token"));
    }
    assert_eq!(mode(&terminal.path("q/secrets/cluster.key")), 0o640);
    assert_eq!(
        std::fs::read_dir(terminal.path("q/secrets")).expect("a folder").count(),
        3,
        "a draft is left"
    );
    eventually(PATIENCE, || match code(&terminal.run(&format!("whoami {CA} --key-file old.key"))) {
        7 => Ok(()),
        other => Err(format!("the old key gives exit code {other}")),
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "CI runs it: ./check tests"]
async fn a_program_follows_a_new_key_and_does_not_repeat_what_is_refused() {
    let mut terminal = Terminal::secure("1");
    terminal.add_user("shop", "--read default --write default:eu-");
    let credentials =
        Credentials::new().ca_file(terminal.path("q/secrets/ca.pem")).token_file(terminal.path("shop"));
    let builder = Client::builder().endpoints([&terminal.endpoint]).timeout(PATIENCE);
    let client = builder.clone().credentials(credentials).connect().await.expect("connected");
    let keyspace = client.keyspace("default");
    let outcome = |error: quoral_client::Error| (error.code, error.applied, error.attempts);
    let refused = |code| Err((code, Applied::No, 1));

    assert_eq!(keyspace.put("us-1", "x").await.map(drop).map_err(outcome), refused(Code::PermissionDenied));
    let items = keyspace.batch().put("eu-1", "x").put("us-1", "x").await.expect("a batch");
    let items: Vec<_> = items.into_iter().map(|item| item.map(drop).map_err(outcome)).collect();
    assert_eq!(items, [Ok(()), refused(Code::PermissionDenied)]);
    let plain = builder.clone().connect_lazy().expect("a client");
    let put = plain.pipeline().put(plain.keyspace("default").put("eu-1", "x")).await;
    assert_eq!(put.map(drop).map_err(outcome), refused(Code::Unauthenticated));
    let stranger = Credentials::new().ca_file(terminal.path("other/ca.pem"));
    terminal.ok("key init other");
    let stranger = builder.credentials(stranger).connect().await;
    assert_eq!(stranger.map(drop).map_err(outcome), refused(Code::Unauthenticated));

    // Each restart makes the client connect anew: first with a new ca.pem, then with one that is half written.
    for _ in 0..3 {
        terminal.rotate();
    }
    for is_broken in [false, true] {
        terminal.dev.signal(Signal::INT);
        terminal.dev.child.wait().expect("it ends");
        terminal.dev = Dev::start(&terminal.path("q"), "1");
        if is_broken {
            terminal.write("q/secrets/ca.pem", &terminal.read("q/secrets/ca.pem")[..100], 0o644);
        }
        keyspace.put("eu-1", "y").await.expect("the new key is trusted");
    }

    let pipeline = client.pipeline();
    pipeline.put(keyspace.put("eu-1", "z")).await.expect("the stream is open");
    terminal.ok(&format!("{KEY} user remove shop"));
    let put = pipeline.put(keyspace.put("eu-1", "z")).await;
    assert_eq!(put.map(drop).map_err(outcome), refused(Code::Unauthenticated));
    assert_eq!(keyspace.get("eu-1").await.map(drop).map_err(outcome), refused(Code::Unauthenticated));
}
