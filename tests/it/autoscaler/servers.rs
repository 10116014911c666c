//! Scales cloud servers through a stand-in for Hetzner's API, whose servers run real agents.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use stead_testkit::lab::eventually;
use stead_testkit::require_program;

use super::cloud::{Cloud, TOKEN, URL};

/// The query drops a sample that is old enough to precede the last deployment.
const WEB_JOB: &str = r#"
job "web" {
  constraint {
    attribute = "${node.class}"
    value     = "cloud"
  }

  group "web" {
    update {
      health_check     = "task_states"
      min_healthy_time = "1200ms"
    }
    migrate {
      health_check     = "task_states"
      min_healthy_time = "500ms"
    }
    network {
      port "echo" {}
    }
    service {
      provider = "nomad"
      name     = "web"
      port     = "echo"
    }

    scaling {
      min = 1
      max = 8

      policy {
        evaluation_interval = "300ms"
        cooldown            = "3s"

        check "connections" {
          source       = "prometheus"
          query        = "connections_per_instance and time() - timestamp(connections_per_instance) < 1"
          query_window = "instant"

          strategy "target-value" {
            target = 10
          }
        }
      }
    }

    task "echo" {
      driver = "raw_exec"

      config {
        command = "/root/load.py"
        args    = ["serve", "${NOMAD_PORT_echo}"]
      }
      resources {
        cpu    = 20
        memory = 250
      }
    }
  }
}
"#;

/// A policy of nomad-hcloud-autoscaler. Each instance of the job takes a quarter of a node.
const MEMORY_POLICY: &str = r#"
scaling "workers" {
  enabled = true
  min     = 1
  max     = 4

  policy {
    evaluation_interval = "300ms"
    cooldown            = "1s"

    check "memory" {
      source = "nomad-apm"
      query  = "percentage-allocated_memory"

      strategy "target-value" {
        target = 60
      }
    }

    target "hcloud-server" {
      node_class             = "cloud"
      node_purge             = "true"
      node_selector_strategy = "oldest_create_index"
      hcloud_group_id        = "workers"
      hcloud_image           = "debian-12"
      hcloud_location        = "fsn1"
      hcloud_server_type     = "cx23"
      hcloud_networks        = "lan"
      hcloud_firewalls       = "12"
      hcloud_placement_group = "spread"
      hcloud_ssh_keys        = "laptop,15"
      hcloud_labels          = "role=web"
      hcloud_user_data       = <<-EOT
        #!/bin/sh
        # Führt Programme ohne Container aus.
        mkdir -p /etc/stead
        echo 'client { memory_total_mb = 1000 }' >/etc/stead/memory.hcl
        echo '{"plugin": {"raw_exec": {"config": {"enabled": true}}}}' >/etc/stead/exec.json
      EOT
    }
  }
}
"#;

const PROMETHEUS_CONFIG: &str = r"
global: {scrape_interval: 500ms}
scrape_configs: [{job_name: load, static_configs: [{targets: ['127.0.0.1:9100']}]}]
";

/// Returns the counts of a policy's changes, oldest first.
fn changes(policy: &Value) -> Vec<(i64, i64)> {
    let count = |event: &Value, key: &str| event[key].as_i64().unwrap();
    let events = policy["History"].as_array().unwrap().iter().rev();
    events.map(|event| (count(event, "From"), count(event, "To"))).collect()
}

/// Waits until five evaluations have found that `count` needs no change. A change that a cooldown
/// delays has another status.
fn await_steady(cloud: &Cloud, name: &str, count: i64) -> Value {
    let mut times = BTreeSet::new();
    eventually(&format!("five evaluations keep {name} at {count}"), || {
        let is_steady = |policy: &Value| policy["Status"] == "steady" && policy["Count"] == count;
        let policy = cloud.await_policy(name, &format!("is steady at {count}"), is_steady);
        times.insert(policy["EvaluatedAt"].to_string());
        (times.len() == 5).then_some(policy)
    })
}

#[test]
fn load_scales_a_group_and_its_nodes_out_and_in() {
    let Some(cloud) = require_program("prometheus").then(Cloud::start).flatten() else { return };
    cloud.write("policies/workers.hcl", MEMORY_POLICY);
    cloud.write("web.hcl", WEB_JOB);
    cloud.write("prometheus.yml", PROMETHEUS_CONFIG);
    cloud.write("demand", "5");
    cloud.sh("./load.py drive >load.log 2>&1 &
         prometheus --config.file=prometheus.yml --storage.tsdb.path=/srv/prometheus \
           --web.listen-address=127.0.0.1:9090 --log.level=warn >prometheus.log 2>&1 &
         stead job run -detach web.hcl");
    await_steady(&cloud, "web/web", 1);
    let first = cloud.servers();
    assert_eq!(first.len(), 1);

    cloud.write("demand", "28");
    await_steady(&cloud, "workers", 2);
    await_steady(&cloud, "web/web", 3);
    let both = cloud.servers();
    assert_eq!(both.len(), 2);
    let shown = cloud.sh("stead scaling status workers");
    assert!(both.iter().all(|name| shown.contains(name)), "{shown}");

    // The remaining instance runs on the older node, and must move before that is deleted.
    cloud.write("demand", "5");
    let nodes = await_steady(&cloud, "workers", 1);
    let group = await_steady(&cloud, "web/web", 1);
    assert_eq!(changes(&group), [(1, 3), (3, 1)]);
    assert_eq!(changes(&nodes), [(0, 1), (1, 2), (2, 1)]);
    assert_eq!(cloud.servers(), both[1..]);
    let allocs = cloud.get("job/web/allocations");
    for alloc in allocs.as_array().unwrap() {
        let status = if alloc["NodeName"] == both[1] { "running" } else { "complete" };
        assert_eq!(alloc["ClientStatus"], status, "{allocs:#}");
    }
    assert!(!cloud.get("nodes").to_string().contains(&first[0]), "the node was not purged");

    let report = cloud.control("report");
    assert_eq!(report["deleted"], json!(first));
    let [request, _] = &report["created"].as_array().unwrap()[..] else { panic!("{report:#}") };
    assert_eq!(request["networks"], json!([11]));
    assert_eq!(request["firewalls"], json!([{"firewall": 12}]));
    assert_eq!(request["ssh_keys"], json!([14, 15]));
    assert_eq!(request["placement_group"], 13);
    assert_eq!(request["labels"]["role"], "web");
}

/// The stand-in for systemd starts the agent again.
const KILL_AGENT: &str = "kill -9 $(cat /proc/$(</run/supervisor.pid)/task/*/children)";

/// Sets a policy with a desired count of `count` servers and a maximum of 2.
fn ask_for(cloud: &Cloud, count: u32, target: &str) {
    let policy = format!(
        r#"scaling "pool" {{
          enabled = true
          min = 0
          max = 2
          policy {{
            evaluation_interval = "300ms"
            cooldown            = "1s"
            check "fixed" {{
              strategy "fixed-value" {{ value = {count} }}
            }}
            target "hcloud-server" {{
              node_class      = "pool"
              node_purge      = true
              hcloud_group_id = "pool"
              {target}
            }}
          }}
        }}"#
    );
    cloud.write("policies/pool.hcl", &policy);
}

fn await_error(cloud: &Cloud, text: &str) -> String {
    let has_text = |policy: &Value| policy["History"].to_string().contains(text);
    cloud.await_policy("pool", &format!("reports {text:?}"), has_text).to_string()
}

#[test]
fn servers_are_created_once_and_only_own_ones_without_volumes_are_deleted() {
    let Some(cloud) = Cloud::start() else { return };
    cloud.hcloud("server create --name manual --type cx23 --image empty --label group-id=pool");
    cloud.write("download", "#!/bin/sh\ntouch /root/downloaded\nexec stead \"$@\"\n");
    let digest = cloud.sh("sha256sum download");
    let target = format!(
        "hcloud_server_type = \"cx23\"\nstead_binary_url = \"{URL}/fake/stead\"\n\
         stead_binary_sha256 = \"{}\"",
        &digest[..64]
    );

    // The agent is killed before it receives the response, and its next lookup misses the server.
    cloud.control("lose");
    ask_for(&cloud, 9, &target);
    eventually("the server exists", || cloud.control("report")["created"].get(1).cloned());
    cloud.sh(KILL_AGENT);
    await_steady(&cloud, "pool", 2);
    let report = cloud.control("report");
    assert_eq!(report["created"].as_array().unwrap().len(), 2);
    assert_eq!(report["duplicates"], 1);
    assert!(cloud.lab.home().join("downloaded").exists());

    let own = cloud.servers().remove(1);
    let volume = "type = \"host\"\nname = \"data\"\nplugin_id = \"mkdir\"\n\
        constraint {\nattribute = \"${node.class}\"\nvalue = \"pool\"\n}\n";
    cloud.write("data.hcl", volume);
    cloud.sh("stead volume create data.hcl");
    ask_for(&cloud, 0, &target);
    let status = await_error(&cloud, &format!("{own} is kept because it holds the volume `data`"));
    assert!(status.contains("manual is kept because this autoscaler did not create it"));
    assert_eq!(cloud.control("report")["deleted"], json!([]));

    let id = cloud.get("volumes?type=host")[0]["ID"].clone();
    cloud.sh(&format!("stead volume delete -type host {id}"));
    // The agent is killed between deleting the server and purging its node.
    eventually("the server is deleted", || cloud.control("report")["deleted"].get(0).cloned());
    cloud.sh(KILL_AGENT);
    let is_done = |policy: &Value| policy["Count"] == 1 && policy["Status"] != "waiting";
    cloud.await_policy("pool", "has one server", is_done);
    assert_eq!(cloud.servers(), ["manual"]);
    assert_eq!(cloud.get("nodes").as_array().unwrap().len(), 1);

    failed_creations_are_explained(&cloud);
    let seen = cloud.sh("stead scaling status pool; cat /run/lab/host/agent.log");
    assert!([TOKEN, "ROOT-PASSWORD", "STEAD_JOIN_TOKEN"].iter().all(|it| !seen.contains(it)));
}

fn failed_creations_are_explained(cloud: &Cloud) {
    ask_for(cloud, 2, "hcloud_server_type = \"sold-out\"");
    await_error(cloud, "hint: choose another hcloud_server_type");

    let silent = "hcloud_server_type = \"cx23\"\nhcloud_image = \"empty\"\n\
        stead_join_timeout = \"2s\"";
    ask_for(cloud, 2, silent);
    await_error(cloud, "RPC port; the next attempt is at");
    let report = cloud.control("report");
    let [_, _, last] = &report["created"].as_array().unwrap()[..] else { panic!("{report:#}") };
    assert_eq!(report["deleted"][1], last["name"]);
    assert_eq!(cloud.servers(), ["manual"]);

    // The token of the deleted server has expired.
    let script = last["user_data"].as_str().unwrap();
    let token = script.split_once("STEAD_JOIN_TOKEN='").unwrap().1.split('\'').next().unwrap();
    let join = format!(
        "echo 'tls {{ rpc = true }}' >/srv/tls.hcl
         ! timeout 30 stead agent -client -config /srv/tls.hcl -data-dir /srv/data \
           -servers 10.0.0.1 -join-token '{token}' 2>&1"
    );
    let refusal = cloud.lab.sh("cloud", &join);
    assert!(refusal.contains("expired"), "{refusal}");
}

/// Its only data is in a bind mount. It never starts, because the LAN has no registry.
const BIND_JOB: &str = r#"
job "notes" {
  constraint {
    attribute = "${node.class}"
    value     = "pool"
  }
  task "notes" {
    driver = "docker"
    config {
      image   = "10.0.0.2:8080/notes"
      volumes = ["/srv/notes:/data"]
    }
  }
}
"#;

const MINIMUM_POLICY: &str = r#"
scaling "pool" {
  enabled = true
  min     = 1
  max     = 1
  policy {
    cooldown = "1h"
    check "fixed" {
      strategy "fixed-value" { value = 0 }
    }
    target "hcloud-server" {
      node_class          = "pool"
      hcloud_group_id     = "pool"
      hcloud_server_type  = "cx23"
      stead_replace_after = "2s"
      hcloud_user_data    = <<-EOT
        #!/bin/sh
        mkdir -p /etc/stead
        echo '{"plugin": {"docker": {"config": {"volumes": {"enabled": true}}}}}' >/etc/stead/binds.json
      EOT
    }
  }
}
"#;

/// Runs [`BIND_JOB`], and removes it and its allocation. Returns the ID of its node.
fn leave_notes(cloud: &Cloud) -> Value {
    cloud.write("notes.hcl", BIND_JOB);
    cloud.sh("stead job run -detach notes.hcl");
    let alloc =
        eventually("the job is placed", || cloud.get("job/notes/allocations").get(0).cloned());
    await_steady(cloud, "pool", 1);
    cloud.sh("stead job stop -purge -detach notes");
    cloud
        .lab
        .wait_for("server1", "stead system gc; [ $(stead operator api /v1/allocations) = [] ]");
    alloc["NodeID"].clone()
}

#[test]
fn a_dead_worker_is_replaced_and_deleted_only_without_data() {
    let Some(cloud) = Cloud::start() else { return };
    let await_text =
        |text: &str| cloud.await_policy("pool", text, |it| it.to_string().contains(text));
    cloud.write("policies/pool.hcl", MINIMUM_POLICY);
    await_steady(&cloud, "pool", 1);
    let first = cloud.servers().remove(0);
    cloud.control("fail/delete_server");
    cloud.control(&format!("unplug/{first}"));
    await_text("delete_server ended with action_failed");
    assert_eq!(cloud.servers().len(), 2, "the replacement comes first");
    cloud.control("fail/nothing");
    await_steady(&cloud, "pool", 1);

    // The server is kept even after the job and its allocation are gone.
    let second = cloud.servers().remove(0);
    leave_notes(&cloud);
    cloud.control(&format!("unplug/{second}"));
    await_text("\"dead\"");
    let status = await_steady(&cloud, "pool", 1).to_string();
    assert!(status.contains("kept because it may have data in `/srv/notes`"), "{status}");
    assert_eq!(cloud.servers().len(), 2);
    assert_eq!(cloud.control("report")["deleted"], json!([first]));
}

#[test]
fn a_bind_mount_keeps_a_running_worker_until_it_is_disposable() {
    let Some(cloud) = Cloud::start() else { return };
    cloud.write("policies/pool.hcl", MINIMUM_POLICY);
    await_steady(&cloud, "pool", 1);
    let node = leave_notes(&cloud);
    ask_for(&cloud, 0, "hcloud_server_type = \"cx23\"");
    await_error(&cloud, "kept because it may have data in `/srv/notes`");
    assert_eq!(cloud.control("report")["deleted"], json!([]));

    cloud.sh(&format!("stead node meta apply -node-id {node} stead_disposable_paths=/srv"));
    eventually("the server is deleted", || cloud.servers().is_empty().then_some(()));
}

#[test]
fn failed_actions_and_invalid_fields_are_explained_within_the_rate_limit() {
    let Some(cloud) = Cloud::start() else { return };
    ask_for(&cloud, 1, "hcloud_server_type = \"cx23\"\nhcloud_ssh_keys = \"99\"");
    await_error(&cloud, "(ssh_keys: is not valid)");

    cloud.control("fail/create_server");
    cloud.control("remaining/2");
    ask_for(&cloud, 1, "hcloud_server_type = \"cx23\"");
    await_error(&cloud, "create_server ended with action_failed");
    let report = cloud.control("report");
    assert_eq!(report["created"].as_array().unwrap().len(), 1);
    assert_eq!(report["refused"], 0);

    // Another client has used up the limit.
    cloud.control("fail/nothing");
    cloud.control("remaining/-60");
    ask_for(&cloud, 1, "hcloud_server_type = \"cx23\"\nhcloud_location = \"fsn1\"");
    await_error(&cloud, "429 rate_limit_exceeded");
    cloud.control("remaining/3600");
    await_steady(&cloud, "pool", 1);
}
