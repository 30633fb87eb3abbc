//! See `dynamodb` in the library.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quoral_fuzz::targets::dynamodb::run(data));
