//! The routes with limited tokens.

use serde_json::{Value, json};
use stead_testkit::lab::{eventually, with_agent};

use super::api::{FILE, Shop, password, text};
use crate::STEAD;

pub(super) fn user<'a>(root: &Shop<'a>, name: &str, rules: &str) -> Shop<'a> {
    let rules = format!("namespace \"default\" {{\n{rules}\n}}");
    root.ok("PUT", &format!("acl/policy/{name}"), &json!({ "Name": name, "Rules": rules }));
    let token =
        root.ok("PUT", "acl/token", &json!({ "Name": name, "Type": "client", "Policies": [name] }));
    Shop { agent: root.agent, token: token["SecretID"].as_str().unwrap().to_owned() }
}

#[test]
fn a_caller_gets_no_secret_and_no_right_beyond_its_token() {
    const SUBMITS: &str = r#"capabilities = ["read-job", "submit-job", "parse-job"]"#;
    with_agent(STEAD, "acl { enabled = true }", |lab| {
        let root = Shop::create(&lab.agent, "hunter2");
        let mut edit =
            text(&FILE.replace("${PASSWORD}", "${PASSWORD}\n      B: x$hunter2 # hunter2"));
        edit["SetFiles"]["app.yaml"] = json!("services: {a: {image: hunter2}}");
        root.save(&edit);
        for caller in [user(&root, "viewer", "policy = \"read\""), user(&root, "ci", SUBMITS)] {
            for path in
                ["projects", "project/shop", "project/shop?version=1", "project/shop/versions"]
            {
                let body = caller.get(path).to_string();
                assert!(!body.contains("hunter2"), "{body}");
            }
            assert!(caller.get("project/shop").to_string().contains("web:1"));
            assert_eq!(caller.send("GET", "project/shop?reveal=true", &Value::Null).0, 403);
            assert_eq!(caller.send("PUT", "project/shop/plan", &json!({})).0, 403);
            assert_eq!(caller.send("DELETE", "project/shop?volumes=trash", &Value::Null).0, 403);
            caller.refuses(&password("other"), "Permission denied");
        }
        let reads = "variables {\npath \"*\" { capabilities = [\"read\", \"list\"] }\n}";
        user(&root, "reader", &format!("{SUBMITS}\n{reads}"))
            .refuses(&password("other"), "failed to write");
        root.await_password("hunter2");

        let writes = reads.replace('[', r#"["write", "destroy", "#);
        let anna = user(&root, "anna", &format!("policy = \"write\"\n{writes}"));
        let bind = format!("{}:/host", lab.agent.dir().display());
        anna.refuses(&text(&FILE.replace("data:/data", &bind)), "volumes {");
        anna.save(&password("second"));
        root.await_password("second");
        let versions = root.get("project/shop/versions");
        assert_eq!([&versions[0]["Author"], &versions[1]["Author"]], ["anna", "root"]);
        assert_eq!(versions[0]["Number"], 3);
    });
}

#[test]
fn middleware_settings_reach_a_proxy_but_not_a_viewer() {
    const LABELS: &str = "    expose: [80]
    labels:
      traefik.enable: 'true'
      traefik.http.routers.shop.rule: Host(`shop.localhost`)
      traefik.http.routers.shop.middlewares: key
      traefik.http.middlewares.key.headers.customRequestHeaders.X-Key: hunter2
    restart:";
    with_agent(STEAD, "acl { enabled = true }", |lab| {
        let root = Shop::new(&lab.agent);
        root.save(&text(&FILE.replace("    restart:", LABELS)));
        let [proxy, viewer] =
            ["proxy", "stead-viewer"].map(|it| user(&root, it, "policy = \"read\""));
        eventually("the proxy reads the header", || {
            proxy.get("services").to_string().contains("hunter2").then_some(())
        });
        let first = root.get("job/shop/services")[0].take();
        let service = format!("service/{}", first["ServiceName"].as_str().unwrap());
        let alloc = format!("allocation/{}", first["AllocID"].as_str().unwrap());
        for path in
            ["job/shop", "job/shop/services", "services", "services/instances", &service, &alloc]
        {
            let body = viewer.get(path).to_string();
            assert!(body.contains("shop.localhost") && !body.contains("hunter2"), "{path}: {body}");
        }
    });
}

#[test]
fn compose_needs_only_the_policy_write_for_a_project_without_values() {
    with_agent(STEAD, "acl { enabled = true }", |lab| {
        let (agent, root) = (&lab.agent, Shop::new(&lab.agent));
        let token = user(&root, "ci", "policy = \"write\"").token;
        std::fs::write(agent.dir().join("compose.yaml"), FILE.replace("${PASSWORD}", "a")).unwrap();
        for (verb, count) in [("up", 1), ("up", 1), ("down", 0), ("up", 1)] {
            agent.ok(&["compose", "-p", "shop", verb, "-token", &token]);
            assert_eq!(root.get("projects").as_array().unwrap().len(), count, "{verb}");
        }
    });
}
