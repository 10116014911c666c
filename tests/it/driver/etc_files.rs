//! The generated `/etc/hosts`, `/etc/hostname` and `/etc/resolv.conf` of containers.

use std::fs;

use serde_json::json;

use super::container::{context, output, shell};
use super::support::{Fixture, may_run};

#[tokio::test]
async fn host_networking_uses_the_hosts_name_and_files() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("etc-host");
    let mut context = context(&fixture);
    fs::write(fixture.path("hosts"), "172.26.64.2\tgroup\n").unwrap();
    fs::write(fixture.path("resolv.conf"), "nameserver 172.26.64.1\n").unwrap();
    context.hostname = Some("group".to_owned());
    context.etc.hosts = Some(fixture.path("hosts"));
    context.etc.resolv_conf = Some(fixture.path("resolv.conf"));
    context.etc.gateway = Some([172, 26, 64, 1].into());
    let mut config = shell("hostname; cat /etc/hostname /etc/resolv.conf /etc/hosts");
    config["network_mode"] = json!("host");
    let name = nix::unistd::gethostname().unwrap().into_string().unwrap();
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let expected = format!("{name}\n{name}\n{}{}", read("/etc/resolv.conf"), read("/etc/hosts"));
    let text = output(&fixture, config, context).await;
    assert!(text.starts_with(&expected), "{text}");
}

#[tokio::test]
async fn line_break_in_a_name_is_rejected() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("etc-lines");
    let value = "lan\nnameserver 127.0.0.9";
    for key in ["hostname", "dns_servers", "dns_search_domains", "dns_options"] {
        let mut config = shell("true");
        config[key] = if key == "hostname" { json!(value) } else { json!([value]) };
        let error = fixture.try_start("docker", config, context(&fixture)).await.unwrap_err();
        let error = error.to_string();
        assert!(error.contains(key) && error.contains("control character"), "{error}");
    }
}
