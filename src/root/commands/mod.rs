//! The commands that start, check, install or rebuild the agent of this host. `stead_cli` has their
//! arguments, and all other commands.

mod doctor;
mod restore_all;
mod setup;

use std::process::ExitCode;

use stead_cli::Host;

use crate::agent;

const HOST: Host = Host {
    run_agent: |options, settings| {
        if let Some(settings) = settings {
            agent::flag_settings::set(settings);
        }
        agent::run(options)
    },
    check_config: |options| agent::check(options).map(|it| [it.warnings, it.obstacles].concat()),
    doctor: doctor::run,
    setup: |args| setup::run(args.into()),
    restore_all: |args| Box::pin(restore_all::run(args)),
};

/// Runs the command line `args` (program name first) and returns its exit code.
pub fn run(args: impl IntoIterator<Item = String>) -> ExitCode {
    stead_cli::run(&HOST, args.into_iter().collect(), &setup::run)
}
