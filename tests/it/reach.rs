//! `/v1/reach` and its findings in `doctor`.

use std::fs;
use std::os::unix::net::UnixListener;

use serde_json::Value;
use stead_testkit::lab::{Agent, Lan, eventually, job, task, with_agent};
use stead_testkit::require_root;

use crate::STEAD;
use crate::ingress::harness::app;

const PERMISSIVE: &str = "plugin \"docker\" {\nconfig {\nallow_privileged = true\n\
    allow_caps = [\"all\"]\nvolumes { enabled = true }\n}\n}\n";
const SLEEP: &str = "exec /bin/busybox sleep 600";

/// Returns an app's items and gaps as lines. `!` marks control of the host.
fn lines(app: &Value) -> String {
    let item = |it: &Value| {
        format!(
            "{}{}\n",
            if it["ControlsHost"] == true { "!" } else { "" },
            it["Text"].as_str().unwrap()
        )
    };
    let gaps = app["Gaps"].as_array().unwrap().iter().map(|it| format!("{it}\n"));
    app["Items"].as_array().unwrap().iter().map(item).chain(gaps).collect()
}

fn reach(agent: &Agent, id: &str) -> String {
    lines(&agent.try_api_as_root(&format!("/v1/reach?job={id}")).unwrap()[0])
}

/// Waits until the node has reported all tasks of the app.
fn observed(agent: &Agent, id: &str) -> String {
    eventually("the tasks run", || Some(reach(agent, id)).filter(|it| !it.contains("as defined")))
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in\n{text}");
    }
}

fn as_root(agent: &Agent, args: &[&str]) -> String {
    let out = agent.as_root(args);
    assert!(out.status.success(), "{out:?}");
    String::from_utf8(out.stdout).unwrap()
}

/// Registers a job that starts no task.
fn define(agent: &Agent, namespace: &str, id: &str, driver: &str, config: &str) {
    let group =
        format!("count = 0\ntask \"t\" {{\ndriver = {driver:?}\nconfig {{\n{config}\n}}\n}}");
    let file = agent.job("job.hcl", &job(id, "service", &group));
    as_root(agent, &["job", "run", "-detach", "-namespace", namespace, &file]);
}

#[test]
fn the_definitions_of_all_drivers_are_read() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let cases: [(&str, &str, &[&str]); 7] = [
        (
            "docker",
            "image = \"a\"\nprivileged = true\nwork_dir = \"${meta.a}\"\nvolumes = [\"${meta.b}:/b\", \"/etc:/e\"]",
            &["!is privileged", "writes `${meta.b}`", "!writes `/etc`", "may run as root"],
        ),
        (
            "podman",
            "image = \"a\"\ndevices = [\"/dev/fuse\"]\napparmor_profile = \"unconfined\"\nipc_mode = \"host\"",
            &["device `/dev/fuse`", "no AppArmor", "host's IPC"],
        ),
        (
            "containerd-driver",
            "image = \"a\"\nhost_network = true\nmounts = [{ type = \"bind\", source = \"/srv\", target = \"/s\", options = [\"rbind\", \"ro\"] }]",
            &["host's network", "reads `/srv`", "ACLs are disabled"],
        ),
        (
            "exec",
            "command = \"a\"\npid_mode = \"host\"\ncap_add = [\"sys_admin\", \"sys_ptrace\"]",
            &["!has `CAP_SYS_ADMIN`", "!has `CAP_SYS_PTRACE`"],
        ),
        ("java", "jar_path = \"a.jar\"\npid_mode = \"host\"", &["system dir", "host's processes"]),
        ("raw_exec", "command = \"a\"", &["!runs on the host"]),
        ("qemu", "image_path = \"local/a.img\"", &["!runs on the host"]),
    ];
    for (driver, config, expected) in cases {
        define(&agent, "default", driver, driver, config);
        let text = reach(&agent, driver);
        assert_has(&text, expected);
        assert!(text.contains("as defined") && !text.contains("cannot be read"), "{text}");
    }
}

#[test]
fn a_token_sees_only_the_apps_that_it_may_read() {
    if !require_root() {
        return;
    }
    let agent = Agent::with(STEAD, "acl { enabled = true }");
    as_root(&agent, &["namespace", "apply", "private"]);
    for (namespace, id) in [("default", "mine"), ("private", "hidden")] {
        define(&agent, namespace, id, "docker", "image = \"a\"\nvolumes = [\"/srv/a:/a\"]");
    }
    let rules = agent.job("rules.hcl", "namespace \"default\" { policy = \"read\" }");
    as_root(
        &agent,
        &["acl", "policy", "apply", "-namespace", "default", "-job", "mine", "r", &rules],
    );
    assert_has(&reach(&agent, "mine"), &["files of `hidden@private`", "rights of the policy `r`"]);

    let token = as_root(&agent, &["acl", "token", "create", "-policy", "r", "-json"]);
    let token: Value = serde_json::from_str(&token).unwrap();
    let get = |path| ["operator", "api", "-token", token["SecretID"].as_str().unwrap(), path];
    let seen = agent.ok(&get("/v1/reach?namespace=*"));
    assert!(seen.contains("files of 1 other app") && !seen.contains("hidden"), "{seen}");
    let denied = format!("{:?}", agent.cli(&get("/v1/reach?namespace=private")));
    assert_has(&denied, &["Permission denied"]);
    assert_has(&format!("{:?}", agent.cli(&["operator", "api", "/v1/reach"])), &["denied"]);
}

#[test]
fn running_tasks_show_their_real_paths_sockets_users_and_neighbours() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().canonicalize().unwrap().display().to_string();
    fs::create_dir_all(format!("{root}/data/deep")).unwrap();
    std::os::unix::fs::symlink("data", format!("{root}/link")).unwrap();
    std::os::unix::fs::symlink(&root, format!("{root}/data/up")).unwrap();
    for name in ["data/deep/docker.sock", "data/a\n`b", "outside"] {
        UnixListener::bind(format!("{root}/{name}")).unwrap();
    }
    let volume = format!("client {{\nhost_volume \"v\" {{ path = \"{root}/data/deep\" }}\n}}\n");
    with_agent(STEAD, &format!("{PERMISSIVE}{volume}"), |lab| {
        let named = "mount {\nsource = \"both\"\ntarget = \"/both\"\n}";
        let config = format!("volumes = [\"${{DIR}}:/d:ro\"]\ncap_add = [\"net_admin\"]\n{named}");
        let env = format!("env {{ DIR = \"{root}/link\" }}");
        lab.service("a", &task("t", "docker", &config, &env, SLEEP));
        let mount = "user = \"1000\"\nvolume_mount {\nvolume = \"v\"\ndestination = \"/v\"\n}";
        let group = "volume \"v\" {\ntype = \"host\"\nsource = \"v\"\n}\n\
                     meta { stead_networks = \"shop_default\" }\n";
        lab.service("b", &format!("{group}{}", task("t", "docker", named, mount, SLEEP)));
        let bound = format!(
            "network_mode = \"none\"\nmount {{\nsource = \"bound\"\ntarget = \"/b\"\nvolume_options {{\n\
             driver_config {{\noptions = {{ type = \"none\", o = \"bind,ro\", device = \"{root}/data\" }}\n}}\n}}\n}}"
        );
        lab.service("c", &task("t", "docker", &bound, "", SLEEP));
        let file = "x-stead-user-namespace: auto\nservices:\n  web: {image: 'web:1', \
                    stop_signal: SIGKILL, entrypoint: [/bin/busybox, sleep, '600']}\n";
        lab.agent.ok(&["compose", "-p", "shop", "-f", &lab.agent.job("c.yaml", file), "up", "-d"]);

        let of = |id| observed(&lab.agent, id).replace(&root, "");
        assert_eq!(
            of("a"),
            "!has the socket `/data/deep/docker.sock`\nhas the socket `/data/a\\u000a\\u0060b`\n\
             has `CAP_NET_ADMIN`\nruns as root without a user namespace\nreads `/data`\n\
             reads files of `b` in `/data`\nwrites files of `b` in the volume `both`\n\
             is not isolated, and reaches all ports of `b`\n"
        );
        assert_has(&of("b"), &["writes `/data/deep`", "network `shop_default` with `shop`"]);
        assert!(!of("b").contains("as root"));
        assert_has(&of("c"), &["reads `/data`"]);
        let map = lab.exec(&lab.started("shop"), "web", "cat /proc/self/uid_map");
        let is_root = map.split_whitespace().nth(1) == Some("0");
        let user = if is_root { "runs as root without a user namespace\n" } else { "" };
        assert_eq!(of("shop"), format!("{user}shares the network `shop_default` with `b`\n"));

        // Without a route, the DNS check fails at once.
        lab.host.sh("ip route del default");
        let out = lab.agent.cli(&["doctor", "-config", "agent.hcl"]).stdout;
        let out = String::from_utf8(out).unwrap();
        assert_has(&out, &["`a` could control the host: it has", "from other apps: `a`, `b`\n"]);
        let own: Vec<_> = out.lines().filter(|line| line.contains("  reach  ")).collect();
        assert!(own.len() == 7 && own.iter().all(|line| line.starts_with("ok")), "{out}");
    });
}

#[test]
fn running_on_a_node_that_does_not_respond_is_reported_as_a_gap() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let server = lan.server();
    let mut node = lan.client_of(&server);
    server.run_job("a", &job("a", "service", &task("t", "raw_exec", "", "", SLEEP)));
    assert_has(&observed(&server, "a"), &["!runs on the host", "runs as root"]);
    node.kill();
    assert_has(&reach(&server, "a"), &["!runs on the host", "may run as root", "did not respond"]);
}

#[test]
fn running_isolated_apps_list_the_private_routes_that_admit_them() {
    let config = "ingress {\nmiddleware \"office\" {\nip_allow_list { source_range = [\"192.0.2.1\"] }\n}\n}\n";
    with_agent(STEAD, config, |lab| {
        for (id, option) in [("a", "private"), ("b", "middlewares=office"), ("c", "")] {
            lab.service(id, &app("v1", &[&format!("ingress={id}.internal {option}")], ""));
        }
        for (id, is_internal) in [("shop", false), ("vault", true)] {
            let file = format!(
                "networks: {{default: {{internal: {is_internal}}}}}\nservices:\n  web: {{image: 'web:1', \
                 stop_signal: SIGKILL, entrypoint: [/bin/busybox, sleep, '600']}}\n"
            );
            lab.agent.ok(&["compose", "-p", id, "-f", &lab.agent.job("c.yaml", &file), "up", "-d"]);
        }
        eventually("the route is listed", || {
            observed(&lab.agent, "shop")
                .contains("reaches the private routes of `a`\n")
                .then_some(())
        });
        for id in ["a", "vault"] {
            assert!(!observed(&lab.agent, id).contains("private routes"), "{id}");
        }
    });
}
