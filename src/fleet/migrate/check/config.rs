//! Writes the agent configuration that a set of jobs needs on one node.
//!
//! The result is complete for an agent with default settings, so it can replace an earlier one. It
//! never makes a port public.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use stead_driver::{DEFAULT_CAPS, Settings};
use stead_model::exposure::{DEFAULT_PUBLIC_PORTS, PREDEFINED_NETWORKS};
use stead_model::{Node, duration};
use stead_scheduler::constraint::resolve;
use stead_sys::escape::Comment;
use stead_sys::sort::{CollectMap as _, Order as _};
use stead_traefik::{hcl_block as block, hcl_string};

use super::predecessor;
use super::setting::{Property, Setting, capability, default_node, setting_of};
use crate::report::one_line;

/// The needs of all jobs.
#[derive(Debug, Default)]
pub(super) struct Needs {
    /// The number of jobs that depend on each setting.
    pub(super) settings: BTreeMap<Setting, usize>,
    /// Static ports that are private in stead.
    pub(super) private_ports: BTreeSet<u16>,
    /// The paths that only a Vault server can serve.
    pub(super) vault_paths: BTreeSet<String>,
    /// The lines of the comments that replace each Traefik.
    pub(super) ingress: Vec<String>,
}

/// The lines of each block.
#[derive(Debug, Default)]
struct Blocks {
    top: Vec<String>,
    client: Vec<String>,
    meta: Vec<String>,
    consul: Vec<String>,
    docker: Vec<String>,
    last: Vec<String>,
}

fn enabled(name: &str) -> Vec<String> {
    block(name, &["enabled = true".to_owned()])
}

fn list(items: impl IntoIterator<Item = String>) -> String {
    format!("[{}]", items.into_iter().collect::<Vec<_>>().join(", "))
}

impl Needs {
    /// Returns the configuration, which is empty if none is needed. Paths and interfaces are taken
    /// from stead's `own` nodes, or else from the nodes of the `source`.
    pub(super) fn hcl(&self, own: &[Node], source: &[Node]) -> String {
        let mut blocks = Blocks::default();
        let replaced = predecessor::find(own, source);
        let mut source = source.to_vec();
        let is_other = |node: &Node| replaced.is_none_or(|it| it.id != node.id);
        // Its paths and interfaces take precedence.
        source.order_by_key(is_other);
        let source = &source[..];
        self.properties(&mut blocks, own, source);
        if let Some(node) = replaced {
            blocks
                .client
                .extend(predecessor::client_lines(node, |it| self.settings.contains_key(it)));
        }
        self.lists(&mut blocks, own);
        for setting in self.settings.keys() {
            blocks.add(setting, own, source);
        }
        blocks.client.extend(block("meta", &blocks.meta));
        let sections = [
            blocks.top,
            block("client", &blocks.client),
            block("consul", &blocks.consul),
            block("plugin \"docker\"", &block("config", &blocks.docker)),
            blocks.last,
            self.vault(),
            self.ingress.clone(),
            source.iter().filter(|it| is_other(it)).flat_map(predecessor::describe).collect(),
        ];
        let sections = sections.iter().filter(|lines| !lines.is_empty());
        sections.map(|lines| lines.join("\n") + "\n").collect::<Vec<_>>().join("\n")
    }

    /// Returns the commented `vault` block, if a job needs a Vault server.
    fn vault(&self) -> Vec<String> {
        if !self.settings.contains_key(&Setting::Vault) {
            return Vec::new();
        }
        let mut settings = vec!["address = \"https://vault.example.org:8200\"".to_owned()];
        let title = if self.vault_paths.is_empty() {
            "Some jobs need a real Vault. Without `paths`, it serves all secrets."
        } else {
            settings.push(format!(
                "paths   = {}",
                list(self.vault_paths.iter().map(|it| hcl_string(it)))
            ));
            "Keep Vault for these paths only; stead serves the others. See docs/guides/migration.md."
        };
        let lines = [title.to_owned()].into_iter().chain(block("vault", &settings));
        lines.map(|line| Comment(&line).to_string()).collect()
    }

    /// Gives each property the value that most jobs accept, preferably that of the replaced node.
    fn properties(&self, blocks: &mut Blocks, own: &[Node], source: &[Node]) {
        let replaced = predecessor::find(own, source);
        let inherited = replaced.map(predecessor::targets).unwrap_or_default();
        let mut by_target: BTreeMap<&str, Vec<(&Property, usize)>> =
            inherited.iter().map(|target| (target.as_str(), Vec::new())).collect_map();
        for (setting, jobs) in &self.settings {
            if let Setting::Property(property) = setting {
                by_target.entry(&property.target).or_default().push((property, *jobs));
            }
        }
        let plain = default_node();
        for (target, conditions) in by_target {
            let default = resolve(target, &plain).map(str::to_owned);
            let known = own
                .iter()
                .chain(source)
                .filter_map(|node| resolve(target, node))
                .map(str::to_owned);
            let derived = conditions.iter().flat_map(|(property, _)| property.candidates());
            let before = replaced.and_then(|node| resolve(target, node)).map(str::to_owned);
            let values = [before.or_else(|| default.clone()), default.clone()]
                .into_iter()
                .chain(known.chain(derived).map(Some));
            let rejections = |value: &Option<String>| -> usize {
                let failed = conditions.iter().filter(|(it, _)| !it.accepts(value.as_deref()));
                failed.map(|(_, jobs)| *jobs).sum()
            };
            let best = values.min_by_key(rejections).flatten();
            let name = setting_of(target).unwrap_or_default();
            let (lines, key) = match name.strip_prefix("client.") {
                None => (&mut blocks.top, name.clone()),
                Some(key) => match key.strip_prefix("meta.") {
                    Some(key) => (&mut blocks.meta, hcl_string(key)),
                    None => (&mut blocks.client, key.to_owned()),
                },
            };
            if let Some(value) = best.as_ref().filter(|_| best != default) {
                lines.push(format!("{key} = {}", hcl_string(value)));
            }
            for (property, jobs) in conditions.iter().filter(|(it, _)| !it.accepts(best.as_deref()))
            {
                let setting = one_line(&Setting::Property(Property::clone(property)).to_string());
                let subject = if *jobs == 1 { "1 job needs" } else { &format!("{jobs} jobs need") };
                lines.push(format!("# {subject} a change, or another node with {setting}"));
            }
        }
    }

    /// Adds the settings that combine the needs of several jobs.
    fn lists(&self, blocks: &mut Blocks, own: &[Node]) {
        let (mut caps, mut denied) = (BTreeSet::new(), stead_template::DENIED.to_vec());
        let mut timeout = None;
        for setting in self.settings.keys() {
            match setting {
                Setting::Capability(name) => caps.extend([name.clone()]),
                Setting::TemplateFunction(name) => denied.retain(|other| other != name),
                Setting::KillTimeout(needed) => timeout = timeout.max(Some(*needed)),
                _ => {}
            }
        }
        if !caps.is_empty() {
            // The list replaces the one that the agent has. Without `default`, it limits projects.
            let current = own.iter().filter_map(|node| Settings::from_attributes(&node.attributes));
            let lists: Vec<_> = current.map(|found| found.allow_caps).collect();
            caps.extend(lists.iter().flatten().map(|name| capability(name)));
            if lists.is_empty() || lists.iter().any(Vec::is_empty) {
                caps.insert("default".to_owned());
            } else {
                caps.extend(DEFAULT_CAPS.map(capability));
            }
            let names = caps.iter().map(String::as_str).map(hcl_string);
            blocks.docker.push(format!("allow_caps = {}", list(names)));
        }
        if let Some(timeout) = timeout {
            blocks.client.push(format!("max_kill_timeout = \"{}\"", duration::format(timeout)));
        }
        if denied.len() < stead_template::DENIED.len() {
            let line = format!("function_denylist = {}", list(denied.into_iter().map(hcl_string)));
            blocks.client.extend(block("template", &[line]));
        }
        if !self.private_ports.is_empty() {
            let ports = DEFAULT_PUBLIC_PORTS.iter().chain(&self.private_ports).map(u16::to_string);
            blocks.client.extend([
                "# Only 80 and 443 answer on public addresses. List those that the internet needs."
                    .to_owned(),
                format!("# public_ports = {}", list(ports)),
            ]);
        }
    }
}

impl Blocks {
    fn add(&mut self, setting: &Setting, own: &[Node], source: &[Node]) {
        match setting {
            Setting::Driver(name) => {
                self.last
                    .extend(block(&format!("plugin {}", hcl_string(name)), &enabled("config")));
            }
            Setting::Privileged => self.docker.push("allow_privileged = true".to_owned()),
            Setting::HostPaths => self.docker.extend(enabled("volumes")),
            Setting::RootUser => {
                self.client.extend(block("options", &["\"user.denylist\" = \"\"".to_owned()]));
            }
            Setting::HostVolume(name) => self.client.extend(host_volume(name, own, source)),
            Setting::HostNetwork(name) => self.client.extend(host_network(name, own, source)),
            Setting::ConsulApi => self.consul.extend(enabled("builtin_api")),
            Setting::ConsulDns => self.consul.extend(enabled("builtin_dns")),
            Setting::DockerApi => self.client.extend(enabled("docker_api")),
            Setting::Vault
            | Setting::Property(_)
            | Setting::Capability(_)
            | Setting::KillTimeout(_)
            | Setting::TemplateFunction(_) => {}
        }
    }
}

fn host_volume(name: &str, own: &[Node], source: &[Node]) -> Vec<String> {
    let mut volumes = own.iter().flat_map(|node| node.host_volumes.values());
    if volumes.any(|volume| volume.name == name && !volume.id.is_empty()) {
        return Vec::new();
    }
    let known = own.iter().chain(source).find_map(|node| node.host_volumes.get(name));
    let lines: Vec<String> = if let Some(known) = known {
        let path = format!("path = {}", hcl_string(&known.path));
        [path].into_iter().chain(known.read_only.then(|| "read_only = true".into())).collect()
    } else {
        let dir = name.replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "-");
        vec![
            "# Replace it with the directory of the data.".into(),
            format!("path = \"/srv/{dir}\""),
        ]
    };
    block(&format!("host_volume {}", hcl_string(name)), &lines)
}

fn host_network(name: &str, own: &[Node], source: &[Node]) -> Vec<String> {
    let mut known = own.iter().chain(source).filter_map(|node| node.host_networks.get(name));
    let lines = match known.find(|it| !it.cidr.is_empty() || !it.interface.is_empty()) {
        Some(known) => {
            let fields = [
                ("cidr", &known.cidr),
                ("interface", &known.interface),
                ("reserved_ports", &known.reserved_ports),
            ];
            let set = fields.into_iter().filter(|(_, value)| !value.is_empty());
            set.map(|(key, value)| format!("{key} = {}", hcl_string(value))).collect()
        }
        None if PREDEFINED_NETWORKS.contains(&name) => Vec::new(),
        None if name.starts_with("tail") => vec!["interface = \"tailscale0\"".to_owned()],
        None => vec![
            "# Replace it with the network's range, or with its `interface`.".to_owned(),
            "cidr = \"127.0.0.0/8\"".to_owned(),
        ],
    };
    block(&format!("host_network {}", hcl_string(name)), &lines)
}
