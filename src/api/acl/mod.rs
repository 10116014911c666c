//! Defaults and validation of ACL policies, roles and tokens in request bodies.
//! Pure: no I/O, clock or randomness.

mod rules;

pub use rules::rules;
use serde::Deserialize;
use serde_json::Value;
use stead_model::acl::{
    AclPolicy, AclRole, AclToken, JobAcl, PolicyLink, RoleLink, Secret, TokenType,
};
use stead_model::{Nanos, Timestamp, go_json};
use stead_sys::error;

use super::duration;

/// Request body that creates or updates a policy.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PolicyRequest {
    /// Policy name.
    pub name: String,
    /// Human-readable description.
    pub description: String,
    /// Policy source, in HCL or JSON.
    pub rules: String,
    /// Workloads that the policy is attached to.
    #[serde(rename = "JobACL")]
    pub job_acl: Option<JobAcl>,
}

/// Request body that creates or updates a role.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RoleRequest {
    /// Role ID. Empty for a new role.
    #[serde(rename = "ID")]
    pub id: String,
    /// Role name.
    pub name: String,
    /// Human-readable description.
    pub description: String,
    /// Policies that the role grants.
    #[serde(with = "go_json")]
    pub policies: Vec<PolicyLink>,
}

/// Request body that creates or updates a token.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TokenRequest {
    /// Accessor ID. Generated if empty.
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    /// Secret ID. Generated if empty.
    #[serde(rename = "SecretID")]
    pub secret_id: Secret,
    /// Human-readable name.
    pub name: String,
    /// `client` or `management`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Names of the attached policies.
    #[serde(with = "go_json")]
    pub policies: Vec<String>,
    /// Attached roles, by ID or by name.
    #[serde(with = "go_json")]
    pub roles: Vec<RoleLink>,
    /// Whether the token is valid in all regions.
    pub global: bool,
    /// Time to live, as a duration string or in nanoseconds.
    #[serde(rename = "ExpirationTTL")]
    pub expiration_ttl: Value,
}

/// Bounds on the TTL of tokens that expire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lifetime {
    /// Minimum TTL.
    pub min: Nanos,
    /// Maximum TTL.
    pub max: Nanos,
}

impl Default for Lifetime {
    fn default() -> Self {
        Self { min: Nanos::from_secs(60), max: Nanos::from_secs(24 * 3600) }
    }
}

/// Returns `value` if there are no errors. Nomad validates batches, so its error text includes the
/// index 0.
fn told<T>(what: &str, made: T, faults: &[String]) -> Result<T, String> {
    if faults.is_empty() {
        return Ok(made);
    }
    Err(format!("{what} 0 invalid: {}", error::several(faults)))
}

fn check_name(name: &str, description: &str) -> Vec<String> {
    let is_good = |c: char| c.is_ascii_alphanumeric() || c == '-';
    let mut faults = Vec::new();
    if !(1..=128).contains(&name.len()) || !name.chars().all(is_good) {
        faults.push(format!("invalid name '{name}'"));
    }
    if description.len() > 256 {
        faults.push("description longer than 256".to_owned());
    }
    faults
}

/// Validates a policy. `parsed` is the result of parsing its source.
pub fn policy(sent: PolicyRequest, said: Result<Value, String>) -> Result<AclPolicy, String> {
    let mut faults = check_name(&sent.name, &sent.description);
    let rules = said.and_then(|said| rules(&said));
    let rules = rules.unwrap_or_else(|why| {
        faults.push(format!("failed to parse rules: {why}"));
        stead_model::acl::Rules::default()
    });
    if let Some(JobAcl { namespace, job_id, group, task }) = &sent.job_acl {
        let chain = [
            (namespace, job_id, "namespace must be set to set job ID"),
            (job_id, group, "job ID must be set to set group"),
            (group, task, "group must be set to set task"),
        ];
        let broken = chain.iter().filter(|(above, below, _)| above.is_empty() && !below.is_empty());
        faults.extend(broken.map(|(_, _, text)| (*text).to_owned()));
    }
    let policy = AclPolicy {
        name: sent.name,
        description: sent.description,
        source: sent.rules,
        rules,
        job_acl: sent.job_acl.filter(|tasks| !tasks.namespace.is_empty()),
        ..AclPolicy::default()
    };
    told("policy", policy, &faults)
}

/// Validates a role. A new role gets the ID `id`.
pub fn role(sent: RoleRequest, id: String) -> Result<AclRole, String> {
    let mut faults = check_name(&sent.name, &sent.description);
    if sent.policies.is_empty() {
        faults.push("at least one policy should be specified".to_owned());
    }
    let role = AclRole {
        id: if sent.id.is_empty() { id } else { sent.id },
        name: sent.name,
        description: sent.description,
        policies: sent.policies,
        ..AclRole::default()
    };
    told("role", role, &faults)
}

/// Validates a token. `new` supplies the accessor and secret IDs if the request has none.
pub fn token(
    sent: TokenRequest,
    new: (String, String),
    lifetime: Lifetime,
    now: Timestamp,
) -> Result<AclToken, String> {
    let ttl = match &sent.expiration_ttl {
        Value::String(text) if !text.is_empty() => {
            duration::parse(text).map_err(|error| error.to_string())?
        }
        other => Nanos(other.as_i64().unwrap_or_default()),
    };
    let mut faults = Vec::new();
    if sent.name.len() > 256 {
        faults.push("token name too long".to_owned());
    }
    let has_rights = !sent.policies.is_empty() || !sent.roles.is_empty();
    let kind = match (sent.kind.as_str(), has_rights) {
        ("client", false) => Err("client token missing policies or roles"),
        ("client", true) => Ok(TokenType::Client),
        ("management", true) => Err("management token cannot be associated with policies or roles"),
        ("management", false) => Ok(TokenType::Management),
        _ => Err("token type must be client or management"),
    };
    let kind = kind.unwrap_or_else(|why| {
        faults.push(why.to_owned());
        TokenType::Client
    });
    let said = duration::format(ttl);
    if ttl.0 != 0 && ttl < lifetime.min {
        let least = duration::format(lifetime.min);
        faults.push(format!(
            "expiration time cannot be less than {least} in the future (was {said})"
        ));
    } else if ttl > lifetime.max {
        let most = duration::format(lifetime.max);
        faults
            .push(format!("expiration time cannot be more than {most} in the future (was {said})"));
    }
    let (accessor_id, secret_id) = new;
    let is_chosen = !sent.secret_id.reveal().is_empty();
    let token = AclToken {
        accessor_id: if sent.accessor_id.is_empty() { accessor_id } else { sent.accessor_id },
        secret_id: if is_chosen { sent.secret_id } else { secret_id.into() },
        name: sent.name,
        kind,
        policies: sent.policies,
        roles: sent.roles,
        global: sent.global,
        create_time: now,
        expiration_time: if ttl.0 == 0 { Timestamp::NEVER } else { now.plus(ttl) },
        expiration_ttl: if ttl.0 == 0 { String::new() } else { said },
        ..AclToken::default()
    };
    told("token", token, &faults)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn made(sent: Value) -> Result<AclToken, String> {
        let sent = serde_json::from_value(sent).unwrap();
        let new = ("a".to_owned(), "s".to_owned());
        token(sent, new, Lifetime::default(), Timestamp(1_000))
    }

    #[test]
    fn a_token_has_rights_or_all_of_them() {
        let brief =
            json!({ "Type": "client", "Policies": ["read"], "Roles": null, "ExpirationTTL": "2m" });
        let token = made(brief).unwrap();
        assert_eq!((token.accessor_id.as_str(), token.expiration_ttl.as_str()), ("a", "2m0s"));
        assert_eq!(token.expiration_time, Timestamp(1_000).plus(Nanos::from_secs(120)));
        assert!(made(json!({ "Type": "management" })).unwrap().expiration_time.is_never());
        for (sent, why) in [
            (json!({ "Type": "king" }), "token type must be client or management"),
            (json!({ "Type": "client" }), "client token missing policies or roles"),
            (json!({ "Type": "management", "Policies": ["a"] }), "cannot be associated"),
            (
                json!({ "Type": "management", "ExpirationTTL": "1s" }),
                "cannot be less than 1m0s in the future (was 1s)",
            ),
            (json!({ "Type": "management", "ExpirationTTL": "100h" }), "more than 24h0m0s"),
            (json!({ "Type": "management", "ExpirationTTL": "soon" }), "invalid duration"),
        ] {
            let told = made(sent.clone()).unwrap_err();
            assert!(told.contains(why), "{sent}: {told}");
        }
    }

    #[test]
    fn all_that_is_wrong_with_a_policy_is_told_at_once() {
        let job_acl = Some(JobAcl {
            namespace: "a".into(),
            job_id: "b".into(),
            task: "c".into(),
            ..JobAcl::default()
        });
        let sent = PolicyRequest { name: "a b".into(), job_acl, ..PolicyRequest::default() };
        let told = policy(sent, Err("no HCL".to_owned())).unwrap_err();
        let wanted = "policy 0 invalid: 3 errors occurred:\n\t* invalid name 'a b'\n\t* failed to parse rules: no HCL\n\t\
                      * group must be set to set task\n\n";
        assert_eq!(told, wanted);
    }
}
