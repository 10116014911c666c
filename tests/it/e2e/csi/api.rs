//! The HTTP API of CSI: permissions, redaction, lists and warnings.

use serde_json::{Value, json};
use stead_testkit::lab::Agent;
use stead_testkit::require_root;

use super::harness::{Lab, PLUGIN, User, volume_spec};
use crate::STEAD;

/// Runs `stead`, and returns both of its output streams.
fn output(agent: &Agent, args: &[&str]) -> String {
    let out = agent.cli(args);
    String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned()
}

#[test]
fn volumes_are_listed_and_found_without_their_secrets() {
    let Some(lab) = Lab::new() else { return };
    let agent = &lab.agent;
    let warnings =
        |user: User<'_>| output(agent, &["job", "validate", &agent.job("j.hcl", &user.text())]);
    let missing = warnings(User::new("db", "data"));
    assert!(missing.contains("CSI volume \"data\" does not exist"), "{missing}");
    lab.run_plugin("monolith", &[]);
    agent.ok(&["namespace", "apply", "team"]);
    let secrets =
        "secrets {\n key = \"hunter2\"\n}\nmount_options {\n mount_flags = [\"noatime\"]\n}";
    lab.volume("create", &volume_spec("data", secrets));
    lab.volume("create", &volume_spec("logs", "namespace = \"team\""));
    let valid = warnings(User::new("db", "data"));
    assert!(!valid.contains("CSI"), "{valid}");
    let modes = User {
        access_mode: "multi-node-multi-writer",
        attachment_mode: "block-device",
        ..User::new("db", "data")
    };
    assert!(warnings(modes).contains("has no capability for access mode"));

    let volume = agent.api("/v1/volume/csi/data");
    assert_eq!((&volume["Secrets"], &volume["Schedulable"]), (&json!({}), &json!(true)));
    assert_eq!(volume["MountOptions"]["MountFlags"], json!(["[REDACTED]"]));
    assert_eq!(agent.api("/v1/vars?namespace=*"), json!([]));
    let read = output(agent, &["operator", "api", "/v1/var/default/data?namespace=_csi"]);
    assert!(read.contains("Permission denied") && !agent.log().contains("hunter2"), "{read}");

    let ids = |query: &str| -> Vec<Value> {
        let list = agent.api(&format!("/v1/volumes?type=csi{query}"));
        list.as_array().unwrap().iter().map(|volume| volume["ID"].clone()).collect()
    };
    assert_eq!(ids(""), ["data"]);
    assert_eq!(ids(&format!("&namespace=*&plugin_id={PLUGIN}")), ["data", "logs"]);
    assert_eq!(ids("&namespace=*&prefix=l"), ["logs"]);
    assert!(ids("&plugin_id=other").is_empty() && ids("&node_id=other").is_empty());
    let body = r#"{"Prefix": "d", "Context": "all"}"#;
    let found = agent.ok(&["operator", "api", "-X", "PUT", "/v1/search", body]);
    let found = &serde_json::from_str::<Value>(&found).unwrap()["Matches"];
    assert_eq!((&found["volumes"], &found["plugins"]), (&json!(["data"]), &json!([PLUGIN])));
    assert!(output(agent, &["namespace", "delete", "team"]).contains("has CSI volumes"));
}

#[test]
fn volumes_and_plugins_need_nomads_capabilities() {
    if !require_root() {
        return;
    }
    let agent = Agent::with(STEAD, "acl {\n  enabled = true\n}\n");
    let token = |name: &str, capabilities: &str, more: &str| {
        let rules =
            format!("namespace \"default\" {{\ncapabilities = [{capabilities}]\n}}\n{more}");
        let applied = agent.as_root(&["acl", "policy", "apply", name, &agent.job("p.hcl", &rules)]);
        assert!(applied.status.success());
        let created = agent.as_root(&["acl", "token", "create", "-policy", name, "-json"]).stdout;
        serde_json::from_slice::<Value>(&created).unwrap()["SecretID"].as_str().unwrap().to_owned()
    };
    let (all, plugin_read) = (
        r#""submit-job", "csi-mount-volume", "csi-write-volume", "csi-register-plugin""#,
        "plugin {\npolicy = \"read\"\n}\n",
    );
    let tokens = [
        token("jobs", r#""submit-job""#, plugin_read),
        token("no-plugin", all, ""),
        token("all", all, plugin_read),
    ];
    let denials = |command: [&str; 2], rest: &[&str]| {
        tokens.each_ref().map(|token| {
            let args = [&command[..], &["-token", token], rest].concat();
            output(&agent, &args).contains("Permission denied")
        })
    };
    let user = agent.job("user.hcl", &User::new("db", "data").text());
    assert_eq!(denials(["job", "run"], &["-detach", &user]), [true, true, false]);
    let plugin = "job \"plugin\" {\ngroup \"g\" {\ncount = 0\ntask \"t\" {\ndriver = \"docker\"\n\
                  config {\nimage = \"x\"\n}\ncsi_plugin {\nid = \"p\"\ntype = \"controller\"\n}\n}\n}\n}\n";
    let plugin = agent.job("plugin.hcl", plugin);
    assert_eq!(denials(["job", "run"], &["-detach", &plugin]), [true, false, false]);
    let api = |rest: &[&str]| denials(["operator", "api"], rest);
    let register = |namespace: &str| {
        let body = json!({"Volumes": [{"ID": "data", "Namespace": namespace}]}).to_string();
        api(&["-X", "PUT", "/v1/volume/csi/data", &body])
    };
    assert_eq!(register("default"), [true, true, false]);
    assert_eq!(register("team"), [true, true, true]);
    assert_eq!(api(&["-X", "DELETE", "/v1/volume/csi/data/delete"]), [true, true, false]);
    assert_eq!(api(&["-X", "DELETE", "/v1/volume/csi/data/detach?node=n"]), [true, true, false]);
    assert_eq!(api(&["/v1/volumes?type=csi"]), [true, false, false]);
    assert_eq!(api(&["/v1/plugin/csi/p"]), [false, true, false]);
}
