//! Users and their sessions on simulated hosts, from `setup -ui-host` on. `people.sh` has the steps.

use std::fs;

use stead_testkit::docs::root;
use stead_testkit::lab::Machines;
use stead_testkit::require_root;

use crate::STEAD;
use crate::ingress::pebble::Pebble;

fn machines(hosts: &[(&str, u8)]) -> Option<Machines> {
    let lab = require_root().then(|| Machines::new(STEAD, hosts))?;
    fs::copy(root().join("tests/it/docs/people.sh"), lab.home().join("people.sh")).unwrap();
    Some(lab)
}

#[test]
fn setup_leads_to_a_login_that_survives_the_loss_of_the_server() {
    const NAME: &str = "stead.example.com";
    let Some(lab) = machines(&[("server1", 1), ("server2", 2)]) else { return };
    // At first, the name points at a host that serves nothing.
    let Some(pebble) = Pebble::start(&lab.network("server2"), "10.0.0.2", "10.0.0.2") else {
        return;
    };
    fs::write(lab.home().join("acme.hcl"), pebble.agent_config()).unwrap();
    fs::copy(pebble.root_file(), lab.home().join("root.pem")).unwrap();
    let on = |host: &str, steps: &str| {
        lab.sh(host, &format!("UI=https://{NAME}; . ./people.sh; {steps}"))
    };
    print!("{}", on("server1", "install -D -t /etc/stead acme.hcl; setup_without_dns; cat first"));
    pebble.resolve(NAME, &["10.0.0.1"]);
    on("server1", "setup_with_dns; a_link_works_once; changes_by_hand");
    on("server1", "stead user role anna operator; route_logins_follow_the_user");
    on("server1", "soon expect 'Change the role of anna to viewer' get owner $UI/ui/audit");

    on("server1", "stead backup init /root/backup; stead backup key >key; systemctl stop stead");
    let report = on("server2", "stead backup restore -all -yes -key-file key /root/backup");
    assert!(report.contains("can log in again"), "{report}");
    on("server2", "soon is_out owner; expect 'logged in' log_in anna anna");
}

#[test]
fn sessions_and_limits_apply_on_every_node() {
    let hosts = [("server1", 1), ("server2", 2), ("server3", 3), ("client1", 11)];
    let Some(lab) = machines(&hosts) else { return };
    let on = |host: &str, steps: &str| lab.sh(host, &format!(". ./people.sh; {steps}"));
    on("server1", "stead setup -ui-host ui.test || [ $? = 2 ]; add owner admin");
    for procedure in ["Accept other agents", "Grow to three servers", "Add a client"] {
        lab.follow("guides/nodes", procedure);
    }
    for (host, _) in hosts {
        on(host, "stead setup -ui-host ui.test || [ $? = 2 ]; soon is_in owner");
    }
    on("server2", "TOKEN=$(stead acl token create -type management -t '{{.SecretID}}')");
    on("client1", "expect 'logged in' post script login token=$TOKEN; fail 5");
    on("server2", "is_in script; fail 5");
    on("server3", "is_limited; soon expect 127.0.0.9 get owner $UI/ui/audit");
    on("server2", "cp laptop.jar copy.jar; is_in copy; post laptop logout");
    on("client1", "is_out copy");

    // One of them is the leader.
    for (stopped, other) in [("server1", "server2"), ("server2", "server3"), ("server3", "server1")]
    {
        on(stopped, "systemctl stop stead");
        on(other, "soon is_in owner; soon is_in script; is_out copy");
        on(stopped, "systemctl start stead; soon is_in owner");
    }
    on("server1", "systemctl stop stead");
    on("server2", "systemctl stop stead");
    on("server3", "systemctl restart stead; soon expect quorum get owner $UI/ui/servers");
}

#[test]
fn roles_have_no_further_permissions() {
    let Some(lab) = machines(&[("server1", 1)]) else { return };
    lab.sh("server1", ". ./people.sh; stead setup; operators_have_no_host_access");
    lab.sh("server1", ". ./people.sh; viewers_see_no_passwords");
    lab.sh("server1", ". ./people.sh; a_restore_revives_no_session");
}

#[test]
fn an_owner_logs_in_while_the_disk_is_full() {
    let Some(lab) = machines(&[("server1", 1)]) else { return };
    lab.sh("server1", ". ./people.sh; a_full_disk_allows_logins");
}
