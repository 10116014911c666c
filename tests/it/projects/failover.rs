//! Changes on three servers, whose leader or caller is killed.

use std::process::Stdio;

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, CLIENT, Lan, busybox_archive, eventually};

use super::api::{FILE, Shop, VARIABLE, password};
use crate::STEAD;

const SERVER: &str = r#"
acl { enabled = true }
mesh { enabled = false }
server {
  enabled = true
  bootstrap_expect = 3
  server_join { retry_join = ["10.88.0.1", "10.88.0.2", "10.88.0.3"] }
}
"#;
/// Services whose variables are written after that of `web`, which prolongs a change.
const IDLE_SERVICES: usize = 30;

fn leader(servers: &[Agent]) -> usize {
    eventually("all servers serve requests", || {
        for server in servers {
            server.try_api_as_root("/v1/projects")?;
        }
        let address = servers[0].try_api_as_root("/v1/status/leader")?;
        (0..3).find(|at| address.as_str().unwrap().starts_with(&format!("10.88.0.{}:", at + 1)))
    })
}

/// Starts a change of the password, and drops its request as soon as `path` has changed.
fn interrupt(agent: &Agent, value: &str, path: &str, index: &str) {
    let read = |query: &str| agent.try_api_as_root(&format!("/v1/{path}{query}")).unwrap();
    let before = read("");
    let mut curl = Shop::new(agent).curl("PUT", "project/shop", &password(value));
    let mut request = curl.stdout(Stdio::null()).spawn().unwrap();
    eventually("the change is under way", || {
        let now = read(&format!("?wait=2s&index={}", before["ModifyIndex"]));
        (now[index] != before[index]).then_some(())
    });
    request.kill().unwrap();
    request.wait().unwrap();
}

#[test]
fn an_interrupted_change_is_completed_or_undone() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut servers = [CLIENT, "", ""].map(|more| lan.agent("server", &format!("{SERVER}{more}")));
    servers.iter_mut().for_each(Agent::spawn);
    let follower = &servers[(leader(&servers) + 1) % 3];
    eventually("the node is ready", || {
        (follower.try_api_as_root("/v1/nodes")?[0]["Status"] == "ready").then_some(())
    });
    servers[0].load_image(&busybox_archive(&json!({})));
    let shop = Shop::create(follower, "first");
    let idle = json!({ "image": "web:1", "scale": 0, "environment": ["PASSWORD"] });
    let idle: Value = (0..IDLE_SERVICES).map(|at| (format!("z{at}"), idle.clone())).collect();
    let extra = json!({ "services": idle }).to_string();
    shop.save(&json!({ "SetFiles": { "compose.yaml": FILE, "compose.override.yaml": extra } }));
    interrupt(follower, "dropped", VARIABLE, "ModifyIndex");
    shop.await_password("dropped");

    for (value, path, index) in
        [("early", VARIABLE, "ModifyIndex"), ("late", "job/shop", "JobModifyIndex")]
    {
        let old = leader(&servers);
        let version = Shop::new(&servers[old]).get("job/shop")["Version"].take();
        interrupt(&servers[old], value, path, index);
        servers[old].kill();
        servers[old].spawn();
        let shop = Shop::new(&servers[leader(&servers)]);
        let expected = if shop.get("job/shop")["Version"] == version { "dropped" } else { value };
        println!("a kill during the change to {value:?} leaves {expected:?}");
        eventually("the variable agrees with the job", || {
            (shop.get(VARIABLE)["Items"]["PASSWORD"] == expected).then_some(())
        });
        shop.await_password(expected);
        assert!(!shop.plan(&json!({})).contains("update "));
    }
}
