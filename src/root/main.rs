//! Entry point. Dispatches to the task shim, the interim processes, the proxies, the backup worker
//! or the agent's host checks before any thread or async runtime exists, and otherwise runs the CLI.

use std::process::ExitCode;

use stead::agent::recovery::scratch;
use stead::setup::doctor;
use stead_backup::local::copier;
use stead_backup::worker;
use stead_client::{halt, interim_dns};
use stead_network::interim_rules;
use stead_network::isolation::keeper;

#[global_allocator]
static ALLOCATOR: stead_sys::allocator::Counting = stead_sys::allocator::Counting;

fn main() -> ExitCode {
    if cfg!(target_feature = "crt-static") {
        stead_sys::nss::use_builtin_sources();
    }
    #[cfg(target_feature = "crt-static")]
    stead_sys::openssl::use_linked();
    stead_sys::journal::report_panics();
    let mut words = std::env::args_os();
    match words.nth(1) {
        Some(word) if word == "__shim" => return stead_driver::shim::main(words),
        Some(word) if word == interim_dns::VERB => return interim_dns::main(words),
        Some(word) if word == interim_rules::VERB => return interim_rules::main(words),
        Some(word) if word == keeper::VERB => return keeper::main(),
        Some(word) if word == halt::VERB => return stead::agent::halt(words),
        Some(word) if word == stead_proxy::VERB => return stead_proxy::main(words),
        Some(word) if word == stead_mesh::VERB => return stead_mesh::main(words),
        Some(word) if word == stead_connect::proxy::VERB => {
            return stead_connect::proxy::main(words);
        }
        Some(word) if word == worker::VERB => return worker::main(words),
        Some(word) if word == copier::VERB => return copier::main(),
        Some(word) if word == stead_transfer::worker::VERB => {
            return stead_transfer::worker::main();
        }
        Some(word) if word == stead_transfer::standby::VERB => {
            return stead_transfer::standby::main();
        }
        Some(word) if word == doctor::VERB => return doctor::main(),
        Some(word) if word == scratch::VERB => return scratch::main(),
        Some(word) if word == stead_upgrade::VERB => return stead::setup::upgrade::main(),
        Some(_) | None => {}
    }
    stead::cli::run(std::env::args_os().map(|word| word.to_string_lossy().into_owned()))
}
