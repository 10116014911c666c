//! Validation and evaluation of binding rules.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde_json::json;
use stead_api::filter::Filter;
use stead_model::Timestamp;
use stead_model::acl::login::BindingRule;
use stead_sys::text::excerpt;

use crate::identity::{Identity, interpolate};
use crate::{check_all, content_hash, is_valid_name};

const MAX_DESCRIPTION_BYTES: usize = 256;
const MAX_SELECTOR_BYTES: usize = 16 << 10;
const MANAGEMENT: &str = "management";
const ROLE: &str = "role";
const POLICY: &str = "policy";

/// Validates a submitted rule, which has its ID. As in Nomad, an empty method, type or name keeps
/// the value of the `existing` rule.
pub fn admit(
    mut rule: BindingRule,
    existing: Option<&BindingRule>,
    now: Timestamp,
) -> Result<BindingRule, String> {
    if let Some(existing) = existing {
        let keep = |field: &mut String, old: &String| {
            if field.is_empty() {
                field.clone_from(old);
            }
        };
        keep(&mut rule.auth_method, &existing.auth_method);
        keep(&mut rule.bind_type, &existing.bind_type);
        if rule.bind_type != MANAGEMENT {
            keep(&mut rule.bind_name, &existing.bind_name);
        }
    }
    check_all("binding rule 0 invalid", &errors(&rule))?;
    rule.hash = content_hash(&json!([
        rule.id,
        rule.description,
        rule.auth_method,
        rule.selector,
        rule.bind_type,
        rule.bind_name,
    ]));
    rule.create_time = existing.map_or(now, |existing| existing.create_time);
    rule.modify_time = now;
    Ok(rule)
}

fn errors(rule: &BindingRule) -> Vec<String> {
    let mut errors = Vec::new();
    if rule.auth_method.is_empty() {
        errors.push("auth method is missing".to_owned());
    }
    if rule.description.len() > MAX_DESCRIPTION_BYTES {
        errors.push(format!("description longer than {MAX_DESCRIPTION_BYTES}"));
    }
    match (rule.bind_type.as_str(), rule.bind_name.as_str()) {
        ("", _) => errors.push("bind type is missing".to_owned()),
        (ROLE | POLICY, "") => errors.push("bind name is missing".to_owned()),
        (ROLE | POLICY, _) => {
            let example = |variable: &str| variable.starts_with("value.").then(|| "x".to_owned());
            errors.extend(bind_name(rule, example).err());
        }
        (MANAGEMENT, "") => {}
        (MANAGEMENT, _) => errors.push("bind name should be empty".to_owned()),
        (other, _) => errors.push(format!("unsupported bind type: \"{}\"", excerpt(other))),
    }
    if rule.selector.len() > MAX_SELECTOR_BYTES {
        errors.push(format!("selector longer than {MAX_SELECTOR_BYTES}"));
    } else if !rule.selector.is_empty()
        && let Err(error) = Filter::parse(&rule.selector)
    {
        errors.push(format!("selector is invalid: {error}"));
    }
    errors
}

fn bind_name(
    rule: &BindingRule,
    lookup: impl Fn(&str) -> Option<String>,
) -> Result<String, String> {
    let name = interpolate(&rule.bind_name, lookup)
        .map_err(|error| format!("invalid bind name: {error}"))?;
    if is_valid_name(&name) {
        return Ok(name);
    }
    Err(format!("invalid bind name \"{}\": expected letters, digits and dashes", excerpt(&name)))
}

/// The grants of the rules that match a user. The roles and policies may not exist.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Bindings {
    /// Whether a rule grants management access.
    pub is_management: bool,
    /// Role names.
    pub roles: BTreeSet<String>,
    /// Policy names.
    pub policies: BTreeSet<String>,
    /// The IDs of the rules whose selectors failed, with the errors. These rules do not match.
    pub failures: Vec<(String, String)>,
}

/// Evaluates `rules`. As in Nomad, claims are lowercased in a bind name, and an invalid name fails
/// the login, because the policy that it stands for may deny access.
pub fn bind(rules: &[BindingRule], identity: &Identity) -> Result<Bindings, String> {
    let mut bindings = Bindings::default();
    let lookup = |variable: &str| identity.variable(variable).map(|text| text.to_ascii_lowercase());
    for rule in rules {
        match identity.matches(&rule.selector) {
            Ok(true) if rule.bind_type == MANAGEMENT => bindings.is_management = true,
            Ok(true) => {
                let name = bind_name(rule, lookup)
                    .map_err(|error| format!("binding rule {}: {error}", rule.id))?;
                let is_role = rule.bind_type == ROLE;
                let names = if is_role { &mut bindings.roles } else { &mut bindings.policies };
                names.insert(name);
            }
            Ok(false) => {}
            Err(error) => bindings.failures.push((rule.id.clone(), error)),
        }
    }
    Ok(bindings)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(selector: &str, bind_type: &str, bind_name: &str) -> BindingRule {
        BindingRule {
            auth_method: "sso".to_owned(),
            selector: selector.to_owned(),
            bind_type: bind_type.to_owned(),
            bind_name: bind_name.to_owned(),
            ..BindingRule::default()
        }
    }

    fn user(team: &str) -> Identity {
        let config = serde_json::from_value(json!({ "ClaimMappings": { "team": "team" } }));
        Identity::new(&config.unwrap(), json!({ "team": team }).as_object().unwrap()).unwrap()
    }

    #[test]
    fn all_matching_rules_apply() {
        let rules = [
            rule("", POLICY, "team-${value.team}"),
            rule("value.team == Blue", ROLE, "ops"),
            rule("value.team == red", MANAGEMENT, ""),
            rule("team != red", MANAGEMENT, ""),
        ];
        let bindings = bind(&rules, &user("Blue")).unwrap();
        assert_eq!(Vec::from_iter(bindings.policies), ["team-blue"]);
        assert_eq!(Vec::from_iter(bindings.roles), ["ops"]);
        assert!(!bindings.is_management && bindings.failures.len() == 1);
        assert!(bind(&rules, &user("red")).unwrap().is_management);
    }

    #[test]
    fn claims_that_only_resemble_a_name_fail_the_login() {
        // The Kelvin sign is `k` in Unicode's lowercase.
        for team in ["\u{212a}8s", "a b", "${value.team}", ""] {
            assert!(bind(&[rule("", POLICY, "${value.team}")], &user(team)).is_err(), "{team}");
        }
    }

    #[test]
    fn invalid_rules_are_refused() {
        for (rule, expected) in [
            (rule("", ROLE, ""), "bind name is missing"),
            (rule("", ROLE, "${list.groups}"), "unknown variable"),
            (rule("", ROLE, "${value.a"), "no closing"),
            (rule("", POLICY, "a_b"), "expected letters"),
            (rule("", MANAGEMENT, "a"), "bind name should be empty"),
            (rule("a =", MANAGEMENT, ""), "selector is invalid"),
        ] {
            let error = admit(rule, None, Timestamp(1)).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn update_to_management_drops_the_bind_name() {
        let old = rule("", ROLE, "ops");
        let update = |kind| admit(rule("", kind, ""), Some(&old), Timestamp(1)).unwrap().bind_name;
        assert_eq!([update(""), update(MANAGEMENT)], ["ops", ""]);
    }
}
