//! The API of dynamic host volumes: ACLs, namespaces, lists, deletion and snapshots.

use std::process::Output;

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use super::{agent_with, assert_has, output_text, requesting, run, volume, volumes};
use crate::STEAD;

/// Creates a volume with `mkdir` and returns its ID.
pub(super) fn create(agent: &Agent, spec: &Value) -> String {
    let body = json!({ "Volume": spec }).to_string();
    let response = agent.ok(&["operator", "api", "/v1/volume/host/create", &body]);
    let response: Value = serde_json::from_str(&response).unwrap();
    response["Volume"]["ID"].as_str().unwrap().to_owned()
}

fn names(list: &Value) -> Vec<&str> {
    let mut names: Vec<&str> =
        list.as_array().unwrap().iter().map(|one| one["Name"].as_str().unwrap()).collect();
    names.sort_unstable();
    names
}

#[test]
fn a_volume_outlives_its_job_and_is_deleted_with_data_only_on_request() {
    if !require_root() {
        return;
    }
    let agent = agent_with("");
    create(&agent, &json!({"Name": "data"}));
    let data = volume(&agent, "data", "ready");
    assert_eq!(run(&agent, &requesting("data", "echo kept > /data/file")).unwrap(), "");
    eventually("the allocation is garbage-collected", || {
        agent.ok(&["system", "gc"]);
        agent.api("/v1/allocations").as_array()?.is_empty().then_some(())
    });
    assert_eq!(run(&agent, &requesting("data", "cat /data/file")).unwrap(), "kept\n");
    assert_eq!(data.usage(&agent)["Files"], 1);

    let refusal = data.delete(&agent, "?if_empty=true");
    assert_has(&refusal, "HTTP 409");
    assert_has(&refusal, "volume holds data");
    assert!(data.path.join("file").exists());
    agent.ok(&["operator", "snapshot", "save", "before.snap"]);
    data.delete(&agent, "");
    assert!(volumes(&agent).is_empty() && !data.path.exists());

    // The snapshot brings back the record but not the data, and keeps a newer volume.
    create(&agent, &json!({"Name": "newer"}));
    volume(&agent, "newer", "ready");
    agent.ok(&["operator", "snapshot", "restore", "before.snap"]);
    volume(&agent, "newer", "ready");
    volume(&agent, "data", "unavailable").delete(&agent, "");
    assert_eq!(names(&volumes(&agent).into()), ["newer"]);
}

#[test]
fn lists_are_filtered_paged_and_block_until_a_change() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let id = create(&agent, &json!({"Name": "alpha", "Parameters": {"mode": "0750"}}));
    create(&agent, &json!({"Name": "beta"}));
    volume(&agent, "alpha", "ready");
    volume(&agent, "beta", "ready");
    let list = |query: &str| agent.api(&format!("/v1/volumes?type=host&{query}"));
    assert_eq!(names(&list("prefix=al")), ["alpha"]);
    assert_eq!(names(&list("filter=Parameters.mode%20==%20%220750%22")), ["alpha"]);
    assert!(names(&list("node_pool=other")).is_empty());
    let all = list("");
    assert_eq!(list("per_page=1"), json!([all[0]]));
    let token = format!("next_token=default.{}", all[1]["ID"].as_str().unwrap());
    assert_eq!(list(&token), json!([all[1]]));
    let search = json!({"Context": "host_volumes", "Prefix": &id[..8]}).to_string();
    assert_has(&agent.ok(&["operator", "api", "/v1/search", &search]), &id);

    let index = all.as_array().unwrap().iter().filter_map(|one| one["ModifyIndex"].as_u64()).max();
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| list(&format!("index={}", index.unwrap())));
        create(&agent, &json!({"Name": "gamma"}));
        assert_eq!(names(&waiting.join().unwrap()), ["alpha", "beta", "gamma"]);
    });
}

#[test]
fn tokens_reach_only_the_volumes_and_operations_of_their_namespace() {
    if !require_root() {
        return;
    }
    let agent = Agent::with(STEAD, "acl {\n  enabled = true\n}\n");
    let root = |args: &[&str]| {
        let out = agent.as_root(args);
        assert!(out.status.success(), "{}", output_text(&out));
        String::from_utf8(out.stdout).unwrap()
    };
    root(&["namespace", "apply", "team"]);
    let policy = agent.job("team.hcl", "namespace \"team\" { policy = \"write\" }");
    root(&["acl", "policy", "apply", "team", &policy]);
    let token = root(&["acl", "token", "create", "-policy", "team", "-json"]);
    let token: Value = serde_json::from_str(&token).unwrap();
    let user = |args: &[&str]| {
        agent.cli(
            &[&["operator", "api", "-token", token["SecretID"].as_str().unwrap()][..], args]
                .concat(),
        )
    };
    let json = |out: Output| -> Value {
        serde_json::from_slice(&out.stdout).unwrap_or_else(|_| panic!("{}", output_text(&out)))
    };
    let spec = |namespace: &str, name: &str| {
        json!({"Volume": {"Namespace": namespace, "Name": name}}).to_string()
    };
    let secret = root(&["operator", "api", "/v1/volume/host/create", &spec("", "secret")]);
    let secret = serde_json::from_str::<Value>(&secret).unwrap()["Volume"].take();
    let own = json(user(&["/v1/volume/host/create", &spec("team", "own")]))["Volume"].take();
    let path = |volume: &Value| format!("/v1/volume/host/{}", volume["ID"].as_str().unwrap());
    let own_path = path(&own) + "?namespace=team";

    assert_eq!(names(&json(user(&["/v1/volumes?type=host&namespace=*"]))), ["own"]);
    assert_eq!(json(user(&[&own_path]))["Name"], "own");
    assert_has(&output_text(&user(&[&(path(&secret) + "?namespace=*")])), "volume not found");
    let takeover = json!({"Volume": {"Namespace": "team", "ID": secret["ID"], "Name": "secret"}});
    let response = user(&["/v1/volume/host/create", &takeover.to_string()]);
    assert_has(&output_text(&response), "volume does not exist");
    let denied: [&[&str]; 5] = [
        &["/v1/volume/host/create?namespace=team", &spec("default", "x")],
        &["/v1/volume/host/register", &spec("team", "x")],
        &[&path(&secret)],
        &[&(path(&secret) + "/usage")],
        &["-X", "DELETE", &own_path],
    ];
    for args in denied {
        assert_has(&output_text(&user(args)), "Permission denied");
    }

    let refusal = output_text(&agent.as_root(&["namespace", "delete", "team"]));
    assert_has(&refusal, "has host volumes");
    root(&["operator", "api", "-X", "DELETE", &own_path]);
    root(&["namespace", "delete", "team"]);
}
