//! The records of auth methods, binding rules and one-time tokens, and their events.

use stead_model::acl::login::{AuthMethod, BindingRule, OneTimeToken};

use super::event::Change;
use super::key::RowKey;
use super::records::{RECORD_TABLE, Record};
use super::tables::State;

/// Start of the keys of the records that a restore replaces, as it replaces policies.
pub(crate) const ACL_PREFIX: &str = "acl/";

pub(crate) const METHOD_TOPIC: &str = "ACLAuthMethod";
pub(crate) const RULE_TOPIC: &str = "ACLBindingRule";

impl Record for AuthMethod {
    const PREFIX: &'static str = "acl/auth-method/";
}

impl Record for BindingRule {
    const PREFIX: &'static str = "acl/binding-rule/";
}

impl Record for OneTimeToken {
    const PREFIX: &'static str = "acl/one-time-token/";
}

/// Returns Nomad's event type if `change` is that of an auth method or a binding rule.
pub(crate) fn event_type(change: &Change) -> Option<&'static str> {
    let RowKey::Row(RECORD_TABLE, key) = &change.row else { return None };
    if key.starts_with(AuthMethod::PREFIX) {
        return Some(if change.is_removed {
            "ACLAuthMethodDeleted"
        } else {
            "ACLAuthMethodUpserted"
        });
    }
    let kind = if change.is_removed { "ACLBindingRuleDeleted" } else { "ACLBindingRuleUpserted" };
    key.starts_with(BindingRule::PREFIX).then_some(kind)
}

impl State {
    /// Removes all one-time tokens. Those in a snapshot may have been used since.
    pub(crate) fn remove_one_time_tokens(&mut self) {
        let keys: Vec<String> = self.records::<OneTimeToken>("").map(|token| token.key).collect();
        for key in keys {
            self.plain_mut(RECORD_TABLE).remove(OneTimeToken::row_key(&key).as_str());
        }
    }
}
