//! Permissions of the usage history. A node trusts forwarded requests, so each route is requested
//! both through a server and on the node.

use serde_json::Value;
use stead_testkit::lab::{Agent, Lan, SLEEPER, client_of, eventually};

use crate::STEAD;

const ACL: &str = "acl {\n  enabled = true\n}\n";
const FAST: &str = "client {\n  usage_history {\n    interval = \"1s\"\n  }\n}\n";

/// Returns the namespace of each series, or the error. The node's series has none.
fn namespaces(agent: &Agent, token: &str, path: &str) -> Result<Vec<String>, String> {
    let out = agent.cli(&["operator", "api", "-token", token, path]);
    if !out.status.success() {
        return Err(String::from_utf8_lossy(&out.stderr).into_owned());
    }
    let history: Value = serde_json::from_slice(&out.stdout).unwrap();
    let all = history["Series"].as_array().unwrap().iter();
    Ok(all.map(|series| series["Namespace"].as_str().unwrap().to_owned()).collect())
}

fn token(server: &Agent, name: &str, rules: &str) -> String {
    let file = server.dir().join("rules.hcl");
    std::fs::write(&file, rules).unwrap();
    server.ok(&["acl", "policy", "apply", name, file.to_str().unwrap()]);
    let created = server.ok(&["acl", "token", "create", "-policy", name, "-json"]);
    serde_json::from_str::<Value>(&created).unwrap()["SecretID"].as_str().unwrap().to_owned()
}

#[test]
fn a_token_sees_only_its_namespaces() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut server = lan.agent("server", &format!("server {{\n  enabled = true\n}}\n{ACL}"));
    server.spawn();
    let root = eventually("the management token works", || {
        let token =
            std::fs::read_to_string(server.dir().join("data/server/management.token")).ok()?;
        server.cli(&["job", "status"]).status.success().then(|| token.trim().to_owned())
    });
    let mut client = lan.agent("client", &format!("{}\n{ACL}{FAST}", client_of(&server.ip)));
    client.spawn();
    server.wait_for_nodes("ready", 1);
    let node = format!("node_id={}", server.api("/v1/nodes")[0]["ID"].as_str().unwrap());
    server.ok(&["namespace", "apply", "team"]);
    let file = server.dir().join("sleeper.hcl");
    std::fs::write(&file, SLEEPER).unwrap();
    for namespace in ["default", "team"] {
        server.ok(&["job", "run", "-detach", "-namespace", namespace, file.to_str().unwrap()]);
    }
    let team = token(&server, "team", "namespace \"team\" { capabilities = [\"read-job\"] }");
    let nodes = token(&server, "nodes", "node { policy = \"read\" }");
    let other = token(&server, "other", "agent { policy = \"read\" }");
    let summary = format!("/v1/client/stats/summary?{node}");
    eventually("both jobs have a history", || {
        (namespaces(&server, &root, &summary).ok()? == ["", "default", "team"]).then_some(())
    });

    let of_node = format!("/v1/client/stats/history?{node}");
    let of_job = |namespace: &str| {
        format!("/v1/client/job/sleeper/stats/history?{node}&namespace={namespace}")
    };
    let of_alloc = |namespace: &str| {
        let allocs = server.api(&format!("/v1/job/sleeper/allocations?namespace={namespace}"));
        let id = allocs[0]["ID"].as_str().unwrap();
        format!("/v1/client/allocation/{id}/stats/history?namespace=team")
    };
    let denied = Err("Permission denied");
    let cases = [
        (&team, summary.clone(), Ok("team")),
        (&nodes, summary.clone(), Ok("")),
        (&other, summary, denied),
        (&nodes, of_node.clone(), Ok("")),
        (&team, of_node, denied),
        (&team, of_job("team"), Ok("team")),
        (&team, of_job("default"), denied),
        (&team, of_job("*"), Err("invalid namespace")),
        (&nodes, of_job("team"), denied),
        (&team, of_alloc("team"), Ok("team")),
        (&team, of_alloc("default"), denied),
    ];
    for agent in [&server, &client] {
        for (token, path, expected) in &cases {
            match (namespaces(agent, token, path), expected) {
                (Ok(found), Ok(namespace)) => assert_eq!(found, [*namespace], "{path}"),
                (Err(error), Err(text)) => assert!(error.contains(text), "{path}: {error}"),
                (found, _) => panic!("{path}: expected {expected:?}, got {found:?}"),
            }
        }
    }
}
