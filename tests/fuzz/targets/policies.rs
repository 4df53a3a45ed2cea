#![no_main]
#![allow(missing_docs, reason = "a program for libFuzzer")]

libfuzzer_sys::fuzz_target!(|input: &[u8]| headwater_fuzz::target("policies").check(input));
