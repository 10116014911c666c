//! ◇ `config …`: validate.

use std::path::PathBuf;

use super::exit::{Failure, Outcome};
use super::output;
use crate::agent;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Say whether an agent would start with a configuration
    Validate(ValidateArgs),
}

/// Say whether an agent would start with a configuration
#[derive(Debug, clap::Args)]
pub(super) struct ValidateArgs {
    /// Configuration files and directories of them, later ones win
    #[arg(value_name = "config_path", required = true)]
    config: Vec<PathBuf>,
}

pub(super) fn run(command: Command) -> Outcome {
    let Command::Validate(ValidateArgs { config }) = command;
    let options = agent::Options { config, ..agent::Options::default() };
    let checked = agent::check(&options).map_err(|error| Failure::new(format!("{error:#}")))?;
    for warning in checked.warnings.iter().chain(&checked.obstacles) {
        output::note(format!("WARNING: {warning}"));
    }
    output::line("Configuration is valid!");
    Ok(0)
}
