//! Entry point for running one target under libFuzzer (coverage-guided). Checksums are repaired first, so
//! that the search does not stall at the checksum tests.
#![no_main]

use flumen_fuzz::targets::of_name;
use flumen_fuzz::witness::watch;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let target = of_name(env!("CARGO_BIN_NAME")).expect("each binary is named after its target");
    let mut input = data.to_vec();
    (target.mend)(&mut input);
    watch(target, &input);
});
