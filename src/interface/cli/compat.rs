//! Compatibility with scripts written for Nomad: flags that are accepted without effect, and
//! legacy command names. Pure: no I/O, clock or randomness.

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};

/// Flags that the listed commands accept and ignore, with a warning.
struct IgnoredFlags {
    commands: &'static [&'static str],
    switches: &'static [&'static str],
    /// Flags that take a value.
    valued: &'static [&'static str],
}

const IGNORED_FLAGS: &[IgnoredFlags] = &[
    IgnoredFlags {
        commands: &["agent"],
        switches: &["log-include-location", "rejoin"],
        valued: &[
            "alloc-mounts-dir",
            "encrypt",
            "host-volume-plugin-dir",
            "host-volumes-dir",
            "network-speed",
            "plugin-dir",
            "preferred-address-family",
            "raft-protocol",
            "retry-interval",
            "retry-max",
        ],
    },
    IgnoredFlags {
        commands: &["alloc fs", "alloc restart", "alloc signal", "fs", "operator api"],
        switches: &["verbose"],
        valued: &[],
    },
    IgnoredFlags { commands: &["deployment status"], switches: &[], valued: &["wait"] },
    IgnoredFlags {
        commands: &["operator debug"],
        switches: &["log-include-location"],
        valued: &[
            "consul-ca-cert",
            "consul-ca-path",
            "consul-client-cert",
            "consul-client-key",
            "consul-http-addr",
            "consul-token",
            "consul-token-file",
            "pprof-duration",
            "pprof-interval",
            "vault-address",
            "vault-ca-cert",
            "vault-ca-path",
            "vault-client-cert",
            "vault-client-key",
            "vault-token",
        ],
    },
    IgnoredFlags {
        commands: &["agent"],
        switches: &["eventlog"],
        valued: &["acl-replication-token", "client-intro-token", "eventlog-level"],
    },
    IgnoredFlags {
        commands: &["acl binding-rule update"],
        switches: &[],
        valued: &["auth-method"],
    },
    IgnoredFlags { commands: &["operator root keyring remove"], switches: &["force"], valued: &[] },
    IgnoredFlags { commands: &["job restart"], switches: &[], valued: &["on-error"] },
    IgnoredFlags {
        commands: &["var lock"],
        switches: &["verbose"],
        valued: &["backoff", "max-retry"],
    },
    IgnoredFlags {
        commands: &["volume create", "volume register"],
        switches: &["policy-override"],
        valued: &[],
    },
];

/// Nomad's legacy hyphenated commands, which predate subcommands.
const LEGACY_COMMANDS: [&str; 7] = [
    "alloc-status",
    "eval-status",
    "node-drain",
    "node-status",
    "server-force-leave",
    "server-join",
    "server-members",
];

/// Expands a legacy command in `args` (program name first), such as `node-status` to `node status`.
pub(super) fn expand_legacy_command(args: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut args: Vec<String> = args.into_iter().collect();
    let legacy = args.get(1).filter(|name| LEGACY_COMMANDS.contains(&name.as_str()));
    if let Some((noun, verb)) = legacy.and_then(|name| name.split_once('-')) {
        let words = [noun.to_owned(), verb.to_owned()];
        args.splice(1..2, words);
    }
    args
}

/// Returns the ignored flags of the command at `path`, and whether each takes a value.
pub(super) fn flags(path: &str) -> impl Iterator<Item = (&'static str, bool)> {
    let of_command = IGNORED_FLAGS.iter().filter(move |flags| flags.commands.contains(&path));
    of_command.flat_map(|flags| {
        let switches = flags.switches.iter().map(|name| (*name, false));
        switches.chain(flags.valued.iter().map(|name| (*name, true)))
    })
}

fn subcommand_path(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path} {name}") }
}

/// Adds the ignored flags, hidden, to `command` (at `path`) and its subcommands.
pub(super) fn with_ignored_flags(command: Command, path: &str) -> Command {
    let names: Vec<String> =
        command.get_subcommands().map(|command| command.get_name().to_owned()).collect();
    let command = names.into_iter().fold(command, |command, name| {
        let path = subcommand_path(path, &name);
        command.mut_subcommand(name, |command| with_ignored_flags(command, &path))
    });
    flags(path).fold(command, |command, (name, is_valued)| {
        let action = if is_valued { ArgAction::Append } else { ArgAction::SetTrue };
        command.arg(
            Arg::new(name)
                .long(name)
                .hide(true)
                .action(action)
                .help("Accepted for Nomad compatibility; has no effect"),
        )
    })
}

/// Returns the ignored flags that appear on the command line.
pub(super) fn ignored_flags_in(matches: &ArgMatches) -> Vec<&'static str> {
    let (mut path, mut matches) = (String::new(), matches);
    while let Some((name, more)) = matches.subcommand() {
        (path, matches) = (subcommand_path(&path, name), more);
    }
    let is_given = |name: &&str| matches.value_source(name) == Some(ValueSource::CommandLine);
    flags(&path).map(|(name, _)| name).filter(is_given).collect()
}

/// Error prefixes and statuses for which the recorded Nomad CLI prints
/// `Unexpected response code: <status> (<message>)`. Scripts may match on that text.
const STATUS_CODE_ERRORS: [(&str, &[u16]); 26] = [
    ("Error bootstrapping", &[400]),
    ("Error creating ACL role", &[400]),
    ("Error creating token", &[400]),
    ("Error creating variable", &[400]),
    ("Error deleting ACL role", &[500]),
    ("Error deleting namespace", &[500]),
    ("Error deleting node pool", &[500]),
    ("Error deleting service registration", &[500]),
    ("Error deleting volume", &[500]),
    ("Error during plan", &[500]),
    ("Error failing deployment", &[500]),
    ("Error fetching info on ACL policy", &[404]),
    ("Error fetching token", &[404]),
    ("Error listing ACL tokens", &[403]),
    ("Error promoting deployment", &[500]),
    ("Error querying jobs", &[403, 500]),
    ("Error querying node status", &[403]),
    ("Error querying servers", &[403]),
    ("Error removing peer", &[500]),
    ("Error running system garbage-collection", &[403]),
    ("Error setting scheduler configuration", &[400]),
    ("Error submitting job", &[403, 500]),
    ("Error tagging job version", &[500]),
    ("Error writing ACL policy", &[400]),
    ("Failed to dispatch job", &[500]),
    // Nomad's prefix for all keyring commands.
    ("error", &[500]),
];

/// Whether a rejection must be printed with its status code, to match Nomad's output.
pub(super) fn prints_status_code(context: &str, status: u16) -> bool {
    STATUS_CODE_ERRORS
        .iter()
        .any(|(prefix, statuses)| *prefix == context && statuses.contains(&status))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Cli;

    fn words(text: &str) -> Vec<String> {
        text.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn ignored_flags_belong_to_existing_commands() {
        for path in IGNORED_FLAGS.iter().flat_map(|flags| flags.commands) {
            let program = Cli::command();
            let found =
                path.split(' ').try_fold(&program, |command, name| command.find_subcommand(name));
            assert!(found.is_some(), "{path}");
        }
        with_ignored_flags(Cli::command(), "").debug_assert();
    }

    #[test]
    fn ignored_flags_are_detected() {
        let given_of = |text| {
            ignored_flags_in(
                &with_ignored_flags(Cli::command(), "").try_get_matches_from(words(text)).unwrap(),
            )
        };
        let agent = "stead agent --dev --rejoin --encrypt x";
        assert_eq!(given_of(agent), ["rejoin", "encrypt"]);
        assert!(given_of("stead job run a.hcl").is_empty());
    }

    #[test]
    fn legacy_commands_are_expanded() {
        assert_eq!(
            expand_legacy_command(words("stead node-status -self")),
            words("stead node status -self")
        );
        assert_eq!(expand_legacy_command(words("stead agent-info")), words("stead agent-info"));
    }
}
