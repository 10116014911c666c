//! The `compose config` command.

use stead_compose::convert::Options;
use stead_compose::{Diagnostic, Loaded};

use super::project::{self, ProjectArgs};
use crate::exit::Outcome;
use crate::output;

/// Check the project's files, and print them merged and interpolated
///
/// Needs no agent. The output includes the values from .env and other env files.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Output format
    #[arg(long, value_parser = ["yaml", "json"], default_value = "yaml")]
    format: String,
    /// Same as `-format json`
    #[arg(long)]
    json: bool,
    /// Only check the files
    #[arg(long, short, group = "part")]
    quiet: bool,
    /// Print the names of the services
    #[arg(long, group = "part")]
    services: bool,
    /// Print the names of the volumes
    #[arg(long, group = "part")]
    volumes: bool,
    /// Print the images
    #[arg(long, group = "part")]
    images: bool,
    #[command(flatten)]
    project: ProjectArgs,
}

pub(super) fn run(args: Args, outer: ProjectArgs) -> Outcome {
    let loaded = args.project.after(outer).load()?;
    let services = loaded.project.services.iter();
    if args.services {
        services.for_each(|service| output::line(&service.name));
    } else if args.images {
        services.for_each(|service| output::line(service.image.as_str()));
    } else if args.volumes {
        loaded.project.volumes.keys().for_each(output::line);
    } else if !args.quiet {
        let is_json = args.json || args.format == "json";
        let text = if is_json { loaded.to_json() } else { loaded.to_yaml() };
        output::document(text.strip_suffix('\n').unwrap_or(&text));
    }
    let diagnostics = check(loaded);
    if diagnostics.iter().any(Diagnostic::is_error) {
        return Err(project::rejected(&diagnostics));
    }
    project::report(&diagnostics);
    Ok(0)
}

/// Returns the loader's diagnostics, and those that `compose up` adds when it converts the project.
fn check(loaded: Loaded) -> Vec<Diagnostic> {
    if loaded.has_errors() {
        return loaded.diagnostics;
    }
    let directory = Some(loaded.project.directory.clone());
    let options = Options { directory, ..Options::default() };
    let converted = stead_compose::convert(&loaded.project, &options);
    let more = converted.map_or_else(|errors| errors, |conversion| conversion.diagnostics);
    [loaded.diagnostics, more].concat()
}
