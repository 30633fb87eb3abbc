//! See `connections` in the library.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quoral_fuzz::targets::connections::run(data));
