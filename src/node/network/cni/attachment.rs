//! The record of one allocation in one network, and the input of each plugin that follows from it.
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use stead_model::cni::{IP_ARG, MAC_ARG, addresses_in};
use stead_sys::text::excerpt;

use super::config::{NetworkList, PORT_MAPPINGS, Plugin};
use super::error::CniError;
use super::ports::PortMapping;
use super::result::{self, Assigned};
use crate::types::Dns;

/// Maximum length of `CNI_ARGS`.
const MAX_ARGS_BYTES: usize = 64 << 10;
/// Makes a plugin skip the arguments that are meant for another one.
const IGNORE_UNKNOWN: &str = "IgnoreUnknown";

/// The step that an attachment is in.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// ADD may have run in part.
    #[default]
    Adding,
    /// All plugins have succeeded.
    Added,
    /// As `Added`, but the kernel may have other port mappings than the record.
    Remapping,
    /// The allocation no longer uses the network, and DEL has not succeeded yet.
    Deleting,
}

/// Everything that was passed to the plugins. The field names are part of the journal's format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Attachment {
    /// Allocation ID, which is the container ID for plugins.
    pub alloc_id: String,
    /// The configuration at the time of ADD.
    pub config: NetworkList,
    /// `CNI_ARGS`, as validated by [`arguments`].
    pub args: BTreeMap<String, String>,
    /// The group's `dns` block.
    pub dns: Option<Dns>,
    /// Ports to publish.
    pub port_mappings: Vec<PortMapping>,
    /// Result of the last plugin that succeeded.
    pub result: Option<Value>,
    /// Current step.
    pub phase: Phase,
    /// Whether a plugin rejected ADD, and may therefore reject every DEL.
    pub is_rejected: bool,
}

/// Merges the job's arguments with those that identify the workload, which a job cannot override.
/// An identifier that would break the syntax is omitted.
pub fn arguments(
    mut args: BTreeMap<String, String>,
    workload: &[(&str, &str)],
) -> Result<BTreeMap<String, String>, CniError> {
    let mut total = 0;
    for (key, value) in &args {
        total += key.len() + value.len() + 2;
        let problem = if key.is_empty() || key.contains([';', '=', '\0']) {
            "expected a key without `;`, `=` or a NUL byte"
        } else if value.contains([';', '\0']) {
            "expected a value without `;` or a NUL byte"
        } else if total > MAX_ARGS_BYTES {
            "the arguments are longer than 64 KiB"
        } else {
            continue;
        };
        return Err(CniError::Argument { key: excerpt(key), problem });
    }
    for (key, value) in workload {
        args.remove(*key);
        // The reference plugins reject a second `=` in a pair.
        if !value.contains([';', '=', '\0']) {
            args.insert((*key).to_owned(), (*value).to_owned());
        }
    }
    Ok(args)
}

impl Attachment {
    /// Returns the addresses and resolver settings in the result.
    pub fn assigned(&self) -> Assigned {
        self.result.as_ref().and_then(|found| result::assigned(found).ok()).unwrap_or_default()
    }

    /// Returns the addresses that the arguments or the configuration fix.
    pub fn fixed_addresses(&self) -> BTreeSet<String> {
        let mut addresses = addresses_in(&self.args);
        addresses.extend(self.config.info().addresses);
        addresses
    }

    /// Returns the value of `CNI_ARGS`.
    pub(super) fn args_text(&self) -> String {
        let default = (!self.args.contains_key(IGNORE_UNKNOWN)).then_some((IGNORE_UNKNOWN, "true"));
        let own = self.args.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let pairs = default.into_iter().chain(own).map(|(key, value)| format!("{key}={value}"));
        pairs.collect::<Vec<_>>().join(";")
    }

    /// Returns the standard input of `plugin`.
    pub(super) fn input(&self, plugin: &Plugin, is_add: bool) -> Value {
        let mut input = plugin.0.clone();
        input.insert("name".to_owned(), json!(self.config.name));
        input.insert("cniVersion".to_owned(), json!(self.config.version()));
        input.remove("prevResult");
        // DEL has a previous result only from version 0.4.0.
        if let Some(result) = &self.result
            && (is_add || self.config.version() >= "0.4.0")
        {
            input.insert("prevResult".to_owned(), result.clone());
        }
        let mut runtime_config = self.capabilities();
        runtime_config.retain(|name, _| plugin.has_capability(name));
        if !runtime_config.is_empty() {
            input.insert("runtimeConfig".to_owned(), Value::Object(runtime_config));
        }
        Value::Object(input)
    }

    /// Returns the capability arguments that the job provides.
    fn capabilities(&self) -> Map<String, Value> {
        let arg = |key: &str| self.args.get(key).filter(|value| !value.is_empty());
        let ips = |list: &String| json!(list.split(',').map(str::trim).collect::<Vec<_>>());
        let dns = |dns: &Dns| json!({ "servers": dns.servers, "searches": dns.searches, "options": dns.options });
        let ports = (!self.port_mappings.is_empty()).then(|| json!(self.port_mappings));
        let all = [
            (PORT_MAPPINGS, ports),
            ("ips", arg(IP_ARG).map(ips)),
            ("mac", arg(MAC_ARG).map(|mac| json!(mac))),
            ("dns", self.dns.as_ref().map(dns)),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::cni::config;

    #[test]
    fn plugin_gets_only_the_capabilities_that_it_declares() {
        let text = r#"{"name": "lan", "cniVersion": "0.3.1", "plugins": [
            {"type": "a", "capabilities": {"ips": true, "mac": false}}, {"type": "b"}]}"#;
        let args = [("IP", "10.0.0.9/24, fd00::9/64"), ("MAC", "02:00:00:00:00:01")];
        let attachment = Attachment {
            config: config::parse(text.as_bytes()).unwrap(),
            args: args.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            result: Some(json!({ "ips": [] })),
            ..Attachment::default()
        };
        let input = |at: usize, is_add| attachment.input(&attachment.config.plugins[at], is_add);
        assert_eq!(input(0, true)["runtimeConfig"], json!({"ips": ["10.0.0.9/24", "fd00::9/64"]}));
        let expected = json!({"type": "b", "name": "lan", "cniVersion": "0.3.1"});
        assert_eq!(input(1, false), expected);
        assert_eq!(input(1, true)["prevResult"], json!({ "ips": [] }));
    }

    proptest! {
        #[test]
        fn no_text_adds_an_argument_or_forges_the_workload(
            args in proptest::collection::btree_map("(JOB|[a;=]{0,2})", "[a;= $`\\n]{0,3}", 0..3),
            job in "[j;=]{1,3}",
        ) {
            let Ok(args) = arguments(args, &[("JOB", &job)]) else { return Ok(()) };
            prop_assert!(args.get("JOB").is_none_or(|found| *found == job));
            let attachment = Attachment { args, ..Attachment::default() };
            let text = attachment.args_text();
            let pairs = text.split(';').skip(1).filter_map(|pair| pair.split_once('='));
            let read: BTreeMap<String, String> =
                pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            prop_assert_eq!(read, attachment.args);
        }
    }
}
