//! `stead ui`, and the one-time links that it prints.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use serde_json::json;
use stead_testkit::lab::{Agent, Lan, client_of, eventually};
use stead_testkit::require_program;

use super::commands::{Printed, as_admin, run};
use super::session::Browser;
use super::{ACL, as_root, get, server, socket, wait_for_leader};
use crate::STEAD;

const SSH: &str = "192.0.2.1 50000 203.0.113.5 2222";

/// Runs a shell line as root in an SSH session. `$0` is the binary.
fn shell(agent: &Agent, line: &str) -> Printed {
    let mut shell = Command::new("sh");
    shell.args(["-ec", line, STEAD]).current_dir(agent.dir()).env_clear();
    shell.env("PATH", std::env::var_os("PATH").unwrap()).env("SSH_CONNECTION", SSH);
    run(agent, shell.env("STEAD_ADDR", format!("unix://{}", socket(agent))))
}

fn secret_of(link: &str) -> &str {
    link.trim().split_once("#ott=").unwrap().1
}

#[test]
fn root_gets_a_tunnel_and_a_link_that_works_once() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let agent = &server(&lan);
    // As sudo does. The second command keeps the shell from replacing itself.
    let printed = shell(agent, "env -u SSH_CONNECTION SUDO_USER=ada \"$0\" ui -ttl 2h; true");
    printed.assert_notes("    ssh -N -L 4646:127.0.0.1:4646 -p 2222 ada@203.0.113.5\n");
    printed.assert_notes("It expires in 2h");
    assert!(printed.stdout.starts_with("http://127.0.0.1:4646/ui/login#ott="), "{printed:?}");
    let token = &get(agent, "acl/tokens")[0];
    assert!(token["Name"].as_str().unwrap().starts_with("Web UI login of ada@"), "{token}");
    assert!(token["Type"] == "management" && token["ExpirationTime"].is_string(), "{token}");

    let (mut browser, form) = (Browser::new(), format!("ott={}", secret_of(&printed.stdout)));
    let preview = browser.get(agent, &format!("/ui/login?{form}"));
    assert!(!preview.text.contains(&form[4..]) && !browser.is_logged_in(agent));
    browser.post(agent, "/ui/login/link", &form).assert_page("\"location\":\"/ui/\"");
    Browser::new().post(agent, "/ui/login/link", &form).assert_page("was already used");

    // A link for another token replaces the login only on request.
    let staff = json!({ "Name": "Sam", "Type": "client", "Policies": ["staff"] });
    let staff = as_root(agent, "PUT acl/token", &staff).json();
    let printed = as_admin(agent, &["ui", "-token", staff["SecretID"].as_str().unwrap()]);
    let form = format!("ott={}", secret_of(printed.success()));
    browser.post(agent, "/ui/login/link", &form).assert_page("already logged in");
    browser.post(agent, "/ui/login/link", &format!("{form}&replace=1")).assert_page("\"/ui/\"");
    browser.get(agent, "/ui/profile").assert_page("Logged in as Sam");

    let plain = as_admin(agent, &["ui", "-authenticate=false"]);
    assert_eq!(plain.success(), "http://127.0.0.1:4646/ui/\n");
    let shown = as_admin(agent, &["ui", "-show-url"]);
    assert_eq!(shown.success(), "URL for web UI: http://127.0.0.1:4646\n");
    as_admin(agent, &["ui", "-ttl", "48h"]).assert_failure("token_max_expiration_ttl");
    as_admin(agent, &["ui", "nothing"]).assert_failure("Unable to resolve ID");
    assert_eq!(get(agent, "acl/tokens").as_array().unwrap().len(), 2);
}

#[test]
fn a_link_leads_to_a_job_or_a_node_also_from_a_client() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let agent = &server(&lan);
    let mut client = lan.agent("client", &format!("{}\n{ACL}", client_of(&agent.ip)));
    client.spawn();
    let node = eventually("the node registers", || get(agent, "nodes").get(0).cloned());
    let task = json!({ "Name": "t", "Driver": "exec", "Config": { "command": "true" } });
    let group = json!({ "Name": "g", "Count": 0, "Tasks": [task] });
    as_root(agent, "PUT jobs", &json!({ "Job": { "ID": "web&app", "TaskGroups": [group] } }))
        .json();

    let job = as_admin(agent, &["ui", "web"]);
    let login = "http://127.0.0.1:4646/ui/login?next=%2Fui%2Fjobs%2Fweb%2526app%40default#ott=";
    assert!(job.success().starts_with(login), "{job:?}");
    let by_name = as_admin(agent, &["ui", "-show-url", node["Name"].as_str().unwrap()]);
    let page = format!("/ui/nodes/{}\n", node["ID"].as_str().unwrap());
    assert!(by_name.success().ends_with(&page), "{by_name:?}");

    // Root on a client has no token.
    let anonymous = as_admin(&client, &["ui"]);
    assert_eq!(anonymous.success(), "http://127.0.0.1:4646/ui/\n");
    anonymous.assert_notes("run `sudo stead ui` on a server");
    let token = as_root(agent, "PUT acl/token", &json!({ "Type": "management" })).json();
    let printed = as_admin(&client, &["ui", "-token", token["SecretID"].as_str().unwrap()]);
    let mut browser = Browser::new();
    browser.post(&client, "/ui/login/link", &format!("ott={}", secret_of(printed.success())));
    assert!(browser.is_logged_in(&client));
}

#[test]
fn the_ui_block_sets_a_label_or_disables_the_ui() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let start = |ui: &str| {
        let mut agent = lan.agent("server", &format!("server {{\n  enabled = true\n}}\n{ui}"));
        agent.spawn();
        agent.wait_for_leader();
        agent
    };
    let disabled = start("ui {\n  enabled = false\n}");
    assert_eq!(Browser::new().get(&disabled, "/ui/login").status, 404);
    assert_eq!(get(&disabled, "agent/self")["config"]["UI"]["Enabled"], false);
    as_admin(&disabled, &["ui"]).assert_failure("does not serve the web UI");
    run(&disabled, &mut disabled.command(&["ui", "-token", "a"]))
        .assert_failure("does not serve the web UI");

    let open = start("ui {\n  label {\n    text = \"Lab <1>\"\n  }\n}");
    let login = Browser::new().get(&open, "/ui/login");
    login.assert_page("Lab &lt;1&gt;");
    login.assert_page("ACLs are disabled");
    assert_eq!(as_admin(&open, &["ui"]).success(), "http://127.0.0.1:4646/ui/\n");

    // Only a terminal on a desktop opens the browser.
    if require_program("script") {
        let opener = open.dir().join("xdg-open");
        std::fs::write(&opener, "#!/bin/sh\necho \"$1\" >>opened\n").unwrap();
        std::fs::set_permissions(opener, std::fs::Permissions::from_mode(0o755)).unwrap();
        let line = "export DISPLAY=:0 PATH=\"$PWD:$PATH\"; script -qec \"$0 ui\" /dev/null; \
                    unset SSH_CONNECTION; \"$0\" ui; \
                    script -qec \"$0 ui; until [ -s opened ]; do sleep 0.01; done\" /dev/null";
        shell(&open, &format!("timeout 60 sh -ec '{line}' \"$0\"")).success();
        let opened = std::fs::read_to_string(open.dir().join("opened")).unwrap();
        assert_eq!(opened, "http://127.0.0.1:4646/ui/\n");
    }
}

#[test]
fn the_link_follows_the_listener_and_the_longest_ttl() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let acl = "acl {\n  enabled = true\n  token_max_expiration_ttl = \"3h\"\n}";
    let mut agent = lan.agent("server", &format!("server {{\n  enabled = true\n}}\n{acl}"));
    let listener = agent.dir().join("listener.hcl");
    std::fs::write(&listener, "addresses {\n  http = \"127.0.0.2\"\n}\nports {\n  http = 80\n}")
        .unwrap();
    agent.spawn_with(&["-config", listener.to_str().unwrap()]);
    wait_for_leader(&agent);
    let printed = shell(&agent, "\"$0\" ui");
    printed.assert_notes("ssh -N -L 4646:127.0.0.2:80 -p 2222 root@203.0.113.5");
    printed.assert_notes("It expires in 3h");
}
