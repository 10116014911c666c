//! Defaults and validation of ACL policies, roles and tokens in request bodies.
//! Pure: no I/O, clock or randomness.

mod rules;

pub use rules::rules;
use serde::Deserialize;
use serde_json::Value;
use stead_model::acl::{
    AclPolicy, AclRole, AclToken, JobAcl, PolicyLink, RoleLink, Secret, TokenType,
};
use stead_model::reason::Symptom;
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
pub struct TokenTtlBounds {
    /// Minimum TTL.
    pub min: Nanos,
    /// Maximum TTL.
    pub max: Nanos,
}

impl Default for TokenTtlBounds {
    fn default() -> Self {
        Self { min: Nanos::from_secs(60), max: Nanos::from_secs(24 * 3600) }
    }
}

/// Returns `value` if there are no errors. Nomad validates batches, so its error text includes the
/// index 0.
fn validated<T>(kind: &str, value: T, errors: &[String]) -> Result<T, String> {
    if errors.is_empty() {
        return Ok(value);
    }
    Err(format!("{kind} 0 invalid: {}", error::multierror(errors)))
}

fn check_name(name: &str, description: &str) -> Vec<String> {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || c == '-';
    let mut errors = Vec::new();
    if !(1..=128).contains(&name.len()) || !name.chars().all(is_valid) {
        errors.push(format!("invalid name '{name}'"));
    }
    if description.len() > 256 {
        errors.push("description longer than 256".to_owned());
    }
    errors
}

/// Validates a policy. `parsed` is the result of parsing its source.
pub fn policy(request: PolicyRequest, parsed: Result<Value, String>) -> Result<AclPolicy, String> {
    let mut errors = check_name(&request.name, &request.description);
    let rules = parsed.and_then(|parsed| rules(&parsed));
    let rules = rules.unwrap_or_else(|reason| {
        errors.push(format!("{}{reason}", Symptom::InvalidRules.text()));
        stead_model::acl::Rules::default()
    });
    if let Some(JobAcl { namespace, job_id, group, task }) = &request.job_acl {
        let chain = [
            (namespace, job_id, "namespace must be set to set job ID"),
            (job_id, group, "job ID must be set to set group"),
            (group, task, "group must be set to set task"),
        ];
        let broken = chain.iter().filter(|(above, below, _)| above.is_empty() && !below.is_empty());
        errors.extend(broken.map(|(_, _, text)| (*text).to_owned()));
    }
    let policy = AclPolicy {
        name: request.name,
        description: request.description,
        source: request.rules,
        rules,
        job_acl: request.job_acl.filter(|tasks| !tasks.namespace.is_empty()),
        ..AclPolicy::default()
    };
    validated("policy", policy, &errors)
}

/// Validates a role. A new role gets the ID `id`.
pub fn role(request: RoleRequest, id: String) -> Result<AclRole, String> {
    let mut errors = check_name(&request.name, &request.description);
    if request.policies.is_empty() {
        errors.push("at least one policy should be specified".to_owned());
    }
    let role = AclRole {
        id: if request.id.is_empty() { id } else { request.id },
        name: request.name,
        description: request.description,
        policies: request.policies,
        ..AclRole::default()
    };
    validated("role", role, &errors)
}

/// Validates a token. `new` supplies the accessor and secret IDs if the request has none.
pub fn token(
    request: TokenRequest,
    new: (String, String),
    lifetime: TokenTtlBounds,
    now: Timestamp,
) -> Result<AclToken, String> {
    let ttl = match &request.expiration_ttl {
        Value::String(text) if !text.is_empty() => {
            duration::parse(text).map_err(|error| error.to_string())?
        }
        other => Nanos(other.as_i64().unwrap_or_default()),
    };
    let mut errors = Vec::new();
    if request.name.len() > 256 {
        errors.push("token name too long".to_owned());
    }
    let has_grants = !request.policies.is_empty() || !request.roles.is_empty();
    let kind = match (request.kind.as_str(), has_grants) {
        ("client", false) => Err("client token missing policies or roles"),
        ("client", true) => Ok(TokenType::Client),
        ("management", true) => Err("management token cannot be associated with policies or roles"),
        ("management", false) => Ok(TokenType::Management),
        _ => Err("token type must be client or management"),
    };
    let kind = kind.unwrap_or_else(|reason| {
        errors.push(reason.to_owned());
        TokenType::Client
    });
    let ttl_text = duration::format(ttl);
    if ttl.0 != 0 && ttl < lifetime.min {
        let min = duration::format(lifetime.min);
        errors.push(format!(
            "expiration time cannot be less than {min} in the future (was {ttl_text})"
        ));
    } else if ttl > lifetime.max {
        let max = duration::format(lifetime.max);
        errors.push(format!(
            "expiration time cannot be more than {max} in the future (was {ttl_text})"
        ));
    }
    let (accessor_id, secret_id) = new;
    let has_secret = !request.secret_id.reveal().is_empty();
    let token = AclToken {
        accessor_id: if request.accessor_id.is_empty() { accessor_id } else { request.accessor_id },
        secret_id: if has_secret { request.secret_id } else { secret_id.into() },
        name: request.name,
        kind,
        policies: request.policies,
        roles: request.roles,
        global: request.global,
        create_time: now,
        expiration_time: if ttl.0 == 0 { Timestamp::NEVER } else { now.plus(ttl) },
        expiration_ttl: if ttl.0 == 0 { String::new() } else { ttl_text },
        ..AclToken::default()
    };
    validated("token", token, &errors)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn make_token(request: Value) -> Result<AclToken, String> {
        let request = serde_json::from_value(request).unwrap();
        let new = ("a".to_owned(), "s".to_owned());
        token(request, new, TokenTtlBounds::default(), Timestamp(1_000))
    }

    #[test]
    fn validates_token_type_and_ttl() {
        let brief =
            json!({ "Type": "client", "Policies": ["read"], "Roles": null, "ExpirationTTL": "2m" });
        let token = make_token(brief).unwrap();
        assert_eq!((token.accessor_id.as_str(), token.expiration_ttl.as_str()), ("a", "2m0s"));
        assert_eq!(token.expiration_time, Timestamp(1_000).plus(Nanos::from_secs(120)));
        assert!(make_token(json!({ "Type": "management" })).unwrap().expiration_time.is_never());
        for (request, reason) in [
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
            let error = make_token(request.clone()).unwrap_err();
            assert!(error.contains(reason), "{request}: {error}");
        }
    }

    #[test]
    fn reports_all_policy_errors_together() {
        let job_acl = Some(JobAcl {
            namespace: "a".into(),
            job_id: "b".into(),
            task: "c".into(),
            ..JobAcl::default()
        });
        let request = PolicyRequest { name: "a b".into(), job_acl, ..PolicyRequest::default() };
        let error = policy(request, Err("no HCL".to_owned())).unwrap_err();
        let expected = "policy 0 invalid: 3 errors occurred:\n\t* invalid name 'a b'\n\t* failed to parse rules: no HCL\n\t\
                      * group must be set to set task\n\n";
        assert_eq!(error, expected);
    }
}
