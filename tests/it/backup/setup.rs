//! The form of a target and its routes, against real servers, and the test restore that follows.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use stead_testkit::lab::Agent;
use stead_testkit::{require_program, require_root};

use super::runs::{put, refused, text};
use super::servers::{self, S3_KEY_ID, S3_SECRET, S3Server, SSH_PASSWORD, SSH_USER, SftpServer};
use crate::STEAD;

#[track_caller]
fn assert_refused(agent: &Agent, route: &str, body: &Value, part: &str) -> String {
    let path = format!("/v1/backup/{route}");
    let error = refused(agent, &["operator", "api", "-X", "PUT", &path, &body.to_string()]);
    assert!(error.contains(part), "{error}");
    error
}

fn run_scenario(name: &str) {
    if require_root() && ["busybox", "curl", "jq"].into_iter().all(require_program) {
        let mut bash = Command::new("bash");
        bash.args(["tests/differential/run.sh", STEAD, &format!("tests/it/backup/{name}.sh")]);
        let output = bash.current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
        println!("{}", String::from_utf8_lossy(&output.stdout));
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn the_forms_reach_real_servers() {
    if servers::installed() && require_program("aiosmtpd") {
        run_scenario("forms");
    }
}

#[test]
fn a_test_restore_spares_a_small_disk_and_leaves_no_copy() {
    run_scenario("test-restore");
}

#[test]
fn s3_is_saved_only_with_a_known_key_and_keeps_its_secret() {
    if !servers::installed() {
        return;
    }
    let agent = Agent::start(STEAD);
    let s3 = agent.on(|| S3Server::start(agent.dir())).unwrap();
    let server = format!("http://{}", s3.address);
    let target = json!({"Kind": "s3", "Server": server, "Path": "bucket/repository", "User": S3_KEY_ID, "Secret": "wrong"});
    let mut form = json!({"Target": target, "Settings": {"SkipFirstBackup": true}});
    assert_refused(&agent, "setup/test", &form, "secret");
    form["Target"]["Secret"] = json!(S3_SECRET);
    let key = put(&agent, "setup/test", &form)["NewKey"].take();
    assert_refused(&agent, "setup", &form, "recovery key is not confirmed");
    assert!(!s3.repository().join("config").exists());
    form["Settings"]["Key"] = key.clone();
    assert_eq!(put(&agent, "setup", &form)["Key"], "");
    assert_eq!(agent.ok(&["backup", "key"]).trim(), text(&key));

    let mut edit =
        json!({"Target": agent.api("/v1/backup/setup")["Target"], "Settings": {"KeepLast": 9}});
    assert_eq!(edit["Target"]["Secret"], "");
    assert_eq!(put(&agent, "setup/test", &edit)["NewKey"], "");
    assert_eq!(put(&agent, "setup", &edit)["Config"]["KeepLast"], 9);
    edit["Target"]["Server"] = json!(format!("http://localhost:{}", s3.address.port()));
    assert_refused(&agent, "setup/test", &edit, "needs an access key and a secret key");

    agent.ok(&["backup", "disable", "-yes"]);
    assert_refused(
        &agent,
        "setup/test",
        &json!({"Target": form["Target"]}),
        "another recovery key",
    );
    assert_eq!(put(&agent, "setup", &form)["Created"], false);
}

#[test]
fn sftp_takes_each_kind_of_login_and_needs_a_confirmed_host_key() {
    if !servers::installed() {
        return;
    }
    let agent = Agent::start(STEAD);
    let sftp = agent.on(|| SftpServer::start(agent.dir())).unwrap();
    let target = json!({"Kind": "sftp", "Server": sftp.address().to_string(), "Path": "repository", "User": SSH_USER});
    let mut form = json!({"Target": target, "Settings": {"SkipFirstBackup": true}});
    let private_key = fs::read_to_string(sftp.identity_file()).unwrap();
    for (field, value) in [("Secret", SSH_PASSWORD), ("PrivateKey", private_key.trim())] {
        let mut login = form.clone();
        login["Target"][field] = json!(value);
        assert_eq!(put(&agent, "setup/test", &login)["HasRepository"], false);
    }
    let error = assert_refused(&agent, "setup/test", &form, "authorize this key");
    let public_key = &error[error.find("ssh-ed25519").unwrap()..];
    fs::write(sftp.identity_file().with_file_name("authorized_keys"), public_key).unwrap();
    let tested = put(&agent, "setup/test", &form);
    form["Settings"]["Key"] = tested["NewKey"].clone();
    assert_refused(&agent, "setup", &form, "host key is not confirmed");
    form["Target"]["HostKey"] = tested["NewHostKey"].clone();
    assert_eq!(put(&agent, "setup", &form)["Created"], true);
    agent.ok(&["backup", "run"]);

    servers::generate_ssh_key(&sftp.identity_file().with_file_name("host_key"), "");
    let edit = json!({"Target": agent.api("/v1/backup/setup")["Target"]});
    assert_refused(&agent, "setup/test", &edit, "host key has changed");
}
