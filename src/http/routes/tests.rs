//! Checks every route against every grant that a policy can contain.

use std::sync::Arc;

use serde_json::json;
use stead_api::acl::rules;
use stead_model::acl::AclPolicy;
use stead_model::{Allocation, Job as Noun, Task, TaskGroup};

use super::*;

fn access(policy_json: &serde_json::Value) -> Acl {
    let policy = AclPolicy { rules: rules(policy_json).unwrap(), ..AclPolicy::default() };
    Acl::Limited { policies: vec![Arc::new(policy)], own: None }
}

/// Returns one ACL for each single grant.
fn grants() -> Vec<(String, Acl)> {
    let capabilities = Capability::ALL.iter().map(|one| one.word());
    let in_namespace = capabilities.map(|word| {
        (word.to_owned(), json!({ "namespace": { "default": { "capabilities": [word] } } }))
    });
    let variables = VariableCapability::ALL.iter().map(|one| {
        let path = json!({ "path": { "*": { "capabilities": [one.word()] } } });
        let namespace = json!({ "default": { "variables": path } });
        (format!("variables:{}", one.word()), json!({ "namespace": namespace }))
    });
    let pools = NodePoolCapability::ALL.iter().map(|one| {
        let rule = json!({ "*": { "capabilities": [one.word()] } });
        (format!("node_pool:{}", one.word()), json!({ "node_pool": rule }))
    });
    let servers = OperatorCapability::ALL.iter().map(|one| {
        let rule = json!({ "capabilities": [one.word()] });
        (format!("operator:{}", one.word()), json!({ "operator": rule }))
    });
    let levels = ["agent", "node", "operator", "quota"].into_iter().flat_map(|kind| {
        ["read", "write"]
            .map(|word| (format!("{kind}:{word}"), json!({ kind: { "policy": word } })))
    });
    let plugins = ["list", "read"]
        .map(|word| (format!("plugin:{word}"), json!({ "plugin": { "policy": word } })));
    let all = in_namespace.chain(variables).chain(pools).chain(servers).chain(levels);
    all.chain(plugins)
        .filter(|(name, _)| !name.ends_with("deny"))
        .map(|(name, policy_json)| (name, access(&policy_json)))
        .collect()
}

fn allowed(access: &Acl, state: &State, method: &Method, target: &str, body: &str) -> bool {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let (query, body) = (Query::parse(query), Bytes::from(body.to_owned()));
    check(access, state, &RequestParts { method, path, query: &query, body: &body }).is_ok()
}

/// Returns an example path for a route pattern.
fn target(pattern: &str) -> String {
    // Expand the short names of two-segment job actions.
    let pattern = pattern
        .replace("*/tag", "*/versions/v/tag")
        .replace("*/force", "*/periodic/force")
        .replace("*/payload", "*/dispatch/payload");
    pattern.replace("namespace/*", "namespace/default").replace("**", "a/b").replace('*', "x")
}

#[test]
fn permissions_match_the_matrix() {
    let (grants, state) = (grants(), State::new());
    let row = |(methods, pattern, _): &Route| {
        let target = target(pattern);
        let opens = |access: &Acl| {
            methods.iter().all(|method| allowed(access, &state, method, &target, ""))
        };
        let names: Vec<&str> =
            grants.iter().filter(|(_, one)| opens(one)).map(|(name, _)| name.as_str()).collect();
        let by = match names.as_slice() {
            _ if opens(&Acl::nothing()) => "everybody".to_owned(),
            [] => "management".to_owned(),
            names => names.join(" "),
        };
        assert!(opens(&Acl::Everything), "{pattern}");
        let methods: Vec<&str> = methods.iter().map(Method::as_str).collect();
        format!("{} {pattern}: {by}\n", methods.join("|"))
    };
    let matrix: String = TABLE.iter().map(row).collect();
    assert!(matrix == include_str!("matrix.txt"), "matrix.txt should be:\n{matrix}");
}

#[test]
fn unlisted_routes_require_management() {
    for (method, path) in [
        (Method::GET, "made/up"),
        (Method::DELETE, "jobs"),
        (Method::GET, "var"),
        (Method::PATCH, "job/a"),
        (Method::GET, "node/a/b/c"),
        (Method::GET, "acl/tokens/"),
    ] {
        assert_eq!(need(&method, path).0, Requirement::Management, "{method} {path}");
    }
}

#[test]
fn namespace_comes_from_the_target_not_the_query() {
    let task = Task { name: "t".into(), driver: "raw_exec".into(), ..Task::default() };
    let group = TaskGroup { name: "g".into(), tasks: vec![task], ..TaskGroup::default() };
    let job = Noun { id: "j".into(), task_groups: vec![group].into(), ..Noun::default() };
    let alloc = Allocation {
        id: "a".into(),
        namespace: "team".into(),
        task_group: "g".into(),
        job: Some(Arc::new(job)),
        ..Allocation::default()
    };
    let mut state = State::new();
    let row = serde_json::to_string(&alloc).unwrap();
    state.restore_row(stead_state::Table::Allocs, "a", &row).unwrap();
    let here = access(&json!({ "namespace": { "default": { "policy": "write" } } }));
    let there = access(&json!({ "namespace": { "team": { "policy": "write" } } }));
    let node = access(&json!({ "namespace": { "team": {
        "policy": "write", "capabilities": ["alloc-node-exec"],
    } } }));
    let get = |access, target: &str| allowed(access, &state, &Method::GET, target, "");
    for target in ["allocation/a", "client/fs/cat/a?namespace=default", "client/fs/logs/a"] {
        assert!(!get(&here, target) && get(&there, target), "{target}");
    }
    // A command in a task without isolation has full access to the node.
    let exec = "client/allocation/a/exec?task=t";
    assert!(!get(&here, exec) && !get(&there, exec) && get(&node, exec));
    for (method, target, body) in [
        (Method::PUT, "jobs", r#"{"Job": {"ID": "x", "Namespace": "team"}}"#),
        (Method::PUT, "jobs", r#"{"Namespace": "team", "Job": {"Namespace": "default"}}"#),
        (Method::POST, "job/x/plan", r#"{"job": {"namespace": "team"}}"#),
        (Method::PUT, "jobs?namespace=team", r#"{"Job": {"Namespace": "default"}}"#),
    ] {
        assert!(!allowed(&here, &state, &method, target, body), "{body}");
        assert!(allowed(&there, &state, &method, target, body), "{body}");
    }
    assert!(get(&there, "jobs?namespace=*") && !get(&there, "jobs"));
}

#[test]
fn job_id_that_looks_like_an_action_needs_deregister_permission() {
    let tags =
        access(&json!({ "namespace": { "default": { "capabilities": ["tag-job-version"] } } }));
    let delete = |target: &str| allowed(&tags, &State::new(), &Method::DELETE, target, "");
    assert!(delete("job/x/versions/v/tag") && !delete("job/x/tag") && !delete("job/x"));
}
