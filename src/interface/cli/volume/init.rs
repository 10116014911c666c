//! The `volume init` command.

use std::fs::File;
use std::io::{ErrorKind, Write as _};
use std::path::PathBuf;

use super::Kind;
use crate::exit::{Failure, Outcome};
use crate::output;

/// Write an example volume specification
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// File to create [default: volume.hcl or volume.json]
    file: Option<PathBuf>,
    /// Type of the volume
    #[arg(long = "type", value_name = "TYPE", default_value = "csi")]
    kind: Kind,
    /// Write JSON instead of HCL
    #[arg(long)]
    json: bool,
}

fn example(kind: Kind, is_json: bool) -> &'static str {
    match (kind, is_json) {
        (Kind::Host, false) => include_str!("examples/host.hcl"),
        (Kind::Host, true) => include_str!("examples/host.json"),
        (Kind::Csi, false) => include_str!("examples/csi.hcl"),
        (Kind::Csi, true) => include_str!("examples/csi.json"),
    }
}

pub(super) fn run(args: Args) -> Outcome {
    let default_name = if args.json { "volume.json" } else { "volume.hcl" };
    let (file, text) =
        (args.file.unwrap_or_else(|| default_name.into()), example(args.kind, args.json));
    let name = file.display();
    let written = File::create_new(&file).and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => {
            Failure::new(format!("Volume specification \"{name}\" already exists"))
        }
        _ => Failure::with_context(&format!("Failed to write \"{name}\""), &error),
    })?;
    output::line(format!("Example volume specification written to {name}"));
    Ok(0)
}

#[cfg(test)]
mod tests {
    use stead_jobspec::{Source, parse_volume};

    use super::*;

    #[test]
    fn both_syntaxes_give_the_same_volume_and_the_optional_lines_are_valid() {
        let parse = |text: &str| {
            let spec = parse_volume(&Source::new("volume", text)).unwrap();
            assert!(spec.warnings.is_empty(), "{:?}", spec.warnings);
            spec.volume
        };
        for kind in [Kind::Host, Kind::Csi] {
            let hcl = example(kind, false);
            assert_eq!(parse(hcl), parse(example(kind, true)));
            assert_ne!(parse(hcl), parse(&hcl.replace("\n// ", "\n")));
        }
    }
}
