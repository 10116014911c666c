//! Tests of ACL policies, roles and tokens.

use stead_model::Nanos;
use stead_model::acl::{
    Acl, AclPolicy, AclRole, AclToken, PolicyLink, RoleLink, Secret, TokenType,
};

use super::properties::restored;
use super::*;
use crate::AclChange;

fn token(accessor: &str, secret: &str) -> AclToken {
    let (accessor_id, secret_id) = (accessor.to_owned(), Secret::from(secret.to_owned()));
    AclToken { accessor_id, secret_id, ..AclToken::default() }
}

fn add(token: AclToken) -> Operation {
    Operation::Acl(AclChange::AddToken(Box::new(token)))
}

fn policy(name: &str) -> Operation {
    let policy = AclPolicy { name: name.to_owned(), ..AclPolicy::default() };
    Operation::Acl(AclChange::PutPolicy(Box::new(policy)))
}

fn role(id: &str, name: &str, policy: &str) -> Operation {
    let policies = vec![PolicyLink { name: policy.to_owned() }];
    let role = AclRole { id: id.into(), name: name.into(), policies, ..AclRole::default() };
    Operation::Acl(AclChange::PutRole(Box::new(role)))
}

fn bootstrap(token: AclToken, reset: Index) -> Operation {
    let token = AclToken { kind: TokenType::Management, ..token };
    Operation::Acl(AclChange::Bootstrap { token: Box::new(token), reset })
}

#[test]
fn bootstrap_repeats_only_with_the_reset_index() {
    let mut harness = Harness::new();
    harness.ok(bootstrap(token("a", "s"), 0));
    let index = harness.state.acl_bootstrap();
    assert_eq!(harness.state.access(Some("s"), Timestamp(1)), Ok(Acl::Everything));
    let error = harness.rejected(bootstrap(token("b", "t"), 0));
    let message = format!("ACL bootstrap already done (reset index: {index})");
    assert_eq!(error, ApplyError::Invalid(message));
    harness.ok(bootstrap(token("b", "t"), index));
    assert!(harness.state.acl_bootstrap() > index);
    assert_eq!(restored(&harness.state), harness.state);
}

#[test]
fn a_token_has_its_own_policies_and_those_of_its_roles() {
    let mut harness = Harness::new();
    assert!(matches!(harness.rejected(role("r", "reader", "read")), ApplyError::Invalid(_)));
    for intent in [policy("read"), policy("more"), role("r", "reader", "read")] {
        harness.ok(intent);
    }
    let taken = harness.rejected(role("r2", "reader", "read"));
    assert_eq!(taken, ApplyError::Invalid("role with name reader already exists".to_owned()));
    let reader = RoleLink { name: "reader".to_owned(), ..RoleLink::default() };
    let with_role = AclToken {
        policies: vec!["more".to_owned(), "not there".to_owned()],
        roles: vec![reader],
        ..token("a", "s")
    };
    harness.ok(add(with_role.clone()));
    let names = |harness: &Harness| match harness.state.access(Some("s"), Timestamp(1)) {
        Ok(Acl::Limited { policies, .. }) => {
            policies.iter().map(|policy| policy.name.clone()).collect::<Vec<_>>()
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(names(&harness), ["more", "read"]);
    assert_eq!(restored(&harness.state), harness.state);

    // An update cannot change the secret.
    let updated = AclToken { policies: vec!["read".into()], ..token("a", "other") };
    harness.ok(Operation::Acl(AclChange::UpdateToken(Box::new(updated))));
    assert_eq!(names(&harness), ["read"]);
    assert!(harness.state.access(Some("other"), Timestamp(1)).is_err());
    harness.ok(Operation::Acl(AclChange::DeleteRole("r".into())));
    assert!(matches!(harness.rejected(add(with_role)), ApplyError::Invalid(_)));
    harness.ok(Operation::Acl(AclChange::DeleteTokens(vec!["a".into()])));
    assert!(harness.state.access(Some("s"), Timestamp(1)).is_err());
    let missing = harness.rejected(Operation::Acl(AclChange::DeleteTokens(vec!["a".into()])));
    assert_eq!(missing, ApplyError::Invalid("Cannot delete nonexistent tokens: a".to_owned()));
}

#[test]
fn token_is_denied_after_it_expires() {
    let mut harness = Harness::new();
    let end = Timestamp(5).plus(Nanos(5));
    harness.ok(add(AclToken { expiration_time: end, ..token("a", "s") }));
    assert!(harness.state.access(Some("s"), Timestamp(9)).is_ok());
    let denied = harness.state.access(Some("s"), Timestamp(10)).unwrap_err().to_string();
    assert!(denied.contains("token a expired at"), "{denied}");
}

#[test]
fn events_redact_token_secrets() {
    let mut harness = Harness::new();
    let events = harness.ok(add(token("a", "very secret"))).events;
    assert_eq!(events[0].topic(), "ACLToken");
    let text = serde_json::to_string(&events[0].to_model()).unwrap();
    assert!(!text.contains("very secret") && text.contains("ACLTokenUpserted"), "{text}");
}
