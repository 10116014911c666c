//! The HTTPS API, with certificates from `stead tls`.

use std::path::Path;
use std::process::{Command, Output};

use stead_testkit::lab::{Agent, eventually};

use crate::STEAD;

fn stead(dir: &Path, args: &[&str]) -> Output {
    let mut command = Command::new(STEAD);
    command.args(args).current_dir(dir).env_clear().output().unwrap()
}

#[test]
fn https_api_reloads_certificates_without_a_restart() {
    let files = tempfile::tempdir().unwrap();
    let run_tls = |args: &[&str]| {
        let made = stead(files.path(), &[&["tls"], args].concat());
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    };
    run_tls(&["ca", "create"]);
    let again = stead(files.path(), &["tls", "ca", "create"]);
    assert!(String::from_utf8_lossy(&again.stderr).contains("already exists"));
    run_tls(&["cert", "create", "-server"]);
    run_tls(&["cert", "create", "-cli"]);
    let shown = stead(files.path(), &["tls", "cert", "info", "global-server-nomad.pem"]);
    let shown = String::from_utf8_lossy(&shown.stdout).into_owned();
    assert!(shown.contains("= [server.global.nomad localhost]"), "{shown}");
    assert!(shown.contains("= [127.0.0.1]"), "{shown}");
    let file = |name: &str| files.path().join(name).display().to_string();
    let (ca, cert) = (file("nomad-agent-ca.pem"), file("global-server-nomad.pem"));
    let key = file("global-server-nomad-key.pem");
    let agent = Agent::with(
        STEAD,
        &format!(
            "tls {{\n  http = true\n  verify_https_client = true\n  ca_file = \"{ca}\"\n  cert_file = \"{cert}\"\n  key_file = \"{key}\"\n}}"
        ),
    );
    let address = agent.address().replace("http://", "https://");
    let node_status = |flags: &[&str]| {
        let words = [&["node", "status", "-address", &address, "-ca-cert", &ca], flags].concat();
        stead(files.path(), &words)
    };
    let (own, own_key) = (file("global-cli-nomad.pem"), file("global-cli-nomad-key.pem"));
    let shown = ["-client-cert", &own, "-client-key", &own_key];
    let out = node_status(&shown);
    assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    let assert_rejected = |flags: &[&str], cause: &str| {
        let out = node_status(flags);
        let error = String::from_utf8_lossy(&out.stderr);
        assert!(!out.status.success() && error.contains(cause), "{flags:?}: {error}");
    };
    assert_rejected(&[], "ertificate");
    let curl = Command::new("curl")
        .args(["-sS", "--cacert", &ca, "--cert", &own, "--key", &own_key])
        .arg(format!("{address}/v1/status/leader"))
        .output()
        .unwrap();
    assert!(curl.status.success(), "{}", String::from_utf8_lossy(&curl.stderr));

    let renamed = [&shown[..], &["-tls-server-name", "new.example"]].concat();
    assert_rejected(&renamed, "new.example");
    std::fs::remove_file(&cert).unwrap();
    std::fs::remove_file(&key).unwrap();
    run_tls(&["cert", "create", "-server", "-additional-dnsname", "new.example"]);
    eventually("the new certificate is served", || {
        node_status(&renamed).status.success().then_some(())
    });

    let (old, old_key) = (file("old.crt"), file("old.key"));
    std::fs::rename(&own, &old).unwrap();
    std::fs::rename(&own_key, &old_key).unwrap();
    for path in [&cert, &key, &ca, &file("nomad-agent-ca-key.pem")] {
        std::fs::remove_file(path).unwrap();
    }
    run_tls(&["ca", "create"]);
    run_tls(&["cert", "create", "-server"]);
    run_tls(&["cert", "create", "-cli"]);
    eventually("the new CA is trusted", || node_status(&shown).status.success().then_some(()));
    assert_rejected(&["-client-cert", &old, "-client-key", &old_key], "alert");
    check_reload(&agent, &ca);
}

/// A reload rejects a missing file, drops the client check and requires TLS 1.3.
fn check_reload(agent: &Agent, ca: &str) {
    let url = agent.address().replace("http://", "https://") + "/v1/status/leader";
    let connects = |version: &str| {
        let flags = ["-sS", "--cacert", ca, "--tls-max", version, &url];
        Command::new("curl").args(flags).output().unwrap().status.success()
    };
    let path = agent.dir().join("agent.hcl");
    let base = std::fs::read_to_string(&path).unwrap();
    let reload = |tls: &str| {
        std::fs::write(&path, format!("{base}\ntls {{ {tls} }}")).unwrap();
        agent.as_root(&["operator", "api", "-X", "PUT", "/v1/agent/reload"])
    };
    reload("verify_https_client = false, cert_file = \"/nonexistent.pem\"");
    assert!(agent.log().contains("/nonexistent.pem") && !connects("1.3"));
    reload("verify_https_client = false");
    assert!(connects("1.2"));
    reload("verify_https_client = false, tls_min_version = \"tls13\"");
    assert!(connects("1.3") && !connects("1.2"));
}
