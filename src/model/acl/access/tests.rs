//! Unit and property tests of authorization.

use proptest::prelude::*;

use super::*;
use crate::acl::rules::{PathRule, VariablesRule, namespace_policy};

fn rule(name: &str, capabilities: &[Capability]) -> NamespaceRule {
    let capabilities = capabilities.to_vec();
    NamespaceRule { name: name.into(), capabilities, ..NamespaceRule::default() }
}

fn limited(rules: impl IntoIterator<Item = NamespaceRule>) -> Access {
    // Put each rule in a separate policy, which must not affect the result.
    let policy = |rule| {
        let rules = Rules { namespaces: vec![rule], ..Rules::default() };
        Arc::new(AclPolicy { rules, ..AclPolicy::default() })
    };
    Access::Limited { policies: rules.into_iter().map(policy).collect(), own: None }
}

fn reads(access: &Access, namespace: &str) -> bool {
    access.allows(Right::In(namespace, &[Capability::ReadJob]))
}

fn variables(namespace: &str, path: &str, capabilities: &[VariableCapability]) -> NamespaceRule {
    let path = PathRule { path_spec: path.into(), capabilities: capabilities.to_vec() };
    let variables = Some(VariablesRule { paths: vec![path] });
    NamespaceRule { name: namespace.into(), variables, ..NamespaceRule::default() }
}

#[test]
fn the_nearest_rule_counts_alone() {
    let access = limited([
        rule("*", &namespace_policy("write").unwrap()),
        rule("team-*", &[Capability::Deny]),
        rule("team-a*", &[Capability::ListJobs]),
        rule("team-ab", &[Capability::ReadJob]),
    ]);
    assert!(reads(&access, "default") && reads(&access, "team-ab"));
    assert!(!reads(&access, "team-b") && !reads(&access, "team-ac"));
    assert!(access.allows(Right::In("team-ac", &[Capability::ReadJob, Capability::ListJobs])));
    assert_eq!(
        access.check(Right::In("team-b", &[Capability::ReadJob])).unwrap_err().to_string(),
        "requires `read-job` in namespace `team-b`"
    );
}

#[test]
fn a_task_reads_its_own_variables_unless_a_rule_names_them() {
    use VariableCapability::{Deny, List, Read, Write};
    let own = Own { namespace: "team".into(), paths: vec!["nomad/jobs/web".into()] };
    let with = |rules: Vec<NamespaceRule>| match limited(rules) {
        Access::Limited { policies, .. } => {
            Access::Limited { policies, own: Some(Arc::new(own.clone())) }
        }
        Access::Everything => unreachable!("`limited` returns a limited ACL"),
    };
    let may = |access: &Access, path: &str, what| {
        access.allows(Right::Variable(&VariableKey::new("team", path), what))
    };
    let alone = with(Vec::new());
    assert!(may(&alone, "nomad/jobs/web", Read) && may(&alone, "nomad/jobs/web", List));
    assert!(!may(&alone, "nomad/jobs/web", Write) && !may(&alone, "nomad/jobs/web2", Read));
    assert!(!alone.allows(Right::Variable(&VariableKey::new("b", "nomad/jobs/web"), Read)));
    assert!(alone.allows(Right::Services("team")) && !alone.allows(Right::Services("default")));
    assert!(may(&with(vec![variables("team", "nomad/*", &[Deny])]), "nomad/jobs/web", Read));
    let taken = with(vec![variables("team", "nomad/jobs/web", &[Deny])]);
    assert!(!may(&taken, "nomad/jobs/web", Read));
    let more = with(vec![variables("*", "conf/*", &[Read])]);
    assert!(may(&more, "conf/app", Read) && may(&more, "conf/app", List));
    assert!(!may(&more, "conf/app", Write));
}

#[test]
fn levels_include_the_lower_ones_and_deny_outweighs_them() {
    let policy = |policy| {
        let rules = Rules { node: Some(LevelRule { policy }), ..Rules::default() };
        Arc::new(AclPolicy { rules, ..AclPolicy::default() })
    };
    let with = |levels: &[Level]| Access::Limited {
        policies: levels.iter().map(|level| policy(*level)).collect(),
        own: None,
    };
    assert!(with(&[Level::Read, Level::Write]).allows(Right::Node(Level::Write)));
    assert!(with(&[Level::Write]).allows(Right::Node(Level::Read)));
    assert!(!with(&[Level::Read]).allows(Right::Node(Level::Write)));
    assert!(!with(&[Level::Write, Level::Deny]).allows(Right::Node(Level::Read)));
    assert!(!with(&[Level::Write]).allows(Right::Agent(Level::Read)));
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
    fn a_pattern_fits_what_a_regular_expression_says(pattern in "[ab*]{0,6}", name in "[ab]{0,6}") {
        let expression = format!("^{}$", pattern.replace('*', ".*"));
        let fits = regex::Regex::new(&expression).unwrap().is_match(&name);
        prop_assert_eq!(distance(&pattern, &name).is_some(), fits);
    }

    #[test]
    fn nothing_is_allowed_that_no_rule_speaks_of(
        rules in rules(), name in "[ab]{1,4}", wanted in capability(),
    ) {
        let access = limited(rules.clone());
        let spoken = rules.iter().any(|rule| {
            distance(&rule.name, &name).is_some() && rule.capabilities.contains(&wanted)
        });
        prop_assert!(spoken || !access.allows(Right::In(&name, &[wanted])));
        prop_assert!(!access.allows(Right::Management));
        prop_assert!(!Access::nothing().allows(Right::In(&name, &[wanted])));
        prop_assert!(Access::Everything.allows(Right::In(&name, &[wanted])));
    }

    #[test]
    fn a_rule_that_names_and_denies_cannot_be_outweighed(
        rules in rules(), name in "[ab]{1,4}", wanted in capability(),
    ) {
        let denied = limited(rules.into_iter().chain([rule(&name, &[Capability::Deny])]));
        prop_assert!(!denied.allows(Right::In(&name, &[wanted])));
        prop_assert!(!denied.allows(Right::Anything(&name)));
    }

    #[test]
    fn the_order_of_policies_makes_no_difference(
        rules in rules(), name in "[ab]{1,4}", wanted in capability(),
    ) {
        let backwards = limited(rules.iter().rev().cloned());
        let right = Right::In(&name, &[wanted]);
        prop_assert_eq!(limited(rules).allows(right), backwards.allows(right));
    }
}
