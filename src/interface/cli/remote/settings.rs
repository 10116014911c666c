//! Copies a server's settings, and the files that they name, to a host that joins it.
//!
//! A setting or a file that the host already has is never replaced, so a copy can be repeated.

use std::net::SocketAddr;
use std::path::Path;

use serde_json::Value;
use stead_api_client::v1;
use stead_config::flat::RETIRED_FILE;
use stead_remote::shell::Shell;
use stead_remote::{Destination, RemoteError};
use stead_sys::escape::{HclKey, HclValue, ShellWord};
use stead_view::access::AccessReport;

use super::{Login, failed, interfaces};
use crate::exit::Failure;
use crate::output;

/// Sorts before the host's own files, which therefore override it.
const FILE: &str = "/etc/stead/00-copied.hcl";
/// Prints the name and the text of each configuration file, each after a NUL.
const READ: &str = "for file in /etc/stead/*.hcl /etc/stead/*.json; do [ ! -f \"$file\" ] || \
    { printf '\\0%s\\0' \"$file\"; cat \"$file\"; } || exit; done";
/// The settings that `setup` writes. In all these lists, a block stands for its settings.
const OF_SETUP: &str = "acl.enabled addresses.rpc tls.rpc server.enabled server.bootstrap_expect \
    server.server_join server.retry_join server.start_join client.enabled client.servers \
    client.server_join";
/// The settings that describe a machine.
const OF_HOST: &str = "name bind_addr addresses advertise data_dir acl.admin_user mesh.advertise \
    mesh.mtu mesh.backend client.state_dir client.alloc_dir client.host_volumes_dir \
    client.bridge_network_subnet client.bridge_network_subnet_ipv6 \
    client.cgroup_parent client.cpu_total_compute client.memory_total_mb client.disk_total_mb \
    client.disk_free_mb client.reserved.cores";
/// The settings that distinguish a node from the others.
const OF_NODE: &str = "tls ports consul log_file client.host_volume client.host_network \
    client.network_interface client.meta client.node_class client.node_pool client.reserved";
/// The settings that only servers need. They include credentials.
const OF_SERVER: &str = "server acl autoscaler ingress.acme vault.token";
/// Endings of the settings that name files or directories which the agent reads.
const FILE_SETTINGS: &str =
    "_file _files .command .ca_path .policy_dir _plugin_dir .cni_config_dir .auth.config";

pub(super) type Setting = (Vec<String>, Value);

/// The role of the host that gets the settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Client,
    Server,
    /// It replaces the server.
    Successor,
}

impl Scope {
    fn includes(self, path: &[String]) -> bool {
        let excluded: &[&str] = match self {
            Self::Client => &[OF_SETUP, OF_HOST, OF_NODE, OF_SERVER],
            Self::Server => &[OF_SETUP, OF_HOST, OF_NODE],
            Self::Successor => &[OF_SETUP, OF_HOST],
        };
        !excluded.iter().any(|list| is_in(list, path))
    }
}

pub(super) fn is_in(list: &str, path: &[String]) -> bool {
    let name = path.join(".") + ".";
    list.split(' ').any(|block| name.starts_with(&format!("{block}.")))
}

/// Returns the settings in a host's `/etc/stead`.
pub(super) fn read(host: &Destination, shell: &mut Shell) -> Result<Vec<Setting>, Failure> {
    let text = shell.output("read the configuration", READ).map_err(failed(host))? + "\n";
    let mut parts = text.split('\0').skip(1).map(str::to_owned);
    let mut files: Vec<_> = std::iter::from_fn(|| parts.next().zip(parts.next())).collect();
    files.sort();
    stead_config::flat::settings(&files)
        .map_err(|error| Failure::with_context(&host.to_string(), &error))
}

pub(super) fn find<'a>(all: &'a [Setting], name: &str) -> Option<&'a Value> {
    all.iter().find(|(path, _)| path.join(".") == name).map(|(_, value)| value)
}

/// Returns whether an entry point listens on an address that no other host has.
fn binds_own_address((path, value): &Setting) -> bool {
    let address = value.as_str().and_then(|it| it.parse::<SocketAddr>().ok());
    is_in("ingress.entry_point", path)
        && address.is_some_and(|it| !it.ip().is_unspecified() && !it.ip().is_loopback())
}

/// Whether a copy of a setting would keep the host from following later changes. Those of `acme` are
/// copied, because other settings are valid only with them.
fn is_inherited((path, _): &Setting) -> bool {
    is_in("ingress", path)
        && !is_in("ingress.acme", path)
        && stead_config::shared::is_shared(&path[1..])
}

/// Whether the cluster's `ingress` settings are those of `server`.
fn is_source(server: &mut Login) -> bool {
    let Ok(report) = server.get_now(v1::ingress().read_as::<AccessReport>()) else { return false };
    let is_named =
        |name: &str| name.rsplit_once('.').is_some_and(|it| it.0 == report.settings_source);
    server.get_now(v1::agent()).is_ok_and(|it| is_named(&it.member.name))
}

fn data_dir(all: &[Setting]) -> String {
    let dir = find(all, "data_dir").and_then(Value::as_str).filter(|it| !it.is_empty());
    ShellWord(dir.unwrap_or(stead_config::DATA_DIR)).to_string()
}

/// Returns the absolute paths that the setting `name` makes the agent read, as shell words.
fn named_files(name: &str, value: &Value) -> Vec<String> {
    let is_input = name != "log_file" && FILE_SETTINGS.split(' ').any(|end| name.ends_with(end));
    match value {
        Value::String(path) if is_input && Path::new(path).is_absolute() => {
            vec![ShellWord(&format!(".{path}")).to_string()]
        }
        Value::Array(list) => list.iter().flat_map(|it| named_files(name, it)).collect(),
        Value::Object(map) => {
            map.iter().flat_map(|(key, it)| named_files(&format!("{name}.{key}"), it)).collect()
        }
        _ => Vec::new(),
    }
}

/// Writes `settings`, whose first `depth` names are those of the enclosing blocks, as HCL.
fn render(settings: &[Setting], depth: usize) -> String {
    let (mut text, indent) = (String::new(), "  ".repeat(depth));
    let is_inner = |it: &Setting| it.0.len() > depth + 1;
    for block in settings.chunk_by(|a, b| is_inner(a) && is_inner(b) && a.0[depth] == b.0[depth]) {
        let name = HclKey(&block[0].0[depth]).to_string();
        let rest = if is_inner(&block[0]) {
            format!("{{\n{}{indent}}}", render(block, depth + 1))
        } else {
            format!("= {}", HclValue(&block[0].1))
        };
        text.extend([indent.as_str(), &name, " ", &rest, "\n"]);
    }
    text
}

/// The part of a server's configuration that a host lacks.
#[derive(Default)]
pub(super) struct Transfer {
    pub(super) copied: Vec<Setting>,
    omitted: Vec<Setting>,
    /// The restrictions that close ports on the host, with the reasons.
    notes: Vec<String>,
    /// Commands for the host, each with its stdin.
    steps: Vec<(String, String)>,
}

impl Transfer {
    /// Reads both hosts, and changes neither. With `inherits`, the host can follow the cluster's settings.
    pub(super) fn plan(
        server: &mut Login,
        host: &Destination,
        shell: &mut Shell,
        scope: Scope,
        inherits: bool,
    ) -> Result<Self, Failure> {
        let own = read(host, shell)?;
        let test = format!("test -e {}/tls/cert.pem && test ! -e {RETIRED_FILE}", data_dir(&own));
        let has_joined = shell.run(&test, &mut |_| {}).map_err(failed(host))? == 0;
        if has_joined && scope != Scope::Successor {
            return Ok(Self::default());
        }
        let all = read(&server.host, &mut server.shell)?;
        let is_missing =
            |it: &&Setting| !is_in(OF_SETUP, &it.0) && own.iter().all(|own| own.0 != it.0);
        let (copied, omitted) =
            all.iter().filter(is_missing).cloned().partition(|it| scope.includes(&it.0));
        let mut plan = Self { copied, omitted, ..Self::default() };
        if scope == Scope::Successor {
            plan.notes = interfaces::check(&mut plan.copied, server, host, shell)?;
        } else if let Some(setting) = interfaces::without_public_ports(&all, &own)
            && interfaces::public_interface(
                &all,
                &interfaces::read(&server.host, &mut server.shell)?,
            )
            .is_none()
        {
            plan.copied.push(setting);
        }
        if let Some((path, _)) = plan.copied.iter().find(|it| binds_own_address(it)) {
            return Err(Failure::new(format!(
                "`{}` is an address of {}",
                path.join("."),
                server.host
            ))
            .hint(format!("set it in /etc/stead on {host} first")));
        }
        let files = plan.copied.iter().flat_map(|(path, it)| named_files(&path.join("."), it));
        let files = files.collect::<Vec<_>>().join(" ");
        plan.add_files(server, "/", "/", &files)?;
        plan.add_files(server, &data_dir(&all), &data_dir(&own), "host_volume_plugins")?;
        if scope == Scope::Successor {
            plan.add_volumes(server)?;
            plan.add_defaults(server, &all, &own)?;
        }
        if inherits && plan.copied.iter().any(is_inherited) && is_source(server) {
            plan.copied.retain(|it| !is_inherited(it));
        }
        if !plan.copied.is_empty() {
            // One command, so that an interruption cannot skip the restart.
            let restart =
                if has_joined { " && stead setup -check && systemctl restart stead" } else { "" };
            let text =
                format!("\n# Copied from {}. The other files override this one.\n", server.host);
            plan.steps.push((
                format!("umask 027 && cat >>{FILE}{restart}"),
                text + &render(&plan.copied, 0),
            ));
        }
        Ok(plan)
    }

    /// Adds those of `names` that exist in the server's directory `from`. All are shell words.
    fn add_files(
        &mut self,
        server: &mut Login,
        from: &str,
        to: &str,
        names: &str,
    ) -> Result<(), Failure> {
        let pack = format!(
            "cd {from} || exit; set --; for name in {names}; do [ ! -e \"$name\" ] || \
             set -- \"$@\" \"$name\"; done; [ $# = 0 ] || tar -ch \"$@\" | base64"
        );
        let archive = server.output("read the configuration's files", &pack)?;
        if !archive.is_empty() {
            let unpack = format!(
                "mkdir -p -m 711 {to} && umask 077 && base64 -d | \
                 tar -xp --skip-old-files -C {to}"
            );
            self.steps.push((unpack, archive));
        }
        Ok(())
    }

    /// Adds the directories of the static volumes. A move does not fill a shared one, and an empty
    /// directory must not stand in for that.
    fn add_volumes(&mut self, server: &mut Login) -> Result<(), Failure> {
        for (path, value) in self.copied.iter().filter(|it| is_in("client.host_volume", &it.0)) {
            let name = path.join(".");
            let Some((volume, dir)) = name.strip_suffix(".path").zip(value.as_str()) else {
                continue;
            };
            let dir = ShellWord(dir);
            let test = format!("test -d {dir} && df --local {dir}");
            if find(&self.copied, &format!("{volume}.shared")).is_none_or(|it| it == false)
                && server.shell.run(&test, &mut |_| {}).map_err(failed(&server.host))? == 0
            {
                self.steps.push((format!("mkdir -p {dir}"), String::new()));
            }
        }
        Ok(())
    }

    /// Keeps the behavior that a new installation would change.
    fn add_defaults(
        &mut self,
        server: &mut Login,
        all: &[Setting],
        own: &[Setting],
    ) -> Result<(), Failure> {
        let (before, name) = (self.steps.len(), "safe_defaults");
        self.add_files(server, &data_dir(all), &data_dir(own), "safe-defaults")?;
        if self.steps.len() == before && find(all, name).is_none() && find(own, name).is_none() {
            self.copied.push((vec![name.to_owned()], false.into()));
        }
        if find(all, "acl.enabled").is_some_and(|it| it == false || it == "false") {
            let text = "# As on the former host.\nacl {\n  enabled = false\n}\n";
            self.steps.push(("cat >/etc/stead/zz-acl.hcl".to_owned(), text.to_owned()));
        }
        Ok(())
    }

    /// Prints the lines of the plan, without values.
    pub(super) fn print(&self) {
        let copy = format!("copy these settings to {FILE}, with the files that they name");
        for (action, list) in [(copy.as_str(), &self.copied), ("leave out", &self.omitted)] {
            let names: Vec<String> = list.iter().map(|(path, _)| path.join(".")).collect();
            if !names.is_empty() {
                output::line(format!("- {action}: {}", names.join(", ")));
            }
        }
        self.notes.iter().for_each(|it| output::line(format!("- {it}")));
    }

    pub(super) fn apply(&self, shell: &mut Shell) -> Result<(), RemoteError> {
        self.steps.iter().try_for_each(|(script, input)| {
            shell.feed(
                "copy the settings",
                &format!("mkdir -p /etc/stead && {script}"),
                input.as_bytes(),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = r#"
bind_addr = "10.0.0.1"
log_file = "/var/log/stead.log"
server { retry_join = ["10.0.0.2"] }
client {
  host_volume "my.photos" { path = "/srv/$${photos}" }
  options = { "user.denylist" = "" }
}
plugin "docker" {
  config = { allow_caps = ["all"], auth = { config = "/root/auth.json" } }
}
ingress {
  middleware "small" {
    compress {}
  }
  acme { ca_file = "/etc/ca.pem" }
}
"#;

    fn parse(text: &str) -> Vec<Setting> {
        stead_config::flat::settings(&[("a.hcl".to_owned(), text.to_owned())]).unwrap()
    }

    #[test]
    fn only_a_specific_address_ties_an_entry_point_to_its_host() {
        for (address, expected) in
            [(":80", false), ("[::]:80", false), ("127.0.0.1:80", false), ("10.0.0.1:80", true)]
        {
            let text = format!("ingress {{\nentry_point \"a\" {{ address = {address:?} }}\n}}");
            assert_eq!(parse(&text).iter().any(binds_own_address), expected, "{address}");
        }
    }

    #[test]
    fn written_settings_read_back_unchanged() {
        assert_eq!(parse(&render(&parse(CONFIG), 0)), parse(CONFIG));
    }

    #[test]
    fn each_role_gets_only_its_settings_and_files() {
        for (scope, count, files) in [
            (Scope::Client, 3, "./root/auth.json"),
            (Scope::Server, 4, "./root/auth.json ./etc/ca.pem"),
            (Scope::Successor, 6, "./root/auth.json ./etc/ca.pem"),
        ] {
            let mut all = parse(CONFIG);
            all.retain(|it| scope.includes(&it.0));
            let named: Vec<_> =
                all.iter().flat_map(|it| named_files(&it.0.join("."), &it.1)).collect();
            assert_eq!((all.len(), named.join(" ").as_str()), (count, files), "{scope:?}");
        }
    }
}
