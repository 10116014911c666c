//! Checks the permission and forwarding target of routes, and the structure of the table.

use std::sync::Arc;

use axum::body::Bytes;
use serde_json::json;
use stead_model::acl::Acl;
use stead_model::{Allocation, Job, Task, TaskGroup};
use stead_state::State;

use super::matrix::METHODS;
use super::*;
use crate::middleware::forward_target::RequestTarget;
use crate::middleware::permissions::{RequestParts, check};
use crate::query::Query;

fn access(policy_json: &serde_json::Value) -> Acl {
    matrix::access(policy_json).unwrap()
}

fn resolve<'a>(method: &Method, path: &'a str) -> Resolved<'a> {
    Table::default().resolve(method, path)
}

fn allowed(access: &Acl, state: &State, method: &Method, target: &str, body: &str) -> bool {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let (query, body) = (Query::parse(query), Bytes::from(body.to_owned()));
    let route = &resolve(method, path).auth;
    check(access, state, &RequestParts { route, method, path, query: &query, body: &body }).is_ok()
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

#[test]
fn purging_a_job_needs_more_than_deregister_permission() {
    let delete = |capability: &str, target: &str| {
        let rules = json!({ "namespace": { "default": { "capabilities": [capability] } } });
        allowed(&access(&rules), &State::new(), &Method::DELETE, target, "")
    };
    assert!(delete("deregister-job", "job/x") && delete("deregister-job", "job/x?purge=false"));
    for target in ["job/x?purge=true", "job/x?purge=invalid"] {
        assert!(!delete("deregister-job", target) && delete("purge-job", target), "{target}");
    }
}

#[test]
fn only_lists_accept_the_wildcard_namespace() {
    let team = access(&json!({ "namespace": { "team": { "policy": "write" } } }));
    for (method, target, expected) in [
        (Method::GET, "jobs?namespace=*", true),
        (Method::GET, "services?namespace=*", true),
        (Method::POST, "jobs/statuses?namespace=*", true),
        (Method::GET, "services?namespace=other", false),
        (Method::PUT, "jobs?namespace=*", false),
        (Method::PUT, "job/x/dispatch?namespace=*", false),
        (Method::GET, "allocation/a?namespace=*", false),
    ] {
        assert_eq!(allowed(&team, &State::new(), &method, target, ""), expected, "{target}");
    }
}

#[test]
fn a_body_selects_the_target_only_where_the_handler_reads_it() {
    let variables = json!({ "path": { "*": { "capabilities": ["read", "write", "destroy"] } } });
    let team = access(&json!({
        "namespace": { "team": { "policy": "write", "variables": variables } },
        "node_pool": { "own": { "policy": "write" } },
    }));
    let volume = |namespace| json!({ "Volume": { "Namespace": namespace } });
    for (method, target, body, expected) in [
        (Method::PUT, "var/a", json!({ "Namespace": "team" }), true),
        (Method::PUT, "var/a?namespace=team", json!({ "Namespace": "other" }), false),
        (Method::GET, "var/a", json!({ "Namespace": "team" }), false),
        (Method::DELETE, "var/a", json!({ "Namespace": "team" }), false),
        (Method::PUT, "volume/host/create", volume("team"), true),
        (Method::PUT, "volume/host/create?namespace=team", volume(""), true),
        (Method::PUT, "volume/host/create?namespace=team", volume("other"), false),
        (Method::PUT, "job/x/plan", json!({ "Namespace": "team", "Job": {} }), false),
        (Method::PUT, "node/pools", json!({ "Name": "own" }), true),
        (Method::PUT, "node/pool/other", json!({ "Name": "own" }), false),
    ] {
        let is_allowed = allowed(&team, &State::new(), &method, target, &body.to_string());
        assert_eq!(is_allowed, expected, "{method} {target} {body}");
    }
}

#[test]
fn exec_needs_node_access_only_if_it_selects_a_task_without_isolation() {
    let task =
        |driver: &str| Task { name: driver.into(), driver: driver.into(), ..Task::default() };
    let tasks = vec![task("docker"), task("raw_exec")];
    let group = TaskGroup { name: "g".into(), tasks, ..TaskGroup::default() };
    let job = Job { id: "j".into(), task_groups: vec![group].into(), ..Job::default() };
    let alloc = json!({ "ID": "a", "Namespace": "team", "TaskGroup": "g", "Job": job });
    let mut state = State::new();
    state.restore_row(stead_state::Table::Allocs, "a", &alloc.to_string()).unwrap();
    let team = access(&json!({ "namespace": { "team": { "policy": "write" } } }));
    let exec = |task| {
        allowed(&team, &state, &Method::GET, &format!("client/allocation/a/exec?task={task}"), "")
    };
    assert_eq!(["docker", "raw_exec", ""].map(exec), [true, false, false]);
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

#[test]
fn matrix_refuses_routes_that_no_request_reaches() {
    use crate::feature_api::{Access, Target, Verb};
    let route = |verb, path| FeatureRoute::new(verb, path, Access::Management, Target::Leader);
    let own = [route(Verb::Get, "own"), route(Verb::Put, "own")];
    assert!(matrix::route_matrix(&own).unwrap().ends_with("PUT|POST own -> Leader: management\n"));
    matrix::route_matrix(&[own[0], route(Verb::Get, "other"), own[1]]).unwrap();
    for (routes, unreachable) in
        [(&[route(Verb::Get, "job/a")][..], "GET job/a"), (&[own[0], own[0]], "GET own")]
    {
        let error = matrix::route_matrix(routes).unwrap_err();
        assert!(error.contains(unreachable), "{error}");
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
