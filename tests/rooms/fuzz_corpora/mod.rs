//! Replays the corpora of the fuzz targets. They have the inputs that fuzzing found, and seeds that the real
//! encoders made.
//!
//! This runs the same functions as the fuzz targets (`fuzz/src/targets`). So after a change of a format,
//! the tests fail for seeds that no longer have this format. How to fuzz is described in `fuzz/README.md`.
//!
//! `QUORAL_WRITE_SEEDS=1 cargo test --test rooms fuzz_corpora` writes the seeds into the corpora.

mod frames;
mod languages;
mod seeds;
mod strangers;
#[path = "../../../fuzz/src/targets/mod.rs"]
mod targets;

use std::fs;
use std::path::{Path, PathBuf};

fn corpus(target: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus").join(target)
}

/// All inputs in the corpus of a target, in order.
fn kept(target: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(corpus(target)).into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(|path| path.is_file()).collect();
    files.sort();
    files
}

#[test]
fn no_input_of_a_corpus_causes_a_panic() {
    for (target, run) in targets::TARGETS {
        let files = kept(target);
        assert!(!files.is_empty(), "{target} has a corpus");
        for file in files {
            let input = fs::read(&file).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
            // If this input fails, its name is the last line of the output.
            println!("{}", file.display());
            run(&input);
        }
    }
}

#[test]
fn the_corpora_contain_all_seeds() {
    for (target, run) in targets::TARGETS {
        let seeds = seeds::of(target);
        assert!(!seeds.is_empty(), "{target} has seeds");
        for (name, input) in seeds {
            println!("{target}: {name}");
            run(&input);
            let file = corpus(target).join(format!("seed-{name}"));
            if std::env::var_os("QUORAL_WRITE_SEEDS").is_some() {
                fs::create_dir_all(corpus(target)).expect("a folder can be made");
                fs::write(&file, &input).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
            }
            let there = fs::read(&file).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
            assert!(there == input, "{} has an older format: see the top of this file", file.display());
        }
    }
}
