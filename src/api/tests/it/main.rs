//! Tests of the `api` crate against recorded Nomad responses.
#![recursion_limit = "256"]
#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests panic on unexpected results and print their reports"
)]

mod hostile;
mod jobspec;
mod oracle;
mod plan;
mod refused;

use std::path::PathBuf;

/// Returns a folder of the recordings, which are outside the repository. Reports a skip and returns
/// `None` if it is absent.
pub(crate) fn conformance(folder: &str) -> Option<PathBuf> {
    let root = std::env::var_os("STEAD_CONFORMANCE").map_or_else(
        || PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../../shared/conformance"),
        PathBuf::from,
    );
    let path = root.join(folder);
    if path.is_dir() {
        return Some(path);
    }
    println!("skipped: {} does not exist", path.display());
    None
}
