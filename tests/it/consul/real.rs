//! The same jobs with the built-in catalog and with a real Consul, through an outage of either side.

use serde_json::{Value, json};
use stead_testkit::lab::{Isolated, LAN, eventually, task, web_server};

use super::dns::{lookup, run_nomad_service, with_resolver};
use super::server::{ConsulServer, api};

/// Stands for the agent's `consul` block until the test adds it.
const NO_BLOCK: &str = "# consul";

/// Serves HTTPS only to clients with a certificate.
const CONSUL_TLS: &str = r#"ports { https = 8501 }
    verify_incoming_https = true
    ca_file = "consul-agent-ca.pem"
    cert_file = "dc1-server-consul-0.pem"
    key_file = "dc1-server-consul-0-key.pem""#;

const SERVICE: &str = r#"
    network {
      port "http" { static = 8080 }
    }
    service {
      name = "web"
      port = "http"
      tags = ["v1", "${NOMAD_JOB_NAME}"]
      meta { job = "${NOMAD_JOB_NAME}" }
      tagged_addresses { public = "192.0.2.7" }
      weights {
        passing = 7
        warning = 2
      }
      check {
        name            = "page"
        type            = "http"
        path            = "/"
        tls_server_name = "unused.example"
        interval        = "1s"
        timeout         = "1s"
      }
      check {
        name     = "script"
        type     = "script"
        task     = "t"
        command  = "/bin/echo"
        args     = ["fine"]
        interval = "1s"
        timeout  = "1s"
      }
    }
"#;

const TEMPLATE: &str = r#"
    template {
      destination = "local/out"
      change_mode = "noop"
      data        = <<EOF
{{ key "app/name" }} {{ keyOrDefault "app/none" "default" }}
{{ range ls "app" }}{{ .Key }}={{ .Value }};{{ end }}
{{ range service "v1.web" }}{{ .ID }} {{ .Address }}:{{ .Port }} {{ .Tags }} {{ .ServiceMeta }} {{ .Weights.Passing }} {{ .Status }}{{ end }}
{{ len (service "own") }}
EOF
    }
"#;

/// Waits until the reader's file contains `text`, and returns the file.
fn rendered(node: &Isolated, alloc: &str, text: &str) -> String {
    let path = node.agent.dir().join(format!("data/alloc/{alloc}/t/local/out"));
    eventually(&format!("{} has {text}", path.display()), || {
        std::fs::read_to_string(&path).ok().filter(|file| file.contains(text))
    })
}

fn await_event(node: &Isolated, text: &str) -> Value {
    let id = node.agent.api("/v1/nodes")[0]["ID"].as_str().unwrap().to_owned();
    eventually(&format!("the node has the event `{text}`"), || {
        let found = node.agent.api(&format!("/v1/node/{id}"));
        found["Events"].to_string().contains(text).then_some(found)
    })
}

/// Waits until Consul has one instance of `service` whose checks pass, and returns it.
fn passing(service: &str) -> Value {
    eventually(&format!("{service} passes in Consul"), || {
        api("GET", &format!("health/service/{service}?passing"), "")?.get(0).cloned()
    })
}

fn start_with_keys(consul: &mut ConsulServer, name: &str) {
    consul.start(CONSUL_TLS);
    api("PUT", "kv/app/size", "3").unwrap();
    api("PUT", "kv/app/name", name).unwrap();
}

/// Creates certificates, and returns the agent's block that uses them.
fn block_with_tls(consul: &ConsulServer) -> String {
    for args in [&["ca", "create"][..], &["cert", "create", "-server"], &["cert", "create", "-cli"]]
    {
        consul.cli(&[&["tls"], args].concat());
    }
    let dir = consul.dir().display();
    format!(
        "consul {{\naddress = \"https://localhost:8501\"\ntoken = \"s3cret-token\"\n\
         ca_file = \"{dir}/consul-agent-ca.pem\"\ncert_file = \"{dir}/dc1-cli-consul-0.pem\"\n\
         key_file = \"{dir}/dc1-cli-consul-0-key.pem\"\ntags = [\"lab\"]\n}}"
    )
}

#[test]
fn jobs_render_the_same_files_and_survive_an_outage() {
    let Some(mut consul) = ConsulServer::new() else { return };
    with_resolver(NO_BLOCK, move |node| {
        // The task reports whether Consul still has its service when the stop signal arrives.
        let server = web_server("hello", "8080").replace("exec ", "");
        let script = format!(
            "trap 'curl -s --noproxy \\* 127.0.0.1:8500/v1/agent/services; kill $!; exit' TERM; \
             {server} & wait"
        );
        let provider = task("t", "raw_exec", "", "", &script).replace("SIGKILL", "SIGTERM");
        run_nomad_service(node);
        let web = node.service("web", &(SERVICE.to_owned() + &provider));
        node.agent.ok(&["consul", "kv", "put", "app/name", "shop"]);
        node.agent.ok(&["consul", "kv", "put", "app/size", "3"]);
        let reader = task("t", "raw_exec", "", TEMPLATE, "sleep 1000");
        let built_in = rendered(node, &node.service("first", &reader), "passing");

        let block = block_with_tls(&consul);
        start_with_keys(&mut consul, "shop");
        let foreign =
            json!({ "ID": "_nomad-task-of-nomad", "Name": "foreign", "Address": "192.0.2.9" });
        api("PUT", "agent/service/register", &foreign.to_string()).unwrap();
        node.reconfigure(NO_BLOCK, &block);
        check_registration(&web);
        let second = node.service("second", &reader);
        assert_eq!(rendered(node, &second, "passing"), built_in);
        assert!(
            lookup(&node.host, "a foreign.service.consul", "127.0.0.1:4653").contains("192.0.2.9")
        );
        assert!(lookup(&node.host, "a web.service.consul", "127.0.0.1:4653").contains(LAN));
        assert!(!node.agent.api("/v1/agent/self").to_string().contains("s3cret"));

        consul.stop();
        let found = await_event(node, "remove `address`");
        assert_eq!(found["Attributes"]["unique.consul.name"], "consul-1");
        assert!(lookup(&node.host, "a web.service.consul", "127.0.0.1:4653").contains(LAN));
        assert_eq!(rendered(node, &second, ""), built_in);
        start_with_keys(&mut consul, "store");
        await_event(node, "is available again");
        check_registration(&web);
        rendered(node, &second, "name=store");
        for job in ["web", "first", "second"] {
            let task = &node.newest(job, &["running"])["TaskStates"]["t"];
            assert_eq!((node.agent.allocs(job).len(), &task["Restarts"]), (1, &json!(0)), "{job}");
        }

        api("PUT", "agent/service/register", &foreign.to_string()).unwrap();
        node.agent.ok(&["job", "stop", "-detach", "web"]);
        node.newest("web", &["complete"]);
        let at_signal = node.agent.ok(&["alloc", "logs", &web, "t"]);
        assert!(at_signal.contains("foreign") && !at_signal.contains(&web), "{at_signal}");
        assert!(!node.agent.log().contains("s3cret"));
    });
}

fn check_registration(alloc: &str) {
    // The catalog gets a check's output only with a change of its status.
    eventually("the script's output is in Consul's agent", || {
        api("GET", "agent/checks", "")?.to_string().contains("fine").then_some(())
    });
    let entry = passing("web");
    let service = &entry["Service"];
    assert_eq!(service["ID"], format!("_nomad-task-{alloc}-group-g-web-http"));
    assert_eq!(service["Meta"], json!({ "external-source": "nomad", "job": "web" }));
    assert_eq!(
        service["TaggedAddresses"]["public"],
        json!({ "Address": "192.0.2.7", "Port": 8080 })
    );
    assert_eq!(service["Weights"], json!({ "Passing": 7, "Warning": 2 }));
    let mut kinds: Vec<_> =
        entry["Checks"].as_array().unwrap().iter().map(|it| &it["Type"]).collect();
    kinds.sort_by_key(ToString::to_string);
    assert_eq!(json!(kinds), json!(["", "http", "ttl"]));
    assert_eq!(passing("nomad")["Service"]["Tags"], json!(["http", "lab"]));
    passing("nomad-client");
    assert_eq!(api("GET", "catalog/service/own", ""), Some(json!([])));
}
