//! Computes the ordered steps that install, upgrade or remove stead, from the host's current state.
//! Pure: no I/O, clock or randomness.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use stead_sys::escape::HclString;

#[doc(hidden)]
pub use crate::compat::setup_plan::*;

/// Path that `setup` installs the binary to.
pub const BINARY: &str = "/usr/local/bin/stead";
/// Path of the binary in the Debian package.
pub const PACKAGED: &str = "/usr/bin/stead";
/// Path of the Debian package's systemd unit.
pub const PACKAGED_UNIT: &str = "/usr/lib/systemd/system/stead.service";
/// Path of the systemd unit that `setup` installs.
pub const UNIT: &str = "/etc/systemd/system/stead.service";
/// Configuration directory. The agent loads every `.hcl` and `.json` file in it.
pub const CONFIG_DIR: &str = "/etc/stead";
/// Main configuration file.
pub const CONFIG: &str = "/etc/stead/stead.hcl";
/// Configuration file with `acl.admin_user`.
pub(crate) const ADMIN_USER_CONFIG: &str = "/etc/stead/admin-user.hcl";
/// The agent's data directory.
pub const DATA: &str = "/var/lib/stead";
/// File that holds the join token. The agent deletes it after joining.
pub const TOKEN: &str = "/var/lib/stead/join-token";

/// Content of the systemd unit.
pub const UNIT_TEXT: &str = include_str!("../../../systemd/stead.service");
/// Paths and contents of the udev rules for allocation links and of the kernel module list.
/// Changing them needs no reload.
pub const DROP_INS: [(&str, &str); 2] = [
    ("/etc/udev/rules.d/99-zz-stead.rules", include_str!("../../../systemd/99-zz-stead.rules")),
    ("/etc/modules-load.d/stead.conf", include_str!("../../../systemd/modules.conf")),
];
/// Content of the default configuration file.
pub const CONFIG_TEXT: &str = include_str!("../../../systemd/stead.hcl");

/// Desired state of the host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Goal {
    /// Installed and running, either standalone or joined to a cluster.
    Installed(Option<Join>),
    /// Uninstalled, with configuration and data kept.
    Removed,
    /// Uninstalled, with configuration and cluster state deleted.
    Purged,
}

/// Settings for joining an existing cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Join {
    /// Address of a server in the cluster.
    pub server: String,
    /// Token from `stead operator join-token`.
    pub token: String,
    /// Address at which other servers reach this host. Set only when joining as a server.
    pub own_address: Option<IpAddr>,
    /// Whether to enable the client role.
    pub is_client: bool,
}

/// Mode of the configuration file, which may contain tokens and registry credentials.
pub(super) const CONFIG_MODE: u32 = 0o640;

impl Join {
    /// Returns the steps that write the configuration and the token file.
    fn write_steps(&self, config: Cow<'static, str>) -> [Step; 2] {
        let text = Cow::Owned(self.token.clone());
        [
            Step::Write { path: CONFIG, text: config, mode: CONFIG_MODE },
            Step::Write { path: TOKEN, text, mode: 0o600 },
        ]
    }

    /// Whether `config` is an unedited join configuration for another address or with fewer roles,
    /// and so may be replaced. A server that has already joined never switches clusters.
    fn replaces(&self, config: &str, has_joined: bool) -> bool {
        let named =
            config.split_once("retry_join = [\"").and_then(|(_, rest)| rest.split_once('"'));
        let server = named.map_or("", |(server, _)| server);
        let roles =
            [(None, self.is_client), (self.own_address, false), (self.own_address, self.is_client)];
        roles.into_iter().any(|(own_address, is_client)| {
            let old = Self { server: server.to_owned(), own_address, is_client, ..self.clone() };
            let may_change = own_address.is_none() || !has_joined || server == self.server;
            may_change && old != *self && same_settings(&old.config(), config)
        })
    }

    /// Returns the default configuration with the role blocks replaced for joining.
    fn config(&self) -> String {
        let join =
            format!("\n\n  server_join {{\n    retry_join = [{}]\n  }}\n", HclString(&self.server));
        let (server, client) =
            ("server {\n  enabled = true\n}\n\n", "client {\n  enabled = true\n");
        let (new_server, mut new_client) = match self.own_address {
            Some(address) => {
                let reached = format!(
                    "# Address at which the other servers reach this one.\nbind_addr = \"{address}\"\n"
                );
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

/// Compares two configuration files, ignoring blank lines and comment lines: each version writes
/// its own comments, and must recognize the files of earlier versions.
fn same_settings(one: &str, other: &str) -> bool {
    fn settings(text: &str) -> impl Iterator<Item = &str> {
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
    }
    settings(one).eq(settings(other))
}

/// Current state of the installation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the fields are independent facts")]
pub struct InstalledState {
    /// Whether the installed binary is identical to the running one.
    pub same_binary: bool,
    /// Whether a binary is installed.
    pub any_binary: bool,
    /// Content of the installed systemd unit.
    pub unit: Option<String>,
    /// Contents of the installed [`DROP_INS`], by path.
    pub drop_ins: BTreeMap<&'static str, String>,
    /// Content of the main configuration file.
    pub config: Option<String>,
    /// The error that would stop this binary's agent from starting with the installed
    /// configuration.
    pub flaw: Option<String>,
    /// Whether the Debian package is installed.
    pub is_packaged: bool,
    /// Whether the service starts at boot.
    pub enabled: bool,
    /// Whether the service is running.
    pub active: bool,
    /// Whether the data directory exists.
    pub data: bool,
    /// Whether the agent has joined any cluster.
    pub has_joined: bool,
    /// Whether the agent has a certificate from the cluster that it should join.
    pub is_member: bool,
}

impl InstalledState {
    /// A mask is an empty unit, or a symlink to `/dev/null`.
    pub(crate) fn is_masked(&self) -> bool {
        self.unit.as_deref() == Some("")
    }

    fn has_own_unit(&self) -> bool {
        let command = format!("{BINARY} agent -config {CONFIG_DIR}");
        self.unit.as_ref().is_some_and(|unit| unit.contains(&command))
    }

    pub(super) fn has_foreign_unit(&self) -> bool {
        self.unit.is_some() && !self.is_masked() && !self.has_own_unit()
    }
}

/// One installation or removal action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Copy the running binary to this path.
    Copy(&'static str),
    /// Write a file.
    Write {
        /// Destination path.
        path: &'static str,
        /// File content.
        text: Cow<'static, str>,
        /// Permission bits.
        mode: u32,
    },
    /// Run `systemctl` with these arguments.
    Systemctl(&'static [&'static str]),
    /// Stop all tasks on this node. Jobs remain in the data directory and run again when the agent
    /// next starts.
    EndTasks,
    /// Delete a file, or [`DATA`] or [`CONFIG_DIR`] except for volume data.
    Delete(&'static str),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Copy(to) => write!(f, "copy this binary to {to}"),
            Self::Write { path, mode, .. } => write!(f, "write {path} (mode {mode:04o})"),
            Self::Systemctl(arguments) => write!(f, "systemctl {}", arguments.join(" ")),
            Self::EndTasks => f.write_str("stop all tasks on this host"),
            Self::Delete(path) => write!(f, "delete {path}"),
        }
    }
}

/// Returns the steps that reach `goal`, which are empty if it is already met, or the reason why it
/// cannot be reached.
pub fn steps(found: &InstalledState, goal: &Goal) -> Result<Vec<Step>, String> {
    steps_with_settings(found, goal, Vec::new())
}

/// Returns the step that makes `user` the admin user, if `current`, the content of
/// [`ADMIN_USER_CONFIG`], does not already.
pub(crate) fn admin_user_step(user: &str, current: Option<&str>) -> Option<Step> {
    if user == "root" {
        return current.map(|_| Step::Delete(ADMIN_USER_CONFIG));
    }
    let text = format!(
        "# This user runs stead commands without a token, and so can gain root access.\n\
         acl {{\n  admin_user = {}\n}}\n",
        HclString(user)
    );
    let is_set = current.is_some_and(|current| same_settings(current, &text));
    (!is_set).then(|| Step::Write { path: ADMIN_USER_CONFIG, text: text.into(), mode: CONFIG_MODE })
}

/// Returns the step that records the choice of no admin user, so that `setup` does not take a
/// packaged installation for a new one.
pub(crate) fn root_only_step(current: Option<&str>) -> Option<Step> {
    let text = "# Only root runs stead commands without a token.\n";
    (current != Some(text)).then(|| Step::Write {
        path: ADMIN_USER_CONFIG,
        text: text.into(),
        mode: CONFIG_MODE,
    })
}

/// Like [`steps`]. An installation also performs `settings`, which change configuration files.
pub(crate) fn steps_with_settings(
    found: &InstalledState,
    goal: &Goal,
    settings: Vec<Step>,
) -> Result<Vec<Step>, String> {
    check_ownership(found, goal)?;
    let mut steps = Vec::new();
    let join = match goal {
        Goal::Installed(join) => join.as_ref(),
        Goal::Removed | Goal::Purged => return Ok(remove(found, *goal == Goal::Purged)),
    };
    let config = join.map_or(Cow::Borrowed(CONFIG_TEXT), |join| join.config().into());
    match (&found.config, join) {
        (Some(other), Some(join)) if join.replaces(other, found.has_joined) => {
            steps.extend(join.write_steps(config));
        }
        (Some(other), Some(join)) if !same_settings(other, &config) => {
            return Err(format!(
                "{CONFIG} already exists with a different configuration\nhint: to join {}, name \
                 all roles that this host has (-server, -client), or move your own settings to \
                 another file in {CONFIG_DIR}, rename this one to `stead.hcl.old`, and repeat the \
                 command; the node keeps its volumes",
                join.server
            ));
        }
        // The previous token may have expired, or the server may now belong to another cluster.
        (Some(_), Some(join)) if !found.is_member => {
            steps.push(join.write_steps(config)[1].clone());
        }
        (Some(_), _) => {}
        (None, Some(join)) => steps.extend(join.write_steps(config)),
        (None, None) => steps.push(Step::Write { path: CONFIG, text: config, mode: CONFIG_MODE }),
    }
    steps.extend(settings);
    if !found.is_packaged {
        install(found, &mut steps);
    }
    if !found.is_masked() {
        activate(found, join.is_some(), &mut steps);
    } else if steps.is_empty() || join.is_some() {
        return Err("the service is masked\nhint: run `sudo systemctl unmask stead`".to_owned());
    }
    match &found.flaw {
        Some(flaw) if !steps.is_empty() => {
            Err(format!("nothing was changed, because the agent would fail to start: {flaw}"))
        }
        Some(_) | None => Ok(steps),
    }
}

/// Fails if `goal` would change an installation that `setup` did not create.
fn check_ownership(found: &InstalledState, goal: &Goal) -> Result<(), String> {
    // If both are installed, the unit from `setup` shadows the package's unit and may be removed.
    let suits_package = match goal {
        Goal::Installed(_) => !found.has_own_unit(),
        Goal::Removed => found.has_own_unit(),
        Goal::Purged => false,
    };
    if found.is_packaged && !suits_package {
        Err("stead is installed as a package\nhint: upgrade or remove it with `apt` or `dpkg`"
            .to_owned())
    } else if !found.is_packaged && found.has_foreign_unit() {
        Err(format!(
            "nothing was changed, because setup did not install {UNIT}\n\
             hint: remove that unit first; on NixOS, see docs/guides/nixos.md"
        ))
    } else {
        Ok(())
    }
}

/// Appends the steps that run the service. A running agent is restarted if anything changed; its
/// tasks keep running. A change other than a join leaves a disabled service disabled.
fn activate(found: &InstalledState, is_join: bool, steps: &mut Vec<Step>) {
    let is_changed = !steps.is_empty();
    let is_upgrade = is_changed && !is_join && (found.is_packaged || found.unit.is_some());
    if !found.enabled && !is_upgrade {
        steps.push(Step::Systemctl(&["enable", "stead"]));
    }
    if found.active && is_changed {
        steps.push(Step::Systemctl(&["restart", "stead"]));
    } else if !found.active && (found.enabled || !is_upgrade) {
        steps.push(Step::Systemctl(&["start", "stead"]));
    }
}

/// Appends the steps for the files that are missing or outdated.
fn install(found: &InstalledState, steps: &mut Vec<Step>) {
    if !found.same_binary {
        steps.push(Step::Copy(BINARY));
    }
    for (path, text) in DROP_INS {
        if found.drop_ins.get(path).is_none_or(|installed| installed != text) {
            steps.push(Step::Write { path, text: text.into(), mode: 0o644 });
        }
    }
    if found.unit.as_deref() != Some(UNIT_TEXT) && !found.is_masked() {
        steps.push(Step::Write { path: UNIT, text: UNIT_TEXT.into(), mode: 0o644 });
        steps.push(Step::Systemctl(&["daemon-reload"]));
    }
}

fn remove(found: &InstalledState, purge: bool) -> Vec<Step> {
    let mut steps = Vec::new();
    // A crash-looping service is not active, but systemd would still restart it.
    if found.active || found.has_own_unit() {
        steps.push(Step::Systemctl(&["stop", "stead"]));
    }
    if found.any_binary && found.data {
        steps.push(Step::EndTasks);
    }
    if found.enabled {
        steps.push(Step::Systemctl(&["disable", "stead"]));
    }
    if found.has_own_unit() {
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

    fn installed() -> InstalledState {
        InstalledState {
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

    fn standalone_steps(found: &InstalledState) -> Vec<Step> {
        steps(found, &Goal::Installed(None)).unwrap()
    }

    #[test]
    fn a_goal_that_is_met_needs_no_steps() {
        assert_eq!(standalone_steps(&installed()), []);
        assert_eq!(remove(&InstalledState::default(), true), []);
    }

    #[test]
    fn joining_writes_the_server_address_and_a_private_token_file() {
        let join = Join {
            server: "10.0.0.1".to_owned(),
            token: "abc".to_owned(),
            own_address: None,
            is_client: true,
        };
        let goal = Goal::Installed(Some(join.clone()));
        let first = steps(&InstalledState::default(), &goal).unwrap();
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
        let joined = InstalledState { config: Some(config), ..installed() };
        assert_eq!(steps(&joined, &goal).unwrap(), [], "joining is idempotent");
        let refused = InstalledState { is_member: false, ..joined.clone() };
        let again: Vec<String> =
            steps(&refused, &goal).unwrap().iter().map(Step::to_string).collect();
        assert_eq!(again, [writes[1], "systemctl restart stead"]);
        let moved = Join { server: "10.0.0.9".to_owned(), ..join.clone() };
        let moves = steps(&joined, &Goal::Installed(Some(moved))).unwrap();
        let shown: Vec<String> = moves.iter().map(Step::to_string).collect();
        assert_eq!(shown, [&writes[..], &["systemctl restart stead"]].concat());
        assert!(steps(&installed(), &goal).unwrap_err().contains("a different configuration"));
        let own_address = Some("10.0.0.2".parse().unwrap());
        let server = Join { own_address, ..join.clone() };
        let wrong = Join { server: "10.0.0.7".to_owned(), ..server.clone() }.config();
        let (config, server) = (Some(wrong), Goal::Installed(Some(server)));
        let failed = InstalledState { config, has_joined: false, is_member: false, ..installed() };
        assert_eq!(steps(&failed, &server).unwrap().len(), 3, "a wrong address can be corrected");
        assert!(steps(&InstalledState { has_joined: true, ..failed }, &server).is_err());
        let config = Join { own_address, is_client: false, ..join }.config();
        assert!(
            config.contains("bind_addr = \"10.0.0.2\"\n")
                && config.contains("server {\n  enabled = true\n\n")
        );
        assert!(config.contains("client {\n  enabled = false\n"), "{config}");
    }

    #[test]
    fn a_join_configuration_with_other_comments_is_recognized() {
        let join = |server: &str| Join {
            server: server.to_owned(),
            token: "token".to_owned(),
            own_address: None,
            is_client: true,
        };
        let plan = |config: &str, server| {
            let found = InstalledState { config: Some(config.to_owned()), ..installed() };
            steps(&found, &Goal::Installed(Some(join(server))))
        };
        let older = join("10.0.0.1").config().replace("# ", "# Older wording.\n\n# ");
        assert_eq!(plan(&older, "10.0.0.1").unwrap(), []);
        assert_eq!(plan(&older, "10.0.0.9").unwrap().len(), 3, "the host follows its server");
        assert!(plan(&(older + "name = \"edited\"\n"), "10.0.0.9").is_err());
    }

    #[test]
    fn a_fresh_host_gets_all_steps_in_order() {
        let steps: Vec<String> =
            standalone_steps(&InstalledState::default()).iter().map(Step::to_string).collect();
        assert_eq!(
            steps,
            [
                "write /etc/stead/stead.hcl (mode 0640)",
                "copy this binary to /usr/local/bin/stead",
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
    fn a_change_of_the_admin_user_restarts_the_agent() {
        let write = admin_user_step("ada", None).unwrap();
        let Step::Write { text, .. } = write.clone() else { panic!("{write}") };
        assert_eq!(admin_user_step("ada", Some(&text)), None);
        assert_eq!(admin_user_step("root", None), None);
        assert_eq!(admin_user_step("root", Some(&text)), Some(Step::Delete(ADMIN_USER_CONFIG)));
        let steps = steps_with_settings(&installed(), &Goal::Installed(None), vec![write.clone()]);
        assert_eq!(steps.unwrap(), [write, Step::Systemctl(&["restart", "stead"])]);
    }

    #[test]
    fn an_upgrade_keeps_the_configuration() {
        let found = InstalledState { same_binary: false, ..installed() };
        let restart = Step::Systemctl(&["restart", "stead"]);
        assert_eq!(standalone_steps(&found), [Step::Copy(BINARY), restart]);
    }

    #[test]
    fn an_upgrade_is_rejected_if_the_new_agent_would_not_start() {
        let found = InstalledState { flaw: Some("a.hcl:1:9".to_owned()), ..installed() };
        assert_eq!(standalone_steps(&found), []);
        let found = InstalledState { same_binary: false, ..found };
        assert!(steps(&found, &Goal::Installed(None)).unwrap_err().contains("a.hcl:1:9"));
        let stop = Step::Systemctl(&["stop", "stead"]);
        assert_eq!(
            steps(&InstalledState { active: false, ..found }, &Goal::Removed).unwrap()[0],
            stop
        );
    }

    #[test]
    fn a_packaged_installation_is_left_alone() {
        let both = InstalledState { is_packaged: true, ..installed() };
        let package = InstalledState { unit: None, any_binary: false, ..both.clone() };
        assert_eq!(standalone_steps(&package), []);
        assert!(steps(&both, &Goal::Purged).is_err());
        for goal in [Goal::Removed, Goal::Purged] {
            assert!(steps(&package, &goal).unwrap_err().contains("as a package"));
        }
        assert!(steps(&both, &Goal::Removed).unwrap().contains(&Step::Delete(UNIT)));
    }

    #[test]
    fn an_upgrade_keeps_a_service_disabled_or_masked() {
        let off =
            InstalledState { same_binary: false, enabled: false, active: false, ..installed() };
        assert_eq!(standalone_steps(&off), [Step::Copy(BINARY)]);
        let masked = InstalledState { unit: Some(String::new()), ..off };
        assert_eq!(standalone_steps(&masked), [Step::Copy(BINARY)]);
    }

    #[test]
    fn a_foreign_unit_is_left_alone() {
        let unit = Some("[Service]\nExecStart=/opt/stead agent\n".to_owned());
        let found = InstalledState { unit, ..installed() };
        for goal in [Goal::Installed(None), Goal::Removed, Goal::Purged] {
            assert!(steps(&found, &goal).unwrap_err().contains("did not install"));
        }
    }

    #[test]
    fn tasks_are_stopped_before_the_binary_is_deleted() {
        let steps = remove(&installed(), false);
        let at = |step: &Step| steps.iter().position(|s| s == step);
        let end = at(&Step::EndTasks).unwrap();
        assert!(at(&Step::Systemctl(&["stop", "stead"])).unwrap() < end);
        assert!(end < at(&Step::Delete(BINARY)).unwrap());
        assert!(at(&Step::Delete(DATA)).is_none() && at(&Step::Delete(CONFIG_DIR)).is_none());
        assert_eq!(remove(&installed(), true).last(), Some(&Step::Delete(DATA)));
    }
}
