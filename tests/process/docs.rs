//! Runs the examples of README.md and of the pages in `docs` as a reader would type them, on a real cluster. Without
//! `QUORAL_TEST_FULL`, only the README and the tour run.
//!
//! All pages are typed one after the other, in one folder and into one cluster, in the order of the manual's table of contents.
//! `docs/examples.rs` says which blocks are run, and how their output is compared.
//!
//! `QUORAL_DOCS_PAGE=docs/tour.md` runs only that page. Each page must also work alone, but the tour follows the README.
//!
//! The tests of the crate `quoral-client` compile the examples in Rust.
//!
//! What differs from a reader's terminal:
//! - The ports 7400 to 7459 are others here, in the examples too. So the tests disturb no cluster of this machine.
//! - The examples `quoral dev` and `cargo run --release -- dev` restart the nodes and wait until they are ready.
//! - `docs/sites.md` has a folder and ports of its own, because it starts other clusters.
//! - Nodes and mirrors that examples start in the background stop when the test ends, however it ends.
//! - `quoral bench` measures for one second.

mod configuration;
mod examples;

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use quoral::effort::effort;

use self::examples::{Example, Language, comparable, examples};
use crate::cluster::{BINARY, free_ports, run, said, wait_for_end};
use crate::dev::Dev;
use crate::python::python;

/// The longest time that one example may take.
const ENDS_WITHIN: Duration = Duration::from_secs(120);
/// The ports that examples use, from 7400 on.
const PORTS: u16 = 60;
const FIRST_PORT: u16 = 7_400;

/// The program `quoral` of the examples. A node or a mirror stops when its stdin ends, which is a named pipe that the test holds open.
const PROGRAM: &str = r#"#!/bin/sh
case $1 in
  serve|mirror) exec BINARY "$@" --stop-with-parent < LIFELINE;;
  bench) shift; exec BINARY bench --seconds 1 --warmup 0 --keys 1000 "$@";;
  *) exec BINARY "$@";;
esac
"#;

/// Someone who types the examples of a page.
struct Reader {
    /// The folder in which the examples are run.
    folder: PathBuf,
    base: u16,
    python: Option<String>,
    path: std::ffi::OsString,
    dev: Option<Dev>,
    /// The configuration of a node that the page shows.
    config: toml::Table,
    _lifeline: File,
    _dir: tempfile::TempDir,
}

impl Reader {
    fn new(python: Option<String>) -> Reader {
        let dir = tempfile::tempdir().expect("a directory");
        let folder = dir.path().join("folder");
        let programs = dir.path().join("programs");
        std::fs::create_dir_all(&folder).and_then(|()| std::fs::create_dir_all(&programs)).expect("folders");
        let lifeline = dir.path().join("lifeline");
        let made = Command::new("mkfifo").arg(&lifeline).status().expect("mkfifo runs");
        assert!(made.success(), "mkfifo: {made}");
        let text = PROGRAM.replace("BINARY", BINARY).replace("LIFELINE", &lifeline.display().to_string());
        let program = programs.join("quoral");
        std::fs::write(&program, text).expect("a program");
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).expect("can be run");
        // The examples call `python3`, which must be the same interpreter.
        let of_python = python.as_ref().and_then(|python| Path::new(python).parent()).map(Path::to_path_buf);
        let inherited = std::env::var_os("PATH").unwrap_or_default();
        let of_python = of_python.filter(|folder| folder.is_absolute());
        let folders = [programs].into_iter().chain(of_python).chain(std::env::split_paths(&inherited));
        Reader {
            folder,
            base: free_ports(PORTS),
            python,
            path: std::env::join_paths(folders).expect("folders without colons"),
            dev: None,
            config: toml::Table::new(),
            // Opened for reading too, because opening a pipe only for writing waits for a reader.
            _lifeline: File::options().read(true).write(true).open(&lifeline).expect("a pipe"),
            _dir: dir,
        }
    }

    /// Starts the nodes, or starts them again on their data.
    fn start_nodes(&mut self) {
        if let Some(dev) = self.dev.take() {
            dev.stop();
        }
        self.dev = Some(Dev::start(&self.folder.join("quoral-dev"), self.base));
    }

    /// Runs an example. The error says what is wrong.
    fn run(&mut self, example: &Example) -> Result<(), String> {
        if example.language == Language::Toml {
            return self.check_config(&example.code);
        }
        if example.code.trim() == "quoral dev --sites 2 --dir two-sites" {
            self.dev = Some(Dev::start_with(&self.folder.join("two-sites"), self.base, &["--sites", "2"]));
            return Ok(());
        }
        let is_start = ["quoral dev", "cargo run --release -- dev"].contains(&example.code.trim());
        if is_start || self.dev.is_none() && example.code.contains("quoral") {
            self.start_nodes();
        }
        // Without Python its examples can't be run. `python()` has said so.
        let needs_python = example.language == Language::Python || example.code.contains("python");
        if is_start || needs_python && self.python.is_none() {
            return Ok(());
        }
        let (ended, output) = self.output(example);
        if !ended {
            return Err(format!("failed, or took too long:\n{}\nIt printed:\n{output}", example.code));
        }
        match &example.output {
            Some(shown) if comparable(shown) != comparable(&output) => Err(format!(
                "the page shows another output:\n{}\nIt printed:\n{output}\nThe page shows:\n{shown}",
                example.code
            )),
            _ => Ok(()),
        }
    }

    /// Checks the configuration of a node. An example may have only some of its keys. The others are those of the page's
    /// earlier examples, or else those of the whole file that docs/running.md shows.
    fn check_config(&mut self, code: &str) -> Result<(), String> {
        let shown: toml::Table = code.parse().map_err(|error| format!("{error}"))?;
        if self.config.is_empty() && !shown.contains_key("node") {
            let running = examples(&text_of("docs/running.md"))?;
            let whole = running.iter().find(|example| example.language == Language::Toml);
            self.config = whole.and_then(|example| example.code.parse().ok()).expect("a node's file");
        }
        for (section, keys) in shown {
            match (self.config.get_mut(&section), keys) {
                (Some(toml::Value::Table(known)), toml::Value::Table(keys)) => known.extend(keys),
                (_, keys) => _ = self.config.insert(section, keys),
            }
        }
        let file = self.folder.with_file_name("quoral.toml");
        std::fs::write(&file, self.config.to_string()).expect("a file");
        let (output, _) = run(&["config", "check", &file.display().to_string()], ENDS_WITHIN);
        if output.status.success() { Ok(()) } else { Err(said(&output)) }
    }

    /// Runs the code of an example until it ends. Returns whether it succeeded, and its output.
    fn output(&self, example: &Example) -> (bool, String) {
        let script = self.folder.with_file_name("script");
        let printed = self.folder.with_file_name("printed");
        std::fs::write(&script, with_ports(&example.code, self.base)).expect("a script");
        let file = File::create(&printed).expect("a file");
        let mut command = match (example.language, &self.python) {
            (Language::Python, Some(python)) => Command::new(python),
            _ => Command::new("bash"),
        };
        if example.language == Language::Shell {
            command.args(["-e", "-o", "pipefail"]);
        }
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("QUORAL_"))
        {
            command.env_remove(name);
        }
        let mut child = command
            .arg(&script)
            .current_dir(&self.folder)
            .env("PATH", &self.path)
            .env("QUORAL_ENDPOINTS", format!("127.0.0.1:{}", self.base))
            .env("PYTHONPATH", Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/python/src"))
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .stdin(Stdio::null())
            .stdout(file.try_clone().expect("a second handle"))
            .stderr(file)
            .spawn()
            .expect("the interpreter starts");
        let ended = wait_for_end(&mut child, ENDS_WITHIN);
        if ended.is_none() {
            let _ = child.kill();
            let _ = child.wait();
        }
        let output = std::fs::read(&printed).expect("the output");
        (ended.is_some_and(|status| status.success()), String::from_utf8_lossy(&output).into_owned())
    }
}

/// The code with the ports from `base` on in the place of those from 7400 on.
fn with_ports(code: &str, base: u16) -> String {
    (0..PORTS).fold(code.to_owned(), |code, port| {
        code.replace(&format!(":{}", FIRST_PORT + port), &format!(":{}", base + port))
    })
}

fn text_of(page: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(page)).expect(page)
}

fn pages(only: Option<&str>) -> Vec<String> {
    let mut pages = vec!["README.md".to_owned(), "docs/tour.md".to_owned()];
    match only {
        Some(page) if !pages.iter().any(|first| first == page) => return vec![page.to_owned()],
        // `cargo test` types only what a newcomer types.
        _ if effort(true, only.is_some()) => return pages,
        _ => {}
    }
    let docs =
        std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs")).expect("the folder docs");
    let mut names: Vec<_> =
        docs.map(|entry| entry.expect("an entry").file_name().display().to_string()).collect();
    names.retain(|name| name.ends_with(".md") && name != "tour.md");
    let contents = text_of("docs/README.md");
    names.sort_by_key(|name| contents.find(&format!("({name})")));
    pages.extend(names.iter().map(|name| format!("docs/{name}")));
    pages.push("proto/README.md".to_owned());
    pages
}

#[test]
fn the_examples_of_the_documentation_work() {
    let python = python();
    let mut failures = Vec::new();
    let mut count = 0;
    let only = std::env::var("QUORAL_DOCS_PAGE").ok();
    let mut reader = Reader::new(python);
    for page in pages(only.as_deref()) {
        let mut own_reader = (page == "docs/sites.md").then(|| Reader::new(None));
        let reader = own_reader.as_mut().unwrap_or(&mut reader);
        reader.config.clear();
        let text = text_of(&page);
        let examples = examples(&text).unwrap_or_else(|error| panic!("{page}: {error}"));
        count += examples.len();
        if page == "docs/http.md"
            && !["curl", "jq"].iter().all(|tool| Command::new(tool).arg("--version").output().is_ok())
        {
            // The test harness would hide the output of `eprintln`.
            let _ = writeln!(std::io::stderr(), "SKIPPED: {page}, whose examples need curl and jq");
            continue;
        }
        let is_compiled = page == "docs/clients.md";
        assert!(is_compiled || !text.contains("```rust"), "{page}: client/src/lib.rs must include this page");
        // Later examples may need what this one has made, so the rest of the page is left out after a failure.
        let failure = examples.iter().find_map(|example| {
            reader.run(example).err().map(|why| format!("{page}:{}: {why}", example.line))
        });
        failures.extend(failure);
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(count > if only.is_some() { 0 } else { effort(10, 20) }, "only {count} examples were found");
}

#[test]
fn a_broken_example_is_noticed() {
    let mut reader = Reader::new(None);
    let mut run = |code: &str, output: Option<&str>| {
        let (code, output) = (code.to_owned(), output.map(str::to_owned));
        reader.run(&Example { line: 1, language: Language::Shell, code, output })
    };
    assert_eq!(run("false | true\necho a", Some("a")).map_err(|why| why.contains("failed")), Err(true));
    assert_eq!(run("echo a", Some("b")).map_err(|why| why.contains("another output")), Err(true));
    assert_eq!(run("echo a", Some("a")), Ok(()));
    let mut check = |code: &str| {
        reader.config.clear();
        reader.check_config(code)
    };
    assert!(check("[node]\nname = \"a\"").is_err_and(|why| why.contains("node.id")));
    assert!(
        check("[repair]\ntombstone_grace_ms = \"75m\"").is_err_and(|why| why.contains("hints.window_ms"))
    );
    assert_eq!(check("[hints]\nwindow_ms = \"1h\""), Ok(()));
}

#[test]
fn ports_of_examples_are_replaced() {
    assert_eq!(with_ports("127.0.0.1:7400,h:7459 7400 :7460", 10_000), "127.0.0.1:10000,h:10059 7400 :7460");
}
