//! The `var init` command.

use std::path::PathBuf;

use crate::exit::Outcome;
use crate::{output, spec};

/// Write an example variable specification
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// File to create [default: spec.nv.hcl or spec.nv.json]
    file: Option<PathBuf>,
    /// Format of the specification
    #[arg(long, value_parser = ["hcl", "json"], default_value = "hcl")]
    out: String,
    /// Do not print the success message
    #[arg(long)]
    quiet: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let (default_name, text) = match args.out.as_str() {
        "json" => ("spec.nv.json", include_str!("spec.nv.json")),
        _ => ("spec.nv.hcl", include_str!("spec.nv.hcl")),
    };
    let file = args.file.clone().unwrap_or_else(|| default_name.into());
    let name = file.display();
    spec::write_example(&file, text)?;
    if !args.quiet {
        output::line(format!("Example variable specification written to {name}"));
    }
    Ok(0)
}
