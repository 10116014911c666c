//! All fuzz targets in one binary, so that the workspace is linked once. `STEAD_FUZZ_TARGET` selects
//! the target; `run.sh` sets it.
#![no_main]

mod api;
mod dns;
mod host_files;
mod jobspec;
mod registry;
mod template;
mod text;
mod unpack;

use std::sync::LazyLock;

static TARGET: LazyLock<fn(&[u8])> =
    LazyLock::new(|| match std::env::var("STEAD_FUZZ_TARGET").unwrap_or_default().as_str() {
        "api" => api::run,
        "dns" => dns::run,
        "host_files" => host_files::run,
        "jobspec" => |bytes| with_text(bytes, jobspec::run),
        "registry" => registry::run,
        "template" => |bytes| with_text(bytes, template::run),
        "text" => text::run,
        "unpack" => unpack::run,
        name => panic!("invalid STEAD_FUZZ_TARGET `{name}`: expected a module of tests/fuzz"),
    });

/// Passes the longest prefix that is valid UTF-8.
fn with_text(bytes: &[u8], run: fn(&str)) {
    run(bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid()));
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    TARGET(bytes);
});
