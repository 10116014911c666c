use serde_json::{Value, json};

use super::Traefik;

fn traefik(mut task: Value) -> Traefik {
    (task["Name"], task["Driver"]) = (json!("proxy"), json!("docker"));
    task["Config"]["image"] = json!("traefik:v3");
    let network = json!({"ReservedPorts": [{"Label": "tls", "Value": 443}]});
    let group = json!({"Name": "g", "Networks": [network], "Tasks": [task]});
    let job = json!({"ID": "edge", "Name": "edge", "TaskGroups": [group]});
    Traefik::of(&crate::check::admit(job).unwrap().0).unwrap()
}

fn file(text: &str) -> Value {
    json!({"Templates": [{"DestPath": "local/a", "EmbeddedTmpl": text}]})
}

#[test]
fn every_form_of_the_configuration_gives_the_same_block() {
    let expected = r#"# # To replace Traefik (job "edge"), review and uncomment:
# ingress {
#   traefik_tags = true
#   entry_point "websecure" {
#     address = ":443"
#     aliases = ["a"]
#     middlewares = ["lan", "sso"]
#   }
#   entry_point "web" {
#     middlewares = ["lan", "sso"]
#   }
# }
"#;
    for task in [
        json!({"Config": {"args": [
            "--entryPoints.a.address", ":${NOMAD_PORT_tls}",
            "--entrypoints.a.http.middlewares=lan@file,sso@nomad",
        ]}}),
        json!({"Env": {
            "TRAEFIK_ENTRYPOINTS_A_ADDRESS": ":443",
            "TRAEFIK_ENTRYPOINTS_A_HTTP_MIDDLEWARES": "lan@file, sso@nomad",
        }}),
        file(
            "[entryPoints.a]\naddress = \":{{ env \"NOMAD_PORT_tls\" }}\"\n\
             [entryPoints.a.http]\nmiddlewares = [\"lan@file\", \"sso@nomad\"]",
        ),
        file(
            "{{ with nomadVar \"a\" }}\ntoken: {{ .token }}\n{{- end }}\nentryPoints:\n a:\n  \
             address: :443\n  http:\n   middlewares:\n   - lan@file\n   - sso@nomad",
        ),
    ] {
        let found = traefik(task);
        assert_eq!(found.commented_block(), expected);
        assert!(found.warnings(|_| false).concat().contains("lan@file, sso@nomad"));
        assert!(found.warnings(|name| name == "a").is_empty() && found.unread_warning().is_none());
    }
}

#[test]
fn a_configuration_that_cannot_be_read_gets_a_warning() {
    for task in [json!({}), file("{{ key \"traefik\" }}"), file("[entryPoints.a")] {
        assert!(traefik(task).unread_warning().is_some());
    }
}
