//! Nomad's commands that have no meaning in stead, with the reasons. `docs/reference/nomad-compatibility.md`
//! lists them.
//!
//! Pure: no I/O, clock or randomness.

/// A group of commands that stead lacks for one reason.
#[derive(Debug)]
pub(super) struct NotApplicable {
    commands: &'static [&'static str],
    pub(super) reason: &'static str,
    pub(super) hint: Option<&'static str>,
}

const GROUPS: [NotApplicable; 7] = [
    NotApplicable {
        commands: &["operator gossip"],
        reason: "stead's agents do not gossip outside mutual TLS, so there are no gossip keys",
        hint: Some("all traffic between agents uses mutual TLS"),
    },
    NotApplicable {
        commands: &["node identity"],
        reason: "stead's nodes authenticate with certificates, so they have no identity tokens",
        hint: Some("`stead tls cert info` shows a certificate"),
    },
    NotApplicable {
        commands: &["node intro"],
        reason: "stead's nodes join with a join token, so there are no introduction tokens",
        hint: Some("create one with `stead operator join-token`"),
    },
    NotApplicable {
        commands: &["operator raft migrate-backend"],
        reason: "stead always stores its Raft log in SQLite",
        hint: None,
    },
    NotApplicable {
        commands: &["setup consul", "setup vault"],
        reason: "stead has built-in replacements for Consul and Vault, which need no setup",
        hint: Some("configure a real server's JWT auth method with that server's own CLI"),
    },
    NotApplicable {
        commands: &["windows"],
        reason: "stead runs only on Linux",
        hint: Some("`stead setup` installs a systemd service"),
    },
    NotApplicable {
        commands: &[
            "alloc pause",
            "license",
            "operator utilization",
            "quota",
            "recommendation",
            "sentinel",
        ],
        reason: "it belongs to Nomad Enterprise",
        hint: None,
    },
];

/// Returns the command with which `args` (program name first) start, and its group.
pub(super) fn find(args: &[String]) -> Option<(&'static str, &'static NotApplicable)> {
    let is_given = |command: &&&str| {
        let words: Vec<&str> = command.split(' ').collect();
        args.get(1..=words.len()).is_some_and(|given| given == words.as_slice())
    };
    GROUPS.iter().find_map(|group| Some((*group.commands.iter().find(is_given)?, group)))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Cli;

    #[test]
    fn listed_commands_do_not_exist_and_are_documented() {
        let page = stead_testkit::docs::root().join("docs/reference/nomad-compatibility.md");
        let page = std::fs::read_to_string(page).unwrap();
        for command in GROUPS.iter().flat_map(|group| group.commands) {
            let args: Vec<String> =
                format!("stead {command} x").split(' ').map(str::to_owned).collect();
            assert!(Cli::command().try_get_matches_from(&args).is_err(), "{command}");
            assert_eq!(find(&args).map(|(name, _)| name), Some(*command));
            assert!(page.contains(&format!("`{command}`")), "{command}");
        }
        assert!(find(&["stead", "job", "quota"].map(str::to_owned)).is_none());
    }
}
