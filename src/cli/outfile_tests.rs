//! Tests output files: writes to each kind of file that a path may lead to.

use std::os::unix::fs::{FileTypeExt as _, symlink};
use std::sync::mpsc;

use super::*;

fn made(dir: &Path, name: &str, contents: &str) -> PathBuf {
    let path = dir.join(name);
    fs::write(&path, contents).expect("written");
    path
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).expect("listed").map(|entry| entry.expect("an entry").file_name());
    let mut names: Vec<String> = entries.map(|name| name.into_string().expect("text")).collect();
    names.sort();
    names
}

#[test]
fn a_plain_file_is_replaced_whole_and_keeps_its_rights_and_owner() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = made(dir.path(), "rows", "old and longer");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).expect("changed");
    let is_root = rustix::process::geteuid().is_root();
    if is_root {
        std::os::unix::fs::chown(&path, Some(4_711), Some(4_712)).expect("root may");
    }
    let old = path.metadata().expect("there");
    let mut reader = File::open(&path).expect("opened");
    write(&path, b"new").expect("replaced");
    let new = path.metadata().expect("there");
    assert_eq!(fs::read(&path).expect("read"), b"new");
    assert_eq!((new.mode(), new.uid(), new.gid()), (old.mode(), old.uid(), old.gid()));
    assert_eq!(
        io::read_to_string(&mut reader).expect("read"),
        "old and longer",
        "a process that reads the file is not disturbed"
    );
    assert_eq!(names(dir.path()), ["rows"]);
}

#[test]
fn the_draft_of_a_dump_is_private_even_if_the_file_that_it_replaces_is_not() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = made(dir.path(), "secret", "s");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).expect("changed");
    let Ok(OutFile::Draft(file, draft)) = open(&path, ".partial") else { panic!("no draft") };
    assert_eq!(file.metadata().expect("there").mode() & 0o777, 0o600);
    assert_eq!(draft.path, dir.path().canonicalize().expect("there").join("secret.partial"));
}

#[test]
fn symlinks_stay_and_what_is_behind_them_is_replaced() {
    let dir = tempfile::tempdir().expect("a directory");
    let here = dir.path().join("here");
    let there = dir.path().join("there");
    fs::create_dir(&here).expect("made");
    fs::create_dir(&there).expect("made");
    symlink("../there/rows", here.join("relative")).expect("made");
    symlink(here.join("relative"), here.join("latest")).expect("made");
    for contents in ["made", "replaced"] {
        write(&here.join("latest"), contents.as_bytes()).expect("written");
        assert_eq!(fs::read_to_string(there.join("rows")).expect("a plain file"), contents);
        assert_eq!(
            (names(&here), names(&there)),
            (vec!["latest".into(), "relative".into()], vec!["rows".into()])
        );
        assert!(here.join("latest").is_symlink() && here.join("relative").is_symlink());
    }
    symlink("round", here.join("round")).expect("made");
    let error = write(&here.join("round"), b"").expect_err("a circle");
    assert!(error.message.contains("round") && error.message.contains("symlinks"), "{error}");
}

#[test]
fn a_pipe_and_a_device_are_written_into() {
    let dir = tempfile::tempdir().expect("a directory");
    let pipe = dir.path().join("pipe");
    rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::from_raw_mode(0o600)).expect("made");
    let (read, heard) = mpsc::channel();
    let reader = pipe.clone();
    std::thread::spawn(move || read.send(fs::read(reader).expect("read")));
    write(&pipe, b"rows").expect("written");
    assert_eq!(heard.recv().expect("read"), b"rows");
    assert!(pipe.metadata().expect("there").file_type().is_fifo());
    symlink("/dev/null", dir.path().join("nothing")).expect("made");
    write(&dir.path().join("nothing"), b"rows").expect("written");
    write(Path::new("/dev/null"), b"rows").expect("written");
    assert!(Path::new("/dev/null").metadata().expect("there").file_type().is_char_device());
    assert_eq!(names(dir.path()), ["nothing", "pipe"]);
    let full = write(Path::new("/dev/full"), b"rows").expect_err("no room");
    assert!(full.message.starts_with("/dev/full: "), "{full}");
}

#[test]
fn a_file_with_a_second_name_keeps_both() {
    let dir = tempfile::tempdir().expect("a directory");
    let one = made(dir.path(), "one", "old and longer");
    let other = dir.path().join("other");
    fs::hard_link(&one, &other).expect("made");
    write(&one, b"new").expect("written");
    assert_eq!(
        (fs::read(&one).expect("read"), fs::read(&other).expect("read")),
        (b"new".into(), b"new".into())
    );
    assert_eq!(names(dir.path()), ["one", "other"]);
}

#[test]
fn an_error_names_the_file() {
    let dir = tempfile::tempdir().expect("a directory");
    for path in [dir.path().join("none/rows"), dir.path().to_path_buf()] {
        let error = write(&path, b"").expect_err("nowhere to write to");
        assert!(error.message.starts_with(&path.display().to_string()), "{error}");
    }
}
