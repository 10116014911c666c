//! Fuzzes the parsers of files that a node reads from its host. The first byte selects the format.
#![no_main]

use libfuzzer_sys::fuzz_target;

/// The parser of each format. New formats go at the end, so that the seeds keep their meaning.
const FORMATS: &[fn(&[u8])] = &[cdi_spec];

fn cdi_spec(bytes: &[u8]) {
    drop(stead_client::device::cdi::parse(bytes));
}

fuzz_target!(|bytes: &[u8]| {
    if let Some((format, content)) = bytes.split_first() {
        FORMATS[usize::from(*format) % FORMATS.len()](content);
    }
});
