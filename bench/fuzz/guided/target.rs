//! Entry point for running one target under libFuzzer (coverage-guided). Checksums are repaired first, so
//! that the search does not stall at the checksum tests.
#![no_main]

use flumen_fuzz::monitor::watch;
use flumen_fuzz::targets::by_name;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let target = by_name(env!("CARGO_BIN_NAME")).expect("each binary is named after its target");
    let mut input = data.to_vec();
    (target.fix_checksums)(&mut input);
    watch(target, &input);
});
