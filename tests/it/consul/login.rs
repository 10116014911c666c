//! Login with workload identities. The Consul that can be installed has no JWT auth method, so a
//! proxy in front of it answers the logins with real tokens, as its binding rules would.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::{Sender, channel};

use serde_json::{Value, json};
use stead_model::jwt::Claims;
use stead_testkit::lab::{eventually, task};

use super::dns::with_resolver;
use super::server::{ADDRESS, ConsulServer, acl_config, api};

const PROXY: &str = "127.0.0.1:8499";
const AGENT_TOKEN: &str = "7c1d2b7a-3a52-4c57-8f0e-2d6f0b9a4e22";

const CONFIG: &str = r#"
consul {
  address             = "127.0.0.1:8499"
  token               = "7c1d2b7a-3a52-4c57-8f0e-2d6f0b9a4e22"
  service_auth_method = "services"
  service_identity {
    aud = ["consul.io"]
    ttl = "1h"
  }
  task_identity {
    aud = ["consul.io"]
    ttl = "1h"
  }
}"#;

const BODY: &str = r#"
    consul {}
    service { name = "${NOMAD_JOB_NAME}-api" }
    template {
      destination = "local/out"
      data        = "{{ key \"app/name\" }}"
    }
"#;

/// Creates a token with `rules`, and returns it.
fn create_token(name: &str, rules: &str, secret: Option<&str>) -> Value {
    api("PUT", "acl/policy", &json!({ "Name": name, "Rules": rules }).to_string()).unwrap();
    let token = json!({ "Description": name, "SecretID": secret, "Policies": [{ "Name": name }] });
    api("PUT", "acl/token", &token.to_string()).unwrap()
}

fn log_in(body: &Value, logins: &Sender<(Value, Claims)>) -> Value {
    let claims = Claims::of(body["BearerToken"].as_str().unwrap()).unwrap();
    let token = match claims.extra.get("nomad_service") {
        Some(name) => create_token(
            "login-service",
            &format!("service {name:?} {{ policy = \"write\" }}"),
            None,
        ),
        None => create_token("login-task", "key_prefix \"app/\" { policy = \"read\" }", None),
    };
    logins.send((body["AuthMethod"].clone(), claims)).unwrap();
    token
}

fn log_out(head: &str) -> Value {
    let secret = head.lines().find_map(|line| line.strip_prefix("x-consul-token: ")).unwrap();
    for token in api("GET", "acl/tokens", "").unwrap().as_array().unwrap() {
        let path = format!("acl/token/{}", token["AccessorID"].as_str().unwrap());
        if api("GET", &path, "").is_some_and(|token| token["SecretID"] == secret) {
            api("DELETE", &path, "").unwrap();
        }
    }
    json!(true)
}

/// Serves one request, and closes the connection.
fn proxy(mut client: TcpStream, logins: &Sender<(Value, Claims)>) -> std::io::Result<()> {
    let (mut reader, mut head) = (BufReader::new(client.try_clone()?), String::new());
    while reader.read_line(&mut head)? > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body)?;
    let response = if head.starts_with("POST /v1/acl/login ") {
        log_in(&serde_json::from_slice(&body)?, logins)
    } else if head.starts_with("POST /v1/acl/logout ") {
        log_out(&head)
    } else {
        let mut consul = TcpStream::connect(ADDRESS)?;
        write!(consul, "{}\r\nconnection: close\r\n\r\n", head.trim_end())?;
        consul.write_all(&body)?;
        std::io::copy(&mut consul, &mut client)?;
        return client.shutdown(Shutdown::Both);
    };
    write!(client, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{response}")
}

fn login_tokens() -> usize {
    api("GET", "acl/tokens", "").unwrap().to_string().matches("\"Description\":\"login-").count()
}

#[test]
fn tasks_and_services_use_their_own_tokens_until_they_stop() {
    let Some(mut consul) = ConsulServer::new() else { return };
    with_resolver(CONFIG, move |node| {
        let config = node.agent.dir().join("agent.hcl");
        let doctor = node.agent.cli(&["doctor", "-config", config.to_str().unwrap()]);
        let findings = String::from_utf8_lossy(&doctor.stdout);
        assert!(findings.contains("remove `address`"), "{findings}");

        consul.start(&acl_config());
        // The agent's token can neither read keys nor register the job's service.
        let rules = r#"agent_prefix "" { policy = "read" } node_prefix "" { policy = "write" }
            service_prefix "" { policy = "read" } service_prefix "nomad" { policy = "write" }"#;
        create_token("agent", rules, Some(AGENT_TOKEN));
        api("PUT", "kv/app/name", "shop").unwrap();
        let (listener, (sender, logins)) = (TcpListener::bind(PROXY).unwrap(), channel());
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let sender = sender.clone();
                std::thread::spawn(move || proxy(client, &sender));
            }
        });

        let script = "cat $NOMAD_TASK_DIR/out; echo; echo $CONSUL_TOKEN; \
                      cat $NOMAD_SECRETS_DIR/consul_token; sleep 1000";
        let alloc = node.service("shop", &task("t", "raw_exec", "", BODY, script));
        let is_registered =
            || api("GET", "agent/services", "").unwrap().to_string().contains(&alloc);
        eventually("the service is registered", || is_registered().then_some(()));
        let lines: Vec<String> = eventually("the task has printed its token", || {
            let log = node.agent.ok(&["alloc", "logs", &alloc, "t"]);
            Some(log.lines().map(str::to_owned).collect::<Vec<_>>()).filter(|it| it.len() == 3)
        });
        assert_eq!((lines[0].as_str(), lines[1].len(), &lines[1]), ("shop", 36, &lines[2]));
        assert!(lines[1] != AGENT_TOKEN && !node.agent.log().contains(&lines[1]));
        let [(method, task), (service_method, service)] = [(); 2].map(|()| logins.recv().unwrap());
        assert_eq!((method, service_method), (json!("nomad-workloads"), json!("services")));
        assert_eq!(task.sub, "global:default:shop:g:t:consul_default");
        assert_eq!(service.extra["nomad_service"], "shop-api");
        assert_eq!([task.aud, service.aud].concat(), ["consul.io", "consul.io"]);

        node.agent.kill();
        node.agent.launch();
        node.agent.ok(&["job", "stop", "-detach", "shop"]);
        node.newest("shop", &["complete"]);
        eventually("the service and the tokens are gone", || {
            (!is_registered() && login_tokens() == 0).then_some(())
        });
        assert!(logins.try_recv().is_err(), "the next agent logged in again");
    });
}
