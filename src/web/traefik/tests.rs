use serde_json::{Value, json};
use stead_api::admission::{AdmissionContext, admit};

use super::Traefik;

fn traefik(mut task: Value) -> Traefik {
    (task["Name"], task["Driver"]) = (json!("proxy"), json!("docker"));
    task["Config"]["image"] = json!("traefik:v3");
    let network = json!({"ReservedPorts": [{"Label": "tls", "Value": 443}]});
    let group = json!({"Name": "g", "Networks": [network], "Tasks": [task]});
    let job = json!({"ID": "edge", "Name": "edge", "TaskGroups": [group]});
    let (job, dropped) = stead_api::job::Job::decode(job).unwrap();
    Traefik::of(&admit(job, &dropped, &AdmissionContext::default()).unwrap().0).unwrap()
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

#[test]
fn client_certificates_that_no_tag_shows_get_a_warning() {
    let entry = "entryPoints.a.http.tls.options = 'Own@file'\n";
    for (first, second, expected) in [
        ("", "tls.options.default.clientAuth.caFiles = ['ca.pem']", true),
        ("", "tls.options.Own.clientAuth.caFiles = ['ca.pem']", false),
        (entry, "tls.options.Own.clientAuth.caFiles = ['ca.pem']", true),
        (entry, "tls.options.Own.minVersion = 'VersionTLS13'", false),
        (entry, "", true),
    ] {
        let text = [first, second].concat();
        assert_eq!(traefik(file(&text)).client_auth_warning().is_some(), expected, "{text}");
    }
}

#[test]
fn a_proxy_on_one_address_gains_no_public_entry_point() {
    let block = traefik(file("entryPoints.websecure.address = '100.64.0.1:443'")).commented_block();
    assert!(block.contains("entry_point \"web\" {\n#     private = true"), "{block}");
}
