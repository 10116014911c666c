//! Unit and property tests of authorization.

use proptest::prelude::*;

use super::*;
use crate::Timestamp;
use crate::acl::rules::{
    OperatorRule, PathRule, VariablesRule, host_volume_policy, namespace_policy, node_pool_policy,
    operator_policy,
};
use crate::acl::{AclToken, INGRESS_NAMESPACE, MAINTENANCE_NAMESPACE, Secret, login};

fn rule(name: &str, capabilities: &[Capability]) -> NamespaceRule {
    let capabilities = capabilities.to_vec();
    NamespaceRule { name: name.into(), capabilities, ..NamespaceRule::default() }
}

fn limited(rules: impl IntoIterator<Item = NamespaceRule>) -> Acl {
    // Put each rule in a separate policy, which must not affect the result.
    let policy = |rule| {
        let rules = Rules { namespaces: vec![rule], ..Rules::default() };
        Arc::new(AclPolicy { rules, ..AclPolicy::default() })
    };
    Acl::Limited { policies: rules.into_iter().map(policy).collect(), own: None }
}

fn reads(access: &Acl, namespace: &str) -> bool {
    access.allows(Permission::In(namespace, &[Capability::ReadJob]))
}

fn variables(namespace: &str, path: &str, capabilities: &[VariableCapability]) -> NamespaceRule {
    let path = PathRule { path_spec: path.into(), capabilities: capabilities.to_vec() };
    let variables = Some(VariablesRule { paths: vec![path] });
    NamespaceRule { name: namespace.into(), variables, ..NamespaceRule::default() }
}

#[test]
fn only_the_closest_rule_applies() {
    let access = limited([
        rule("*", &namespace_policy("write").unwrap()),
        rule("team-*", &[Capability::Deny]),
        rule("team-a*", &[Capability::ListJobs]),
        rule("team-ab", &[Capability::ReadJob]),
    ]);
    assert!(reads(&access, "default") && reads(&access, "team-ab"));
    assert!(!reads(&access, "team-b") && !reads(&access, "team-ac"));
    assert!(access.allows(Permission::In("team-ac", &[Capability::ReadJob, Capability::ListJobs])));
    assert_eq!(
        access.check(Permission::In("team-b", &[Capability::ReadJob])).unwrap_err().to_string(),
        "requires `read-job` in namespace `team-b`"
    );
}

#[test]
fn exact_path_rule_overrides_implicit_variable_access() {
    use VariableCapability::{Deny, List, Read, Write};
    let own = WorkloadScope { namespace: "team".into(), paths: vec!["nomad/jobs/web".into()] };
    let with = |rules: Vec<NamespaceRule>| match limited(rules) {
        Acl::Limited { policies, .. } => {
            Acl::Limited { policies, own: Some(Arc::new(own.clone())) }
        }
        Acl::Everything => unreachable!("`limited` returns a limited ACL"),
    };
    let allows = |access: &Acl, path: &str, capability| {
        access.allows(Permission::Variable(&VariableKey::new("team", path), capability))
    };
    let alone = with(Vec::new());
    assert!(allows(&alone, "nomad/jobs/web", Read) && allows(&alone, "nomad/jobs/web", List));
    assert!(!allows(&alone, "nomad/jobs/web", Write) && !allows(&alone, "nomad/jobs/web2", Read));
    assert!(!alone.allows(Permission::Variable(&VariableKey::new("b", "nomad/jobs/web"), Read)));
    assert!(
        alone.allows(Permission::Services("team"))
            && !alone.allows(Permission::Services("default"))
    );
    assert!(allows(&with(vec![variables("team", "nomad/*", &[Deny])]), "nomad/jobs/web", Read));
    let taken = with(vec![variables("team", "nomad/jobs/web", &[Deny])]);
    assert!(!allows(&taken, "nomad/jobs/web", Read));
    let more = with(vec![variables("*", "conf/*", &[Read])]);
    assert!(allows(&more, "conf/app", Read) && allows(&more, "conf/app", List));
    assert!(!allows(&more, "conf/app", Write));
}

#[test]
fn levels_include_lower_levels_and_deny_overrides() {
    let policy = |policy| {
        let rules = Rules { node: Some(LevelRule { policy }), ..Rules::default() };
        Arc::new(AclPolicy { rules, ..AclPolicy::default() })
    };
    let with = |levels: &[Level]| Acl::Limited {
        policies: levels.iter().map(|level| policy(*level)).collect(),
        own: None,
    };
    assert!(with(&[Level::Read, Level::Write]).allows(Permission::Node(Level::Write)));
    assert!(with(&[Level::Write]).allows(Permission::Node(Level::Read)));
    assert!(!with(&[Level::Read]).allows(Permission::Node(Level::Write)));
    assert!(!with(&[Level::Write, Level::Deny]).allows(Permission::Node(Level::Read)));
    assert!(!with(&[Level::Write]).allows(Permission::Agent(Level::Read)));
}

fn with_rules(rules: impl IntoIterator<Item = Rules>) -> Acl {
    let policy = |rules| Arc::new(AclPolicy { rules, ..AclPolicy::default() });
    Acl::Limited { policies: rules.into_iter().map(policy).collect(), own: None }
}

#[test]
fn a_pattern_is_as_distant_as_its_wildcards_are_long() {
    for (pattern, expected) in [
        ("team-ab", Some(0)),
        ("team-ab*", Some(1)),
        ("team-*", Some(3)),
        ("t*m-*b", Some(4)),
        ("*", Some(8)),
        ("*am*am*", None),
        ("*-*a*b*", Some(5)),
        ("*-a*a*", None),
    ] {
        assert_eq!(distance(pattern, "team-ab"), expected, "{pattern}");
    }
}

#[test]
fn no_token_can_access_the_variables_of_a_reserved_namespace() {
    let reads = |access: &Acl, namespace: &str| {
        let key = VariableKey::new(namespace, "key");
        access.allows(Permission::Variable(&key, VariableCapability::Read))
    };
    let secrets = [crate::csi::SECRETS_NAMESPACE, login::SECRETS_NAMESPACE];
    for access in [Acl::Everything, limited([variables("*", "*", &[VariableCapability::Read])])] {
        assert!(reads(&access, "default"));
        for namespace in secrets.into_iter().chain([INGRESS_NAMESPACE, MAINTENANCE_NAMESPACE]) {
            assert!(!reads(&access, namespace), "{namespace}");
        }
    }
}

#[test]
fn a_deny_of_the_path_or_the_namespace_overrides_a_variable_grant() {
    use VariableCapability::{Deny, List, Read, Write};
    let allows = |rules: &[NamespaceRule], capability| {
        let key = VariableKey::new("team", "db");
        limited(rules.to_vec()).allows(Permission::Variable(&key, capability))
    };
    let path = |capability| variables("team", "db", &[capability]);
    assert!(allows(&[path(Write)], Write) && !allows(&[path(Write)], List));
    assert!(allows(&[path(List)], List) && !allows(&[path(List)], Read));
    assert!(!allows(&[path(Read), path(Deny)], Read));
    assert!(!allows(&[path(Read), rule("team", &[Capability::Deny])], Read));
    let some = |rule| limited([rule]).allows(Permission::SomeVariable);
    assert!(some(path(List)) && !some(path(Deny)) && !some(rule("team", &[Capability::ReadJob])));
}

#[test]
fn shorthands_grant_only_their_capabilities_and_deny_overrides() {
    use HostVolumeCapability::{MountReadonly, MountReadwrite};
    use OperatorCapability::{KeyringRead, SnapshotSave};
    let rules = |word: &str| {
        let (name, policy) = (|| "a*".to_owned(), || word.to_owned());
        Rules {
            namespaces: vec![rule("a*", &namespace_policy(word).unwrap())],
            node_pools: vec![Rule {
                name: name(),
                policy: policy(),
                capabilities: node_pool_policy(word).unwrap(),
            }],
            host_volumes: vec![Rule {
                name: name(),
                policy: policy(),
                capabilities: host_volume_policy(word).unwrap(),
            }],
            operator: Some(OperatorRule {
                policy: policy(),
                capabilities: operator_policy(word).unwrap(),
            }),
            ..Rules::default()
        }
    };
    let pairs = [
        [Permission::Anything("ab"), Permission::In("ab", &[Capability::SubmitJob])],
        [
            Permission::NodePool("ab", NodePoolCapability::Read),
            Permission::NodePool("ab", NodePoolCapability::Delete),
        ],
        [Permission::HostVolume("ab", MountReadonly), Permission::HostVolume("ab", MountReadwrite)],
        [Permission::Servers(KeyringRead), Permission::Servers(SnapshotSave)],
        [Permission::Operator(Level::Read), Permission::Operator(Level::Write)],
    ];
    for (words, expected) in [
        (&["read"][..], [true, false]),
        (&["write"], [true, true]),
        (&["write", "deny"], [false, false]),
        (&[], [false, false]),
    ] {
        let access = with_rules(words.iter().copied().map(rules));
        for pair in pairs {
            assert_eq!(pair.map(|it| access.allows(it)), expected, "{words:?} {pair:?}");
        }
        assert!(!access.allows(Permission::HostVolume("b", MountReadonly)));
    }
}

#[test]
fn a_token_expires_at_its_expiration_time() {
    let token = AclToken { expiration_time: Timestamp(10), ..AclToken::default() };
    assert_eq!([9, 10, 11].map(|now| token.is_over(Timestamp(now))), [false, true, true]);
    assert!(!AclToken::default().is_over(Timestamp(11)));
}

#[test]
fn secrets_are_equal_only_if_every_byte_is() {
    let secret = |text: &str| Secret::from(text.to_owned());
    assert_eq!((secret("aa"), secret("aa").reveal()), (secret("aa"), "aa"));
    // The differences of "bb" cancel out under XOR.
    for other in ["", "a", "aaa", "ab", "ba", "bb"] {
        assert_ne!(secret("aa"), secret(other), "{other}");
    }
}

fn capability() -> impl Strategy<Value = Capability> {
    proptest::sample::select(Capability::ALL)
}

fn rules() -> impl Strategy<Value = Vec<NamespaceRule>> {
    let one = ("[ab*]{1,4}", proptest::collection::vec(capability(), 0..4));
    let one = one.prop_map(|(name, capabilities)| rule(&name, &capabilities));
    proptest::collection::vec(one, 0..6)
}

proptest! {
    #[test]
    fn patterns_agree_with_regex(pattern in "[ab*]{0,6}", name in "[ab]{0,6}") {
        let expression = format!("^{}$", pattern.replace('*', ".*"));
        let fits = regex::Regex::new(&expression).unwrap().is_match(&name);
        prop_assert_eq!(distance(&pattern, &name).is_some(), fits);
    }

    #[test]
    fn denies_unless_a_rule_grants(
        rules in rules(), name in "[ab]{1,4}", required in capability(),
    ) {
        let access = limited(rules.clone());
        let granted = rules.iter().any(|rule| {
            distance(&rule.name, &name).is_some() && rule.capabilities.contains(&required)
        });
        prop_assert!(granted || !access.allows(Permission::In(&name, &[required])));
        prop_assert!(!access.allows(Permission::Management));
        prop_assert!(!Acl::nothing().allows(Permission::In(&name, &[required])));
        prop_assert!(Acl::Everything.allows(Permission::In(&name, &[required])));
    }

    #[test]
    fn exact_deny_always_wins(
        rules in rules(), name in "[ab]{1,4}", required in capability(),
    ) {
        let denied = limited(rules.into_iter().chain([rule(&name, &[Capability::Deny])]));
        prop_assert!(!denied.allows(Permission::In(&name, &[required])));
        prop_assert!(!denied.allows(Permission::Anything(&name)));
    }

    #[test]
    fn policy_order_is_irrelevant(
        rules in rules(), name in "[ab]{1,4}", required in capability(),
    ) {
        let backwards = limited(rules.iter().rev().cloned());
        let right = Permission::In(&name, &[required]);
        prop_assert_eq!(limited(rules).allows(right), backwards.allows(right));
    }
}
