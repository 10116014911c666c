//! The `node take-over` command, which needs no agent. Nomad has no equivalent.

use std::path::PathBuf;

use stead_config::admin_socket::LOCK;
use stead_config::machine::MachineRecord;

use crate::exit::{Failure, Outcome};
use crate::output;

/// Let this machine continue as the node whose disk was moved or copied to it
///
/// The node keeps its ID, jobs and volumes, with the data that is on this machine. Turn the former
/// machine off first. If it returns, the servers refuse it and it stops its tasks.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Data directory of the agent
    #[arg(long, value_name = "DIR", default_value = stead_config::DATA_DIR)]
    data_dir: PathBuf,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let dir = args.data_dir.display();
    if !args.data_dir.join(LOCK).exists() {
        let failure = Failure::new(format!("no agent has used {dir}"));
        return Err(failure.hint("run the command on the new machine, with the agent's -data-dir"));
    }
    let prompt = "Continue with the data on this machine? Later changes on the former machine stay \
                  there, unused. [y/N]";
    if !args.yes && !output::confirm(prompt)? {
        return Err(Failure::new("Nothing was changed"));
    }
    MachineRecord::takeover().save(&args.data_dir).map_err(|error| {
        Failure::with_context(&format!("failed to write to {dir}"), &error)
            .hint("run the command as the agent's user, usually with sudo")
    })?;
    output::line("This machine takes the node over when its agent next starts");
    output::note("hint: run `sudo systemctl restart stead`; the former machine must be off");
    Ok(0)
}
