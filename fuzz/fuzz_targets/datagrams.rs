//! See `datagrams` in the library.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quoral_fuzz::targets::datagrams::run(data));
