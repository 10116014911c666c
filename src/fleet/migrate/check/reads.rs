//! The keys, secrets and grants that a job reads, as far as its text names them.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde::Serialize;
use stead_model::vault::{self, Block, DEFAULT_ROLE, Mount};
use stead_model::{Task, consul};
use stead_template::{ExternalCall, ExternalQuery, external_calls};

/// Data from Consul and Vault. A name ends with `*` if it is a prefix or is computed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Reads {
    /// Consul's keys.
    pub keys: BTreeSet<String>,
    /// Paths in Vault, as the job writes them.
    pub secrets: BTreeSet<String>,
    /// The roles and policies of the tasks that read secrets.
    pub grants: BTreeSet<String>,
}

impl Reads {
    /// Adds the reads of `task`. Returns the paths that appear to need a real Vault.
    pub(super) fn add(&mut self, task: &Task) -> Vec<String> {
        let blocks = task.secrets.iter().filter_map(vault::Query::of_secret_block);
        let mut queries: Vec<vault::Query> = blocks.collect();
        self.secrets.extend(queries.iter().map(|query| query.path().to_owned()));
        let mut reads_secrets = !queries.is_empty();
        for template in &task.templates {
            let delimiters = (template.left_delim.as_str(), template.right_delim.as_str());
            for call in external_calls(&template.embedded_tmpl, delimiters) {
                reads_secrets |= call.is_vault();
                queries.extend(self.add_call(call));
            }
        }
        if let Some(block) = Block::of(task).filter(|_| reads_secrets) {
            let role = if block.role.is_empty() { DEFAULT_ROLE } else { &block.role };
            self.grants.extend(block.policies.is_empty().then(|| format!("role {role}")));
            self.grants.extend(block.policies.iter().map(|name| format!("policy {name}")));
        }
        let dynamic = |query: &vault::Query| {
            let path = vault::clean_path(query.path()).ok()?;
            let mount = Mount::infer(query, &path, false);
            if mount.is_kv() {
                matches!(query, vault::Query::Write { .. }).then_some(path)
            } else {
                Some(mount.path)
            }
        };
        queries.iter().filter_map(dynamic).collect()
    }

    /// Adds a call, and returns its query of Vault if it always runs.
    fn add_call(&mut self, call: ExternalCall) -> Option<vault::Query> {
        let prefix = format!("{}*", call.path_prefix);
        match call.query {
            Some(ExternalQuery::Vault(query)) => {
                let suffix = if matches!(query, vault::Query::List { .. }) { "/*" } else { "" };
                self.secrets.insert(format!("{}{suffix}", query.path()));
                return (!call.is_conditional).then_some(query);
            }
            Some(ExternalQuery::Consul(request)) => self.keys.extend(match request.query {
                consul::Query::Key(key) => Some(key),
                consul::Query::Tree(prefix) => Some(format!("{prefix}*")),
                _ => None,
            }),
            None if call.is_vault() => self.secrets.extend([prefix]),
            None => {
                let name = call.function.to_lowercase();
                let is_key =
                    name.starts_with("key") || name.ends_with("ls") || name.ends_with("tree");
                self.keys.extend(is_key.then_some(prefix));
            }
        }
        None
    }
}
