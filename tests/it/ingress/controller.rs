//! One agent: routes follow the jobs, and the proxy shares the host with jobs and programs.

use serde_json::Value;
use stead_testkit::lab::{
    GATEWAY, Isolated, PUBLIC, eventually, job, task, web_server, with_agent,
};

use super::harness::{Client, app, local_dir, route_of};
use crate::STEAD;

const URL: &str = "https://app.internal";
const TAGS: &[&str] = &["ingress=app.internal", "ingress=plain.internal entrypoints=web"];

/// Returns an app whose requests may outlast the default drain timeouts, as they do on a busy host.
pub(super) fn draining_app(text: &str, tags: &[&str], port: &str) -> String {
    format!("meta {{\nstead_update_drain_timeout = \"50s\"\n}}\n{}", app(text, tags, port))
}

fn client(host: &Isolated) -> Client {
    Client { from: host.internet.clone(), address: PUBLIC }
}

fn status(host: &Isolated) -> Value {
    serde_json::from_str(&host.agent.ok(&["ingress", "status", "-json"])).unwrap()
}

fn await_route(host: &Isolated, wanted: &str) -> Value {
    eventually(&format!("the route is {wanted}"), || {
        Some(route_of(&status(host), "app.internal")).filter(|route| route["Status"] == wanted)
    })
}

fn await_deployment(host: &Isolated) {
    eventually("the deployment has succeeded", || {
        (host.agent.api("/v1/job/app/deployment")["Status"] == "successful").then_some(())
    });
}

fn proxy_pid(host: &Isolated) -> Value {
    host.agent.api("/v1/client/ingress")["Proxy"]["pid"].clone()
}

#[test]
fn route_follows_health_updates_and_agent_restarts() {
    with_agent(STEAD, "", |host| {
        let (client, data) = (client(host), host.agent.dir().join("data"));
        assert!(host.agent.ok(&["ingress", "status"]).starts_with("No routes found"));
        assert!(!data.join("ingress").exists() && client.status("http://app.internal") == "000");

        let output = host.submit("app", "service", &draining_app("v1", TAGS, ""));
        let is_listed = |line: &str| line.contains(URL) && line.ends_with("everyone");
        assert!(output.lines().any(is_listed) && !output.contains("Warnings"), "{output}");
        mistyped_tags_get_a_warning(host);
        let first = host.started("app");
        let route = await_route(host, "ready");
        assert_eq!(client.curl(URL), "v1");
        assert_eq!(route["URLs"][0], URL);
        assert_eq!(route["Backends"][0]["AllocID"], first.as_str());
        let details = host.agent.ok(&["ingress", "status", "app.internal"]);
        assert!(details.contains("healthy") && details.contains("valid"), "{details}");
        host.agent.fails(&["ingress", "status", "other.internal"], "other.internal");
        await_deployment(host);

        let health = local_dir(&data, &first).join("health");
        std::fs::remove_file(&health).unwrap();
        client.await_status(URL, "503");
        let list = host.agent.ok(&["ingress", "status"]);
        assert!(list.contains("unavailable") && list.contains("its checks do not pass"), "{list}");
        assert!(list.contains("listens on port 8080"), "{list}");
        std::fs::write(&health, "").unwrap();
        client.await_page(URL, "v1");

        // The only instance is replaced. It keeps running for its request.
        let load = client.start_load("plain.internal");
        let slow = client.start_slow(URL, local_dir(&data, &first));
        host.submit("app", "service", &draining_app("v2", TAGS, ""));
        client.await_page(URL, "v2");
        await_deployment(host);
        assert_eq!(slow.finish(), "v1");
        assert_eq!(host.agent.alloc_with("app", "complete"), first);

        let (second, pid) = (host.started("app"), proxy_pid(host));
        let slow = client.start_slow(URL, local_dir(&data, &second));
        variables_are_hidden(host);
        host.agent.ok(&["operator", "root", "keyring", "rotate", "-now", "-full"]);
        host.agent.terminate();
        assert_eq!(client.curl(URL), "v2");
        host.agent.launch();
        host.agent.kill();
        host.agent.launch();
        let serial = |route: &Value| route["Certificates"][0]["Serial"].clone();
        assert_eq!(serial(&await_route(host, "ready")), serial(&route));
        assert!(pid.is_u64() && proxy_pid(host) == pid, "{pid}");
        assert_eq!(slow.finish(), "v2");
        load.finish();

        // Without an instance the route remains, and the last request still gets its response.
        let slow = client.start_slow(URL, local_dir(&data, &second));
        host.agent.ok(&["job", "scale", "-detach", "app", "0"]);
        client.await_status(URL, "503");
        assert_eq!(slow.finish(), "v2");
        host.agent.ok(&["job", "stop", "-detach", "app"]);
        client.await_status("http://app.internal", "000");
        refused_connections_are_reported(host);
    });
}

/// Runs an app without a check, which listens late. The status recovers without a request.
/// Then points its service at the proxy.
fn refused_connections_are_reported(host: &Isolated) {
    let server = web_server("late", "8080");
    let script = format!("until [ -e $NOMAD_TASK_DIR/listen ]; do sleep 0.1; done; {server}");
    let group = format!(
        "network {{\nmode = \"bridge\"\nport \"http\" {{\nto = 8080\n}}\n}}\n\
         service {{\nname = \"late\"\nport = \"http\"\ntags = {TAGS:?}\n}}\n{}",
        task("t", "docker", "", "", &script)
    );
    let alloc = host.service("late", &group);
    client(host).await_status(URL, "502");
    let explanation = await_route(host, "unavailable")["Explanation"].to_string();
    assert!(explanation.contains("cannot connect: connection refused"), "{explanation}");
    let local = local_dir(&host.agent.dir().join("data"), &alloc);
    std::fs::write(local.join("listen"), "").unwrap();
    assert_eq!(await_route(host, "ready")["Warnings"], serde_json::json!([]));
    assert_eq!(client(host).curl(URL), "late");

    // The bridge's address is not the one that the node advertises, and would lead to the proxy.
    let service = format!("address = \"{GATEWAY}\"\nport = \"80\"\ntags");
    host.submit("late", "service", &group.replace("port = \"http\"\ntags", &service));
    eventually("the address is refused", || {
        let explanation = route_of(&status(host), "app.internal")["Explanation"].to_string();
        explanation.contains("does not dial this address").then_some(())
    });
    client(host).await_status(URL, "503");
}

fn mistyped_tags_get_a_warning(host: &Isolated) {
    let mistyped = ["ingres=a.internal", "ingress:a.internal", "ingress = a", "ingress=a"];
    let others = ["ingress=true", "egress=a.internal", "ingress", "ingress.class=nginx"];
    let group = app("typo", &[mistyped, others].concat(), "");
    let file = host.agent.job("typo.hcl", &job("typo", "service", &group));
    let output = host.agent.cli(&["job", "plan", &file]);
    let output = String::from_utf8_lossy(&output.stdout);
    let is_reported = |tag: &str| output.contains(&format!("the tag {tag:?} creates no route"));
    assert!(mistyped.into_iter().all(is_reported), "{output}");
    assert!(!others.into_iter().any(is_reported), "{output}");
}

fn variables_are_hidden(host: &Isolated) {
    let agent = &host.agent;
    assert_eq!(agent.api("/v1/vars?namespace=*"), serde_json::json!([]));
    let search = r#"{"Prefix": "", "Text": "login", "Context": "vars"}"#;
    for path in ["/v1/search?namespace=_ingress", "/v1/search/fuzzy?namespace=*"] {
        let found = agent.ok(&["operator", "api", "-X", "POST", path, search]);
        assert!(found.contains("Matches") && !found.contains("login"), "{found}");
    }
    for command in [&["get", "login"][..], &["put", "login", "key=x"], &["purge", "login"]] {
        let args = [&["var", command[0], "-namespace", "_ingress"], &command[1..]].concat();
        let output = agent.cli(&args);
        assert!(
            String::from_utf8_lossy(&output.stderr).contains("Permission denied"),
            "{output:?}"
        );
    }
}

/// Returns a group like Traefik's, which serves `own proxy` on the static ports 80 and 443.
fn own_proxy() -> String {
    let ports =
        "port \"web\" {\nstatic = 80\nto = 8080\n}\nport \"tls\" {\nstatic = 443\nto = 8080\n}";
    let task = task("t", "docker", "", "", &web_server("own proxy", "8080"));
    format!("network {{\nmode = \"bridge\"\n{ports}\n}}\n{task}")
}

#[test]
fn jobs_and_other_programs_keep_their_ports() {
    with_agent(STEAD, "", |host| {
        let (client, plain) = (client(host), "http://plain.internal");
        let output = host.submit("edge", "service", &own_proxy());
        assert!(!output.contains("ingress"), "{output}");
        let edge = host.started("edge");
        let output = host.submit("app", "service", &app("app", TAGS, ""));
        assert!(output.contains("another job uses port 443 on every node"), "{output}");
        let explanation = await_route(host, "failed")["Explanation"].to_string();
        assert!(explanation.contains(r#"port 443 is in use by job \"edge\""#), "{explanation}");
        client.await_page(plain, "own proxy");

        // The job has no allocation, but is not stopped.
        host.agent.ok(&["alloc", "signal", "-s", "SIGKILL", &edge]);
        host.newest("edge", &["failed"]);
        let index = host.agent.api(&format!("/v1/allocation/{edge}"))["ModifyIndex"].clone();
        let report = host.agent.api(&format!("/v1/client/ingress?applied={index}"));
        assert!(report["IsCurrent"] == true && report["Proxy"]["pid"].is_null(), "{report}");
        assert_eq!(client.status(plain), "000");

        let program = host.host.serve(443);
        host.agent.ok(&["job", "stop", "-detach", "edge"]);
        client.await_page(plain, "app");
        let explanation = await_route(host, "failed")["Explanation"].to_string();
        assert!(explanation.contains(&format!("(pid {}", std::process::id())), "{explanation}");
        let doctor = host.agent.api("/v1/agent/doctor").to_string();
        for text in ["the proxy listens on 80", "leaves port 443 to", "is public: the ingress"] {
            assert!(doctor.contains(text), "{doctor}");
        }
        drop(program);
        host.agent.ok(&["operator", "api", "-X", "PUT", "/v1/agent/reload"]);
        client.await_page(URL, "app");

        // A job that is placed later gets the ports at its first attempt.
        let output = host.submit("later", "service", &own_proxy());
        assert!(output.contains("static port 80 is an entry point of the ingress"), "{output}");
        host.started("later");
        client.await_page(plain, "own proxy");
        host.agent.ok(&["job", "stop", "-detach", "later"]);
        client.await_page(URL, "app");
    });
}

#[test]
fn a_token_neither_sees_nor_displaces_the_routes_of_other_namespaces() {
    with_agent(STEAD, "acl {\nenabled = true\n}", |host| {
        let agent = &host.agent;
        let root = |args: &[&str]| {
            let output = agent.as_root(args);
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        root(&["namespace", "apply", "team"]);
        let run = |namespace: &str, name: &str, tag: &str| {
            let group = format!("count = 0\n{}", app(name, &[tag], ""));
            let file = agent.job("job.hcl", &job(name, "service", &group));
            root(&["job", "run", "-detach", "-namespace", namespace, &file]);
        };
        run("team", "older", "ingress=team.internal");
        run("default", "secret", "ingress=app.internal");
        client(host).await_status(URL, "503");
        // The older job cannot take the name by an update.
        run("team", "older", "ingress=team.internal,app.internal");

        let policy = agent.job("policy.hcl", "namespace \"team\" {\npolicy = \"write\"\n}");
        root(&["acl", "policy", "apply", "team", &policy]);
        let token = root(&["acl", "token", "create", "-policy", "team", "-t", "{{ .SecretID }}"]);
        let seen = agent.ok(&["ingress", "status", "-json", "-token", token.trim()]);
        assert!(!seen.contains("secret"), "{seen}");
        let seen: Value = serde_json::from_str(&seen).unwrap();
        assert_eq!(seen["Nodes"], serde_json::json!([]));
        assert_eq!(route_of(&seen, "team.internal")["Status"], "unavailable");
        let refused = route_of(&seen, "app.internal");
        assert!(refused["Status"] == "failed" && refused["Certificates"][0].is_null(), "{seen}");
        assert!(root(&["ingress", "status"]).contains("secret"));
        agent.fails(&["ingress", "status"], "Permission denied");

        // The token cannot take the ports from the routes.
        let file = agent.job("edge.hcl", &job("edge", "service", &own_proxy()));
        let args = ["job", "run", "-detach", "-namespace", "team", "-token", token.trim(), &file];
        let output = agent.cli(&args);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains("needs a management token"), "{error}");
        // It can resubmit a job that has them.
        root(&["job", "run", "-detach", "-namespace", "team", &file]);
        client(host).await_page("http://app.internal", "own proxy");
        agent.ok(&args);
    });
}
