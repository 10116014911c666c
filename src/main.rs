//! Entry point. Dispatches to the task shim before any thread or async runtime exists, and
//! otherwise runs the CLI.

use std::process::ExitCode;

fn main() -> ExitCode {
    if cfg!(target_feature = "crt-static") {
        stead_sys::nss::use_builtin_sources();
    }
    let mut words = std::env::args_os();
    if words.nth(1).is_some_and(|word| word == "__shim") {
        return stead_driver::shim::main(words);
    }
    stead::cli::run(std::env::args_os().map(|word| word.to_string_lossy().into_owned()))
}
