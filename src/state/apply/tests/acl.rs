//! Tests of ACL policies, roles and tokens.

use stead_model::Nanos;
use stead_model::acl::{
    Access, AclPolicy, AclRole, AclToken, PolicyLink, RoleLink, Secret, TokenType,
};

use super::properties::restored;
use super::*;
use crate::AclChange;

fn token(accessor: &str, secret: &str) -> AclToken {
    let (accessor_id, secret_id) = (accessor.to_owned(), Secret::from(secret.to_owned()));
    AclToken { accessor_id, secret_id, ..AclToken::default() }
}

fn add(token: AclToken) -> Intent {
    Intent::Acl(AclChange::AddToken(Box::new(token)))
}

fn policy(name: &str) -> Intent {
    let policy = AclPolicy { name: name.to_owned(), ..AclPolicy::default() };
    Intent::Acl(AclChange::PutPolicy(Box::new(policy)))
}

fn role(id: &str, name: &str, policy: &str) -> Intent {
    let policies = vec![PolicyLink { name: policy.to_owned() }];
    let role = AclRole { id: id.into(), name: name.into(), policies, ..AclRole::default() };
    Intent::Acl(AclChange::PutRole(Box::new(role)))
}

fn bootstrap(token: AclToken, reset: Index) -> Intent {
    let token = AclToken { kind: TokenType::Management, ..token };
    Intent::Acl(AclChange::Bootstrap { token: Box::new(token), reset })
}

#[test]
fn the_first_token_is_made_once_unless_somebody_knows_when() {
    let mut world = World::new();
    world.ok(bootstrap(token("a", "s"), 0));
    let index = world.state.acl_bootstrap();
    assert_eq!(world.state.access(Some("s"), Timestamp(1)), Ok(Access::Everything));
    let refusal = world.refused(bootstrap(token("b", "t"), 0));
    let told = format!("ACL bootstrap already done (reset index: {index})");
    assert_eq!(refusal, Refusal::Invalid(told));
    world.ok(bootstrap(token("b", "t"), index));
    assert!(world.state.acl_bootstrap() > index);
    assert_eq!(restored(&world.state), world.state);
}

#[test]
fn a_token_has_its_own_policies_and_those_of_its_roles() {
    let mut world = World::new();
    assert!(matches!(world.refused(role("r", "reader", "read")), Refusal::Invalid(_)));
    for intent in [policy("read"), policy("more"), role("r", "reader", "read")] {
        world.ok(intent);
    }
    let taken = world.refused(role("r2", "reader", "read"));
    assert_eq!(taken, Refusal::Invalid("role with name reader already exists".to_owned()));
    let reader = RoleLink { name: "reader".to_owned(), ..RoleLink::default() };
    let with_role = AclToken {
        policies: vec!["more".to_owned(), "not there".to_owned()],
        roles: vec![reader],
        ..token("a", "s")
    };
    world.ok(add(with_role.clone()));
    let names = |world: &World| match world.state.access(Some("s"), Timestamp(1)) {
        Ok(Access::Limited { policies, .. }) => {
            policies.iter().map(|policy| policy.name.clone()).collect::<Vec<_>>()
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(names(&world), ["more", "read"]);
    assert_eq!(restored(&world.state), world.state);

    // An update cannot change the secret.
    let updated = AclToken { policies: vec!["read".into()], ..token("a", "other") };
    world.ok(Intent::Acl(AclChange::UpdateToken(Box::new(updated))));
    assert_eq!(names(&world), ["read"]);
    assert!(world.state.access(Some("other"), Timestamp(1)).is_err());
    world.ok(Intent::Acl(AclChange::DeleteRole("r".into())));
    assert!(matches!(world.refused(add(with_role)), Refusal::Invalid(_)));
    world.ok(Intent::Acl(AclChange::DeleteTokens(vec!["a".into()])));
    assert!(world.state.access(Some("s"), Timestamp(1)).is_err());
    let missing = world.refused(Intent::Acl(AclChange::DeleteTokens(vec!["a".into()])));
    assert_eq!(missing, Refusal::Invalid("Cannot delete nonexistent tokens: a".to_owned()));
}

#[test]
fn a_token_ends_when_its_time_is_over() {
    let mut world = World::new();
    let end = Timestamp(5).plus(Nanos(5));
    world.ok(add(AclToken { expiration_time: end, ..token("a", "s") }));
    assert!(world.state.access(Some("s"), Timestamp(9)).is_ok());
    let denied = world.state.access(Some("s"), Timestamp(10)).unwrap_err().to_string();
    assert!(denied.contains("token a expired at"), "{denied}");
}

#[test]
fn no_event_tells_a_secret() {
    let mut world = World::new();
    let events = world.ok(add(token("a", "very secret"))).events;
    assert_eq!(events[0].topic(), "ACLToken");
    let text = serde_json::to_string(&events[0].to_model()).unwrap();
    assert!(!text.contains("very secret") && text.contains("ACLTokenUpserted"), "{text}");
}
