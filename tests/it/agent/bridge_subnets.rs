//! Tests of the bridge subnets of several nodes.

use stead_testkit::lab::{Agent, Cluster, Lan, client_of, eventually};

use crate::STEAD;

const DEFAULT: &str = "172.26.64.0/20";

/// Runs one task on every node, and registers its bridge address.
const EVERYWHERE: &str = r#"
job "web" {
  type = "system"
  group "app" {
    network {
      mode = "bridge"
    }
    service {
      name         = "web"
      provider     = "nomad"
      port         = "8080"
      address_mode = "alloc"
    }
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["1000"]
      }
      template {
        destination = "local/web"
        change_mode = "noop"
        data        = "{{ range nomadService \"web\" }}{{ .Address }} {{ end }}"
      }
    }
  }
}
"#;

/// Waits until `web` has an instance at each of the sorted `addresses`.
fn wait_for_instances(server: &Agent, addresses: &[&str]) {
    eventually(&format!("web runs at {addresses:?}"), || {
        let all = server.api("/v1/service/web");
        let mut found: Vec<_> =
            all.as_array()?.iter().filter_map(|one| one["Address"].as_str()).collect();
        found.sort_unstable();
        (found == addresses).then_some(())
    });
}

fn wait_for_attribute(server: &Agent, client: &Agent, name: &str, value: &str) {
    let node = format!("client-{}", client.ip.rsplit('.').next().unwrap());
    eventually(&format!("{name} of {node} is {value}"), || {
        let nodes = server.api("/v1/nodes");
        let id =
            nodes.as_array()?.iter().find(|one| one["Name"] == node.as_str())?["ID"].as_str()?;
        let attributes = &server.api(&format!("/v1/node/{id}"))["Attributes"];
        (attributes[format!("unique.stead.bridge.{name}")] == value).then_some(())
    });
}

/// Sets `safe_defaults` in the configuration of a stopped agent.
fn opt_in(agent: &Agent) {
    let path = agent.dir().join("agent.hcl");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(path, text.replace("safe_defaults = false", "safe_defaults = true")).unwrap();
}

#[test]
fn each_node_has_its_own_subnet_across_restarts() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let server = lan.server();

    let _first = lan.client_of(&server);
    let client = lan.agent("client", &client_of(&server.ip));
    let mut cluster = Cluster { server, client };
    cluster.server.run_job("web.hcl", EVERYWHERE);
    cluster.client.spawn();
    wait_for_instances(&cluster.server, &["172.26.64.2", "172.26.96.2"]);
    cluster.client.kill();
    cluster.client.spawn();
    cluster.client.wait_for_leader();
    wait_for_attribute(&cluster.server, &cluster.client, "gateway", "172.26.96.1");
    cluster.client.namespace.sh("ip -o addr show stead0 | grep -q 172.26.96.1/20");
    assert!(!cluster.client.log().contains("network is missing"));
}

#[test]
fn upgraded_node_keeps_a_shared_subnet_while_its_tasks_run() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let server = lan.server();
    // With safe defaults, the first node would leave the subnet before its first task.
    let config = format!("safe_defaults = false\n{}", client_of(&server.ip));
    let [mut first, client] = [(); 2].map(|()| lan.agent("client", &config));
    first.spawn();
    server.wait_for_nodes("ready", 1);
    let mut cluster = Cluster { server, client };
    cluster.client.spawn();
    cluster.client.wait_for_log(&[DEFAULT, "overlaps", "safe_defaults"]);
    cluster.server.run_job("web.hcl", EVERYWHERE);
    wait_for_instances(&cluster.server, &["172.26.64.2", "172.26.64.2"]);
    let allocs = cluster.client.dir().join("data/alloc");
    eventually("the task sees only its own node's instance", || {
        let alloc = std::fs::read_dir(&allocs).ok()?.next()?.ok()?.path();
        (std::fs::read_to_string(alloc.join("main/local/web")).ok()? == "172.26.64.2 ")
            .then_some(())
    });

    cluster.client.terminate();
    opt_in(&cluster.client);
    cluster.client.spawn();
    wait_for_attribute(&cluster.server, &cluster.client, "assigned_subnet", "172.26.96.0/20");
    cluster.client.wait_for_log(&["moves to 172.26.96.0/20"]);
    wait_for_attribute(&cluster.server, &cluster.client, "subnet", DEFAULT);
    assert!(!cluster.client.log().contains("network is missing"));

    cluster.server.clear();
    cluster.client.terminate();
    cluster.client.spawn();
    wait_for_attribute(&cluster.server, &cluster.client, "subnet", "172.26.96.0/20");
}
