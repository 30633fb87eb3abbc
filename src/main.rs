//! The program `quoral`. Its code is in `src/program`.

use std::process::ExitCode;

/// A node allocates many small objects for each request. With this allocator that takes about half of the time that the one
/// of the C library needs.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    quoral_program::program::main()
}
