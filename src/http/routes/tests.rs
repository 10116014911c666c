//! Checks the permission and forwarding target of routes, and the structure of the table.

use std::sync::Arc;

use axum::body::Bytes;
use serde_json::json;
use stead_api::acl::rules;
use stead_model::acl::rules::{NodePoolCapability, OperatorCapability, VariableCapability};
use stead_model::acl::{Acl, AclPolicy, Capability};
use stead_model::{Allocation, Job, Task, TaskGroup};
use stead_state::State;

use super::*;
use crate::middleware::forward_target::RequestTarget;
use crate::middleware::permissions::{RequestParts, check};
use crate::query::Query;

const METHODS: [Method; 4] = [Method::GET, Method::PUT, Method::POST, Method::DELETE];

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
    let route = &resolve(method, path).auth;
    check(access, state, &RequestParts { route, method, path, query: &query, body: &body }).is_ok()
}

/// Returns an example path for a route pattern.
fn example_path(pattern: &str) -> String {
    pattern.replace("namespace/*", "namespace/default").replace("**", "a/b").replace('*', "x")
}

#[test]
fn permissions_match_the_matrix() {
    let (grants, state) = (grants(), State::new());
    let row = |route: &Route| {
        let pattern = route.path;
        let methods: Vec<_> = METHODS.into_iter().filter(|m| route.methods.contains(m)).collect();
        let target = example_path(pattern);
        let opens = |access: &Acl| {
            methods.iter().all(|method| allowed(access, &state, method, &target, ""))
        };
        let names: Vec<&str> =
            grants.iter().filter(|(_, one)| opens(one)).map(|(name, _)| name.as_str()).collect();
        let by = match names.as_slice() {
            _ if opens(&Acl::nothing()) => "public".to_owned(),
            [] => "management".to_owned(),
            names => names.join(" "),
        };
        assert!(opens(&Acl::Everything), "{pattern}");
        let methods: Vec<&str> = methods.iter().map(Method::as_str).collect();
        format!("{} {pattern}: {by}\n", methods.join("|"))
    };
    let matrix: String = table::ROUTES.iter().map(row).collect();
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
        (Method::GET, "allocation/a/"),
        (Method::DELETE, "job/a/allocations"),
        (Method::PUT, "client/allocation/a/exec"),
        (Method::GET, ""),
    ] {
        assert_eq!(
            resolve(&method, path).auth.requirement,
            Requirement::Management,
            "{method} {path}"
        );
    }
}

#[test]
fn namespace_comes_from_the_target_not_the_query() {
    let task = Task { name: "t".into(), driver: "raw_exec".into(), ..Task::default() };
    let group = TaskGroup { name: "g".into(), tasks: vec![task], ..TaskGroup::default() };
    let job = Job { id: "j".into(), task_groups: vec![group].into(), ..Job::default() };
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
    let action = "job/j/action?namespace=default&allocID=a&task=t&action=x";
    assert!(!get(&here, action) && !get(&there, action) && get(&node, action));
    let forwarded = |access| allowed(access, &state, &Method::CONNECT, action, "");
    assert!(!forwarded(&there) && forwarded(&node));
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

fn forwarded_to(method: &str, uri: &str, body: &'static str) -> RequestTarget {
    let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
    let method = method.parse().unwrap();
    resolve(&method, path).forward.target(&method, &Query::parse(query), &Bytes::from(body))
}

#[test]
fn requests_are_forwarded_to_their_target() {
    use RequestTarget::{Agent, Alloc, Node, Servers, StaleState, State};
    for (method, uri, target) in [
        ("GET", "jobs", State),
        ("PUT", "jobs?stale", State),
        ("GET", "job/a?stale=false", State),
        ("PUT", "search", State),
        ("GET", "agent/force-leave?stale", State),
        ("GET", "agent/monitor?server_id=leader&node_id=n", State),
        ("GET", "agent/members", Servers),
        ("GET", "jobs?stale", StaleState),
        ("GET", "job/a/b?index=3&stale=true", StaleState),
        ("GET", "event/stream", StaleState),
        ("GET", "client/fs/logs/a?task=x", Alloc("a".into())),
        ("GET", "client/allocation/a/exec", Alloc("a".into())),
        ("GET", "job/j/action?allocID=a", Alloc("a".into())),
        ("GET", "allocation/a/checks?stale", Alloc("a".into())),
        ("GET", "client/stats?node_id=n", Node("n".into())),
        ("GET", "agent/monitor?node_id=n", Node("n".into())),
        ("GET", "client/images?node_id=n", Node("n".into())),
        ("GET", "agent/self", Agent),
        ("GET", "agent/health", Agent),
        ("GET", "client/stats", Agent),
        ("GET", "regions", Agent),
        ("GET", "metrics", Agent),
        // Wrong methods and unknown paths.
        ("GET", "jobs/parse", Agent),
        ("DELETE", "agent/members", Servers),
        ("GET", "agent/unknown?node_id=n", Node("n".into())),
        ("PUT", "client/fs/unknown/a", Alloc("a".into())),
        ("GET", "unknown", State),
    ] {
        assert_eq!(forwarded_to(method, uri, ""), target, "{method} {uri}");
    }
    let body = r#"{"NodeID": "n", "Meta": {"a": "b"}}"#;
    assert_eq!(forwarded_to("PUT", "client/metadata", body), Node("n".into()));
    assert_eq!(forwarded_to("PUT", "client/metadata?node_id=n", r#"{"Meta": {"a": "b"}}"#), Agent);
}

/// Fails if an earlier pattern shadows a row, the rows of a pattern are not adjacent, or two rows
/// accept the same request.
#[test]
fn every_route_is_reachable() {
    for route in table::ROUTES {
        let path = example_path(route.path);
        let (routes, _) = routes_of(&path).unwrap();
        for method in METHODS.iter().filter(|method| route.methods.contains(method)) {
            let found = routes.iter().find(|other| other.methods.contains(method));
            assert!(found.is_some_and(|found| std::ptr::eq(found, route)), "{method} {path}");
        }
        assert!(!route.methods.contains(&Method::PATCH), "{path}: `All` is only for fallbacks");
    }
}

#[test]
fn every_fallback_is_reachable() {
    for row in fallback::FALLBACKS {
        let selects_row = |path: &str| {
            let mut methods = METHODS.into_iter().chain([Method::PATCH]);
            methods.any(|method| std::ptr::eq(fallback::find(&method, path).0, row))
        };
        for pattern in row.paths {
            let paths = ["a", "a/b"].map(|rest| pattern.replace("**", rest).replace('*', "x"));
            assert!(paths.iter().any(|path| selects_row(path)), "{pattern}");
        }
    }
}

#[test]
fn middleware_imports_no_handler_or_route() {
    let dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("middleware");
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let source = std::fs::read_to_string(&path).unwrap();
        for module in ["v1", "routes", "router"] {
            let is_used = source.contains(&format!("{module}::"))
                || source.contains(&format!("crate::{module}"));
            assert!(!is_used, "{} imports `{module}`", path.display());
        }
    }
}
