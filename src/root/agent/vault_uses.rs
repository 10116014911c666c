//! Lists the Vault queries of a template for job admission. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_http::preflight::VaultUse;
use stead_model::task::Template;
use stead_model::vault::Query;
use stead_template::{ExternalCall, ExternalQuery};

pub(super) fn of(template: &Template) -> Vec<VaultUse> {
    let delimiters = (template.left_delim.as_str(), template.right_delim.as_str());
    let calls = stead_template::external_calls(&template.embedded_tmpl, delimiters);
    calls.into_iter().filter(ExternalCall::is_vault).filter_map(vault_use).collect()
}

fn vault_use(call: ExternalCall) -> Option<VaultUse> {
    let ExternalCall { function, query, path_prefix, error, is_conditional } = call;
    let is_computed = query.is_none();
    let query = match query {
        Some(ExternalQuery::Vault(query)) => query,
        None if error.is_none() => {
            let prefix = path_prefix.trim_start_matches('/');
            let path =
                if prefix.contains('/') { format!("{prefix}*") } else { "MOUNT/PATH".into() };
            match function.as_str() {
                "pkiCert" => Query::Write { path, data: BTreeMap::new() },
                "secrets" => Query::List { path },
                _ => Query::Read { path, parameters: BTreeMap::new() },
            }
        }
        Some(ExternalQuery::Consul(_)) | None => return None,
    };
    Some(VaultUse { query, is_computed, is_conditional })
}
