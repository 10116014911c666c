//! The `config validate` command.

use std::path::PathBuf;

use stead_config::Options;

use super::exit::{Failure, Outcome};
use super::host::Host;
use super::output;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    Validate(ValidateArgs),
}

/// Check agent configuration files without starting an agent
#[derive(Debug, clap::Args)]
pub(super) struct ValidateArgs {
    /// Configuration files or directories; later files override earlier ones
    #[arg(value_name = "config_path", required = true)]
    config: Vec<PathBuf>,
}

pub(super) fn run(command: Command, host: &Host) -> Outcome {
    let Command::Validate(ValidateArgs { config }) = command;
    let options = Options { config, ..Options::default() };
    let warnings = (host.check_config)(&options).or_else(|error| {
        // As in Nomad, files without server addresses are valid: `-servers` or `-join` may add them.
        let with_flag = Options { servers: vec!["127.0.0.1".to_owned()], ..options };
        let warnings =
            (host.check_config)(&with_flag).map_err(|_| Failure::new(format!("{error:#}")))?;
        output::warning(format!("WARNING: the agent will not start without -servers: {error:#}"));
        Ok::<_, Failure>(warnings)
    })?;
    for warning in warnings {
        output::warning(format!("WARNING: {warning}"));
    }
    output::line("Configuration is valid!");
    Ok(0)
}
