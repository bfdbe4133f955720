#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| nodewright_lab::fuzzing::body("s3")(input));
