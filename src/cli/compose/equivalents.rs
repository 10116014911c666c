//! Hints for the commands and flags of Docker Compose that `stead compose` does not have.
//!
//! Pure: no I/O, clock or randomness.

use clap::error::{ContextKind, ContextValue};

/// Names, each with the way to get the same result.
const EQUIVALENTS: &[(&[&str], &str)] = &[
    (&["exec", "run"], "run `stead alloc exec -group SERVICE -job PROJECT COMMAND`"),
    (
        &["restart"],
        "run `stead job restart -group SERVICE PROJECT`, or `stead compose up -force-recreate \
         SERVICE`",
    ),
    (
        &["stop", "kill", "pause", "rm"],
        "`stead job scale PROJECT SERVICE 0` stops one service until the next `up`, and `stead \
         compose down` stops all",
    ),
    (&["start", "create", "unpause"], "run `stead compose up`"),
    (&["pull"], "run `stead compose up -pull always`"),
    (&["ls"], "each project is a job; run `stead job status`"),
    (&["images"], "run `stead compose config -images`, or `stead image list`"),
    (&["scale", "--scale"], "set `deploy.replicas` in the file, and run `stead compose up`"),
    (
        &["build", "push", "--build"],
        "stead does not build images; push the image to a registry, or add it with `stead image \
         load`, and run `stead compose up`",
    ),
    (&["--no-deps"], "leave it out; `up` replaces a dependency only if it has changed"),
    (
        &["-t", "--timestamps", "--since", "--until", "--timeout"],
        "logs have no timestamps, so select lines with `-tail`; `stop_grace_period` sets the time \
         that a service gets to stop",
    ),
    (&["--format"], "pass `-json`, or a Go template with `-t`"),
];

/// Returns the unknown command or flag in `error` and its equivalent, if Docker Compose has it.
pub(crate) fn find(error: &clap::Error) -> Option<(&str, &'static str)> {
    let unknown = match error.kind() {
        clap::error::ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand),
        clap::error::ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        _ => None,
    };
    let ContextValue::String(typed) = unknown? else { return None };
    let (_, hint) = EQUIVALENTS.iter().find(|(names, _)| names.contains(&typed.as_str()))?;
    Some((typed.as_str(), *hint))
}
