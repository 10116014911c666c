//! ◆ What has to be done so that stead is installed, or is not: from what was found on the machine to steps in order.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

/// Where the binary goes that was run by hand.
pub const BINARY: &str = "/usr/local/bin/stead";
/// Where Debian's package has it.
pub const PACKAGED: &str = "/usr/bin/stead";
/// The service of that package.
pub const PACKAGED_UNIT: &str = "/usr/lib/systemd/system/stead.service";
/// The service.
pub const UNIT: &str = "/etc/systemd/system/stead.service";
/// The configuration's directory; every `.hcl` and `.json` in it counts.
pub const CONFIG_DIR: &str = "/etc/stead";
/// The file in it that people begin with.
pub const CONFIG: &str = "/etc/stead/stead.hcl";
/// What the agent keeps.
pub const DATA: &str = "/var/lib/stead";
/// The token with which it joins a cluster. It deletes the file when it has.
pub const TOKEN: &str = "/var/lib/stead/join-token";

/// The service's text.
pub const UNIT_TEXT: &str = include_str!("../../systemd/stead.service");
/// Files for other parts of systemd, each with its text: what udev does about the links of allocations, and which modules of the
/// kernel are loaded at boot. Nobody has to be told that they changed.
pub const DROP_INS: [(&str, &str); 2] = [
    ("/etc/udev/rules.d/99-zz-stead.rules", include_str!("../../systemd/99-zz-stead.rules")),
    ("/etc/modules-load.d/stead.conf", include_str!("../../systemd/modules.conf")),
];
/// The configuration to begin with.
pub const CONFIG_TEXT: &str = include_str!("../../systemd/stead.hcl");

/// What the machine is to be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Goal {
    /// One that runs stead, as a cluster of its own or one that it joins.
    Installed(Option<Join>),
    /// One without stead. Its configuration and data stay.
    Removed,
    /// One on which stead has left nothing.
    Purged,
}

/// How it joins a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Join {
    /// A server of the cluster.
    pub server: String,
    /// What `stead operator join-token` made there.
    pub token: String,
    /// Set for one that becomes a server too: where the others reach it.
    pub own_address: Option<IpAddr>,
    /// Whether it runs jobs.
    pub is_client: bool,
}

/// Tokens and keys of registries may stand in the configuration.
const MODE: u32 = 0o640;

impl Join {
    /// What it writes.
    fn written(&self, config: Cow<'static, str>) -> [Step; 2] {
        let text = Cow::Owned(self.token.clone());
        [
            Step::Write { path: CONFIG, text: config, mode: MODE },
            Step::Write { path: TOKEN, text, mode: 0o600 },
        ]
    }

    /// Whether a machine that was to join another server before, and whose configuration nobody has changed, is to follow this one.
    /// A server that has joined stays with its cluster.
    fn is_moved(&self, config: &str, has_joined: bool) -> bool {
        let named =
            config.split_once("retry_join = [\"").and_then(|(_, rest)| rest.split_once('"'));
        let before = named.map(|(server, _)| Self { server: server.to_owned(), ..self.clone() });
        let is_other = before.filter(|before| before.server != self.server);
        (self.own_address.is_none() || !has_joined)
            && is_other.is_some_and(|before| before.config() == config)
    }

    /// The configuration: the usual one, but for the blocks that say what the agent is.
    fn config(&self) -> String {
        let join = format!("\n\n  server_join {{\n    retry_join = [{:?}]\n  }}\n", self.server);
        let (server, client) =
            ("server {\n  enabled = true\n}\n\n", "client {\n  enabled = true\n");
        let (new_server, mut new_client) = match self.own_address {
            Some(address) => {
                let reached =
                    format!("# Where other servers reach this one.\nbind_addr = \"{address}\"\n");
                let api = "addresses {\n  http = \"127.0.0.1\"\n}\n";
                let block = format!("server {{\n  enabled = true{join}}}\n\n");
                (format!("{reached}{api}\n{block}"), client.to_owned())
            }
            None => (String::new(), format!("client {{\n  enabled = true{join}")),
        };
        if !self.is_client {
            new_client = client.replace("true", "false");
        }
        let new_server = format!("tls {{\n  rpc = true\n}}\n\n{new_server}");
        CONFIG_TEXT.replacen(server, &new_server, 1).replacen(client, &new_client, 1)
    }
}

/// What is on the machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Found {
    /// Whether the installed binary is the one that runs.
    pub same_binary: bool,
    /// Whether there is an installed binary.
    pub any_binary: bool,
    /// The unit's text.
    pub unit: Option<String>,
    /// The texts of those [`DROP_INS`] that are there, by path.
    pub drop_ins: BTreeMap<&'static str, String>,
    /// The configuration's text.
    pub config: Option<String>,
    /// Why an agent of this binary would not start with the configuration.
    pub flaw: Option<String>,
    /// Whether Debian's package is installed.
    pub is_packaged: bool,
    /// Whether the agent starts with the machine.
    pub enabled: bool,
    /// Whether it runs.
    pub active: bool,
    /// Whether it has data.
    pub data: bool,
    /// Whether it has joined a cluster, whatever that was.
    pub has_joined: bool,
    /// Whether it has a certificate of the cluster that it is to join.
    pub is_member: bool,
}

/// One thing to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Copy the running binary there.
    Copy(&'static str),
    /// Write a file.
    Write {
        /// Where.
        path: &'static str,
        /// What.
        text: Cow<'static, str>,
        /// Its permissions.
        mode: u32,
    },
    /// Run `systemctl` with these arguments.
    Systemctl(&'static [&'static str]),
    /// End every task of this node. Jobs stay in the agent's data, and run again when it does.
    EndTasks,
    /// Delete a file, or a directory with all that is in it.
    Delete(&'static str),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Copy(to) => write!(f, "copy this program to {to}"),
            Self::Write { path, mode, .. } => write!(f, "write {path} (mode {mode:04o})"),
            Self::Systemctl(arguments) => write!(f, "systemctl {}", arguments.join(" ")),
            Self::EndTasks => f.write_str("end the tasks that run on this machine"),
            Self::Delete(path) => write!(f, "delete {path}"),
        }
    }
}

/// The steps to what is wanted, none when it is so; or why there is no way.
pub fn steps(found: &Found, goal: &Goal) -> Result<Vec<Step>, String> {
    // Where there are both, the service of `setup` hides the package's: that one may be removed.
    if found.is_packaged && (matches!(goal, Goal::Installed(_)) || found.unit.is_none()) {
        return Err("stead is installed as a package: upgrade or remove that with `apt` or `dpkg`"
            .to_owned());
    }
    let mut steps = Vec::new();
    let join = match goal {
        Goal::Installed(join) => join.as_ref(),
        Goal::Removed | Goal::Purged => return Ok(remove(found, *goal == Goal::Purged)),
    };
    let config = join.map_or(Cow::Borrowed(CONFIG_TEXT), |join| join.config().into());
    match (&found.config, join) {
        (Some(other), Some(join)) if join.is_moved(other, found.has_joined) => {
            steps.extend(join.written(config));
        }
        (Some(other), Some(join)) if *other != config => {
            return Err(format!(
                "{CONFIG} is there already, and says something else. To give this machine's own jobs up and join {}, run \
                 `stead setup -remove -purge` first",
                join.server
            ));
        }
        // The token that was there has run out, perhaps, or the server is that of another cluster now.
        (Some(_), Some(join)) if !found.is_member => steps.push(join.written(config)[1].clone()),
        (Some(_), _) => {}
        (None, Some(join)) => steps.extend(join.written(config)),
        (None, None) => steps.push(Step::Write { path: CONFIG, text: config, mode: MODE }),
    }
    install(found, &mut steps);
    match &found.flaw {
        Some(flaw) if !steps.is_empty() => {
            Err(format!("nothing was changed, since the agent would not start: {flaw}"))
        }
        Some(_) | None => Ok(steps),
    }
}

/// Adds what is missing to the steps so far. An agent that runs starts again when anything is new; tasks go on.
fn install(found: &Found, steps: &mut Vec<Step>) {
    if !found.same_binary {
        steps.push(Step::Copy(BINARY));
    }
    for (path, text) in DROP_INS {
        if found.drop_ins.get(path).is_none_or(|there| there != text) {
            steps.push(Step::Write { path, text: text.into(), mode: 0o644 });
        }
    }
    if found.unit.as_deref() != Some(UNIT_TEXT) {
        steps.push(Step::Write { path: UNIT, text: UNIT_TEXT.into(), mode: 0o644 });
        steps.push(Step::Systemctl(&["daemon-reload"]));
    }
    if !found.enabled {
        steps.push(Step::Systemctl(&["enable", "stead"]));
    }
    if !found.active {
        steps.push(Step::Systemctl(&["start", "stead"]));
    } else if !steps.is_empty() {
        steps.push(Step::Systemctl(&["restart", "stead"]));
    }
}

fn remove(found: &Found, purge: bool) -> Vec<Step> {
    let mut steps = Vec::new();
    // One that fails again and again is not active, and yet comes back.
    if found.active || found.unit.is_some() {
        steps.push(Step::Systemctl(&["stop", "stead"]));
    }
    if found.any_binary && found.data {
        steps.push(Step::EndTasks);
    }
    if found.enabled {
        steps.push(Step::Systemctl(&["disable", "stead"]));
    }
    if found.unit.is_some() {
        steps.push(Step::Delete(UNIT));
        steps.push(Step::Systemctl(&["daemon-reload"]));
    }
    steps.extend(found.drop_ins.keys().copied().map(Step::Delete));
    if found.any_binary {
        steps.push(Step::Delete(BINARY));
    }
    if purge && found.config.is_some() {
        steps.push(Step::Delete(CONFIG_DIR));
    }
    if purge && found.data {
        steps.push(Step::Delete(DATA));
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    fn installed() -> Found {
        Found {
            same_binary: true,
            any_binary: true,
            drop_ins: DROP_INS.map(|(path, text)| (path, text.to_owned())).into(),
            unit: Some(UNIT_TEXT.to_owned()),
            config: Some(CONFIG_TEXT.to_owned()),
            flaw: None,
            is_packaged: false,
            enabled: true,
            active: true,
            data: true,
            has_joined: true,
            is_member: true,
        }
    }

    fn alone(found: &Found) -> Vec<Step> {
        steps(found, &Goal::Installed(None)).unwrap()
    }

    #[test]
    fn what_is_installed_needs_nothing() {
        assert_eq!(alone(&installed()), []);
        assert_eq!(remove(&Found::default(), true), []);
    }

    #[test]
    fn a_box_that_joins_says_where_and_shows_its_token_to_nobody() {
        let join = Join {
            server: "10.0.0.1".to_owned(),
            token: "abc".to_owned(),
            own_address: None,
            is_client: true,
        };
        let goal = Goal::Installed(Some(join.clone()));
        let first = steps(&Found::default(), &goal).unwrap();
        let shown: Vec<String> = first.iter().take(2).map(Step::to_string).collect();
        let writes = [
            "write /etc/stead/stead.hcl (mode 0640)",
            "write /var/lib/stead/join-token (mode 0600)",
        ];
        assert_eq!(shown, writes);
        let config = join.config();
        assert!(!config.contains("server {") && !config.contains("abc"), "{config}");
        assert!(
            config.contains("enabled = true\n\n  server_join {\n    retry_join = [\"10.0.0.1\"]")
        );
        let joined = Found { config: Some(config), ..installed() };
        assert_eq!(steps(&joined, &goal).unwrap(), [], "once is enough");
        let refused = Found { is_member: false, ..joined.clone() };
        let again: Vec<String> =
            steps(&refused, &goal).unwrap().iter().map(Step::to_string).collect();
        assert_eq!(again, [writes[1], "systemctl restart stead"]);
        let moved = Join { server: "10.0.0.9".to_owned(), ..join.clone() };
        let moves = steps(&joined, &Goal::Installed(Some(moved))).unwrap();
        let shown: Vec<String> = moves.iter().map(Step::to_string).collect();
        assert_eq!(shown, [&writes[..], &["systemctl restart stead"]].concat());
        assert!(steps(&installed(), &goal).unwrap_err().contains("says something else"));
        let own_address = Some("10.0.0.2".parse().unwrap());
        let server = Join { own_address, ..join.clone() };
        let wrong = Join { server: "10.0.0.7".to_owned(), ..server.clone() }.config();
        let (config, server) = (Some(wrong), Goal::Installed(Some(server)));
        let failed = Found { config, has_joined: false, is_member: false, ..installed() };
        assert_eq!(steps(&failed, &server).unwrap().len(), 3, "a wrong address is no fate");
        assert!(steps(&Found { has_joined: true, ..failed }, &server).is_err());
        let config = Join { own_address, is_client: false, ..join }.config();
        assert!(
            config.contains("bind_addr = \"10.0.0.2\"\n")
                && config.contains("server {\n  enabled = true\n\n")
        );
        assert!(config.contains("client {\n  enabled = false\n"), "{config}");
    }

    #[test]
    fn a_bare_machine_gets_everything_in_an_order_that_works() {
        let steps: Vec<String> = alone(&Found::default()).iter().map(Step::to_string).collect();
        assert_eq!(
            steps,
            [
                "write /etc/stead/stead.hcl (mode 0640)",
                "copy this program to /usr/local/bin/stead",
                "write /etc/udev/rules.d/99-zz-stead.rules (mode 0644)",
                "write /etc/modules-load.d/stead.conf (mode 0644)",
                "write /etc/systemd/system/stead.service (mode 0644)",
                "systemctl daemon-reload",
                "systemctl enable stead",
                "systemctl start stead",
            ]
        );
    }

    #[test]
    fn a_new_binary_is_an_upgrade_and_the_owners_settings_stay() {
        let found = Found { same_binary: false, ..installed() };
        let restart = Step::Systemctl(&["restart", "stead"]);
        assert_eq!(alone(&found), [Step::Copy(BINARY), restart]);
    }

    #[test]
    fn an_agent_that_runs_is_not_given_up_for_one_that_would_not() {
        let found = Found { flaw: Some("a.hcl:1:9".to_owned()), ..installed() };
        assert_eq!(alone(&found), []);
        let found = Found { same_binary: false, ..found };
        assert!(steps(&found, &Goal::Installed(None)).unwrap_err().contains("a.hcl:1:9"));
        let stop = Step::Systemctl(&["stop", "stead"]);
        assert_eq!(steps(&Found { active: false, ..found }, &Goal::Removed).unwrap()[0], stop);
    }

    #[test]
    fn what_a_package_installed_is_left_to_it() {
        let both = Found { is_packaged: true, ..installed() };
        let package = Found { unit: None, any_binary: false, ..both.clone() };
        for goal in [Goal::Installed(None), Goal::Removed, Goal::Purged] {
            assert!(steps(&package, &goal).unwrap_err().contains("as a package"));
        }
        assert!(steps(&both, &Goal::Removed).unwrap().contains(&Step::Delete(UNIT)));
    }

    #[test]
    fn tasks_end_while_there_is_still_something_that_can_end_them() {
        let steps = remove(&installed(), false);
        let at = |step: &Step| steps.iter().position(|s| s == step);
        let end = at(&Step::EndTasks).unwrap();
        assert!(at(&Step::Systemctl(&["stop", "stead"])).unwrap() < end);
        assert!(end < at(&Step::Delete(BINARY)).unwrap());
        assert!(at(&Step::Delete(DATA)).is_none() && at(&Step::Delete(CONFIG_DIR)).is_none());
        assert_eq!(remove(&installed(), true).last(), Some(&Step::Delete(DATA)));
    }
}
