//! Integration tests, in one binary. A test that needs root or another missing prerequisite is
//! recorded as skipped.
#![recursion_limit = "256"]
#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    clippy::print_stderr,
    clippy::disallowed_methods,
    reason = "tests panic on failure, print diagnostics and run real programs"
)]

mod agent;
mod alerts;
mod autoscaler;
mod backup;
mod changes;
mod client;
mod compose;
mod connect;
mod consul;
mod docker_api;
mod docker_import;
mod docs;
mod driver;
mod e2e;
mod escape;
mod git;
mod golden;
mod homelab;
mod image;
mod ingress;
mod inventory;
mod jobs;
mod lifecycle;
mod limits;
mod mesh;
mod migrate;
mod moves;
mod network;
mod operations;
mod output;
mod projects;
mod reach;
mod regions;
mod released;
mod remote;
mod scripts;
mod updates;
mod vault;

/// The binary under test. Cargo compiles the tests again when the variable changes.
const STEAD: &str = match option_env!("STEAD_TEST_BINARY") {
    Some(path) => path,
    None => env!("CARGO_BIN_EXE_stead"),
};

/// Returns the program headers and the dynamic section of [`STEAD`], as text.
fn elf_headers() -> String {
    let mut readelf = std::process::Command::new("readelf");
    let output = readelf.args(["--program-headers", "--dynamic", STEAD]).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

/// Records a skip if [`STEAD`] is static, and so loads no library.
fn require_dynamic_binary() -> bool {
    stead_testkit::require(elf_headers().contains("INTERP"), "needs a dynamically linked binary")
}
