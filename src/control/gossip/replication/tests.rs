//! Tests of replication plans, against a model of the state machine's checks.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;
use stead_model::acl::{AclPolicy, AclRole, AclToken, PolicyLink, RoleLink};

use super::*;

const NOW: Timestamp = Timestamp(1000);

fn policy(name: &str, source: &str) -> Object {
    let (name, source) = (name.to_owned(), source.to_owned());
    Object::Policy(Box::new(AclPolicy { name, source, ..AclPolicy::default() }))
}

fn role(id: &str, name: &str, policy: &str) -> Object {
    let policies = vec![PolicyLink { name: policy.to_owned() }];
    Object::Role(AclRole { id: id.into(), name: name.into(), policies, ..AclRole::default() })
}

fn token(accessor: &str, secret: &str, role: &str) -> Object {
    Object::Token(AclToken {
        accessor_id: accessor.into(),
        secret_id: secret.to_owned().into(),
        roles: vec![RoleLink { id: role.into(), name: String::new() }],
        global: true,
        ..AclToken::default()
    })
}

fn replica(local: &[Object]) -> Replica {
    Replica {
        objects: local.iter().map(|it| (it.key(), it.clone())).collect(),
        ..Replica::default()
    }
}

fn collide(a: &Object, b: &Object) -> bool {
    a.key() != b.key() && a.unique_value().is_some() && a.unique_value() == b.unique_value()
}

/// Applies steps, and panics where the state machine would reject one.
fn apply(replica: &mut Replica, steps: &[Step]) {
    for step in steps {
        match step {
            Step::Mark(key) => assert!(replica.copies.insert(key.clone())),
            Step::Unmark(key) => assert!(replica.copies.remove(key)),
            Step::Delete(key) => {
                assert!(replica.copies.contains(key) && replica.objects.remove(key).is_some());
            }
            Step::Put(object) => {
                assert!(replica.copies.contains(&object.key()));
                assert!(object.links().iter().all(|link| replica.objects.contains_key(link)));
                assert!(!replica.objects.values().any(|other| collide(other, object)));
                let old = replica.objects.insert(object.key(), Object::clone(object));
                assert!(old.is_none_or(|old| old.can_become(object)));
            }
        }
    }
}

fn sync(source: &[Object], replica: &mut Replica) -> Vec<String> {
    let Plan { steps, conflicts } = plan(source, replica, NOW);
    apply(replica, &steps);
    conflicts
}

#[test]
fn a_local_namesake_is_kept_and_its_dependents_are_withheld() {
    let local = [policy("ops", "local"), policy("mine", "")];
    let source = [policy("ops", "remote"), role("1", "admins", "ops"), token("a", "hunter2", "1")];
    let mut replica = replica(&local);
    let before = replica.clone();
    let conflicts = sync(&source, &mut replica);
    assert_eq!(replica, before);
    assert!(conflicts[0].starts_with("policy \"ops\" is not replicated"), "{conflicts:?}");
    assert_eq!(conflicts[2], "token \"a\" is not replicated: it depends on role \"admins\"");

    replica.objects.remove(&Key::new(Kind::Policy, "ops"));
    assert_eq!(sync(&source, &mut replica), [""; 0]);
    assert_eq!(replica.objects.len(), 4);
    sync(&[], &mut replica);
    assert_eq!(replica.objects.into_values().collect::<Vec<_>>(), [policy("mine", "")]);
}

#[test]
fn an_identical_object_becomes_a_copy() {
    let mut replica = replica(&[Object::NodePool(json!({ "Name": "gpu", "Meta": null }))]);
    let source = [Object::NodePool(json!({ "Name": "gpu", "Hash": "x", "ModifyIndex": 7 }))];
    assert_eq!(plan(&source, &replica, NOW).steps, [Step::Mark(source[0].key())]);
    sync(&source, &mut replica);
    replica.in_use.insert(source[0].key());
    assert!(sync(&[], &mut replica)[0].contains("kept while this region uses it"));
    replica.in_use.clear();
    sync(&[], &mut replica);
    assert_eq!(replica, Replica::default());
}

#[test]
fn local_and_expired_tokens_and_built_in_rows_are_not_copied() {
    let source = [
        Object::Token(AclToken { accessor_id: "local".into(), ..AclToken::default() }),
        Object::Token(AclToken { global: true, expiration_time: NOW, ..AclToken::default() }),
        Object::Namespace(json!({ "Name": "default" })),
        Object::NodePool(json!({ "Name": "all" })),
    ];
    assert_eq!(plan(&source, &Replica::default(), NOW), Plan::default());
}

/// Generates the objects of one region, from so few names that regions overlap.
fn region() -> impl Strategy<Value = Vec<Object>> {
    let object = (0..3_u8, "[a-c]", "[a-c]", "[a-c]").prop_map(|(kind, a, b, c)| match kind {
        0 => policy(&a, &b),
        1 => role(&a, &b, &c),
        _ => token(&a, &b, &c),
    });
    prop::collection::vec(object, 0..10).prop_map(|objects| {
        let mut kept: Vec<Object> = Vec::new();
        for object in objects {
            if !kept.iter().any(|it| it.key() == object.key() || collide(it, &object)) {
                kept.push(object);
            }
        }
        kept
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 2000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default()
    })]

    #[test]
    fn interrupted_plans_converge_and_leave_local_objects_alone(
        local in region(),
        versions in prop::collection::vec((region(), 0..20_usize), 1..4),
    ) {
        let mut replica = replica(&local);
        for (source, done) in &versions {
            let steps = plan(source, &replica, NOW).steps;
            apply(&mut replica, &steps[..steps.len().min(*done)]);
        }
        let (source, _) = &versions[versions.len() - 1];
        let conflicts = sync(source, &mut replica);
        prop_assert_eq!(plan(source, &replica, NOW).steps, []);
        prop_assert_eq!(replica.copies.len() + conflicts.len(), source.len());
        for object in &local {
            let was_shared = versions.iter().flat_map(|(source, _)| source).any(|other| {
                let has_other_content = matches!(other, Object::Policy(_)) && other != object;
                other.key() == object.key() && !has_other_content
            });
            prop_assert!(was_shared || replica.objects.get(&object.key()) == Some(object));
        }
    }
}
