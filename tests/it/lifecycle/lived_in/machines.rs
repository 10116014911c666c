//! The operations on whole hosts: restarts, a rebuild, a move, growth and a failover.

use std::time::{Duration, Instant};

use super::access;
use super::audit::{START_TIMEOUT, runs_on, within};
use super::changes::{configure, require_in_plan};
use super::description::Scope;
use super::findings::{Kind, SERVER, Stage};
use super::hosts::{Network, Number};
use super::install::succeed_eventually;
use super::restores::{back_up, is_in_backup};
use super::rows::Presence;
use super::server::{Apps, Server, names, timed};
use crate::lifecycle::host::STEAD;

const STANDBY: &str = "x-stead-standby: true\nx-stead-standby-interval: 5s\n";
const REACH_ALL_NODES: &str = "for id in $(stead node status -quiet -verbose); do
    stead operator api /v1/client/stats?node_id=$id | grep -q Uptime || exit 1; done";
/// Time in which a node that has registered would start its old tasks.
const STALE_START_TIME: Duration = Duration::from_secs(4);

/// Permits a restart of every app, which also ends a sleep.
fn may_restart_all(server: &Server) {
    for app in &server.apps {
        server.may_restart(app, "");
        server.may_wake(app);
    }
}

pub(super) fn restart_agent(server: &Server, apps: Apps<'_>) {
    server.stage(Stage::Act, apps, || {
        server.succeeded(SERVER, &server.run("systemctl restart stead"))
    });
}

/// Shuts each host down cleanly, and boots it.
pub(super) fn reboot(server: &Server, apps: Apps<'_>) {
    for host in server.hosts.members() {
        server.stage(Stage::Act, apps, || {
            server.hosts.shut_down(host);
            server.hosts.power_on(host);
            may_restart_all(server);
        });
    }
}

/// Excuses the loss of the files that stead cannot know, if a line of `plan` warns about their job.
fn leave_unknown_stores(server: &Server, plan: &str) {
    let ever = server.started..Instant::now();
    for app in &server.apps {
        let is_named = plan.lines().any(|it| names(it, &app.name) && it.contains("raw_exec"));
        for store in app.stores.iter().filter(|it| it.scope == Scope::Unknown && is_named) {
            server.go_back(store, &ever, &ever, Presence::Optional);
        }
    }
}

/// Loses the server, and restores its last backup on a host with other addresses.
pub(super) fn rebuild(server: &Server, apps: Apps<'_>) {
    let backup = back_up(server, Stage::Prepare, apps);
    server.stage(Stage::Act, apps, || {
        let (hosts, new) = (&server.hosts, server.hosts.rent());
        let (loss, ()) = timed(|| hosts.cancel(hosts.home()));
        hosts.members.write().unwrap().push(new);
        let command =
            format!("{STEAD} backup restore -all -key-file $lab/recovery-key $lab/backups");
        let plan = server.run(&format!("{command} -dry-run")).text;
        let output = server.run(&format!("{command} -yes"));
        assert!(output.code == 0, "a good backup does not rebuild the server: {}", output.text);
        may_restart_all(server);
        leave_unknown_stores(server, &plan);
        for app in &server.apps {
            server.expected(&app.name).files.retain(|path, _| is_in_backup(path));
            for store in app.mounted_stores() {
                server.go_back(store, &backup, &loss, Presence::Forbidden);
            }
            app.own_stores().for_each(|it| require_in_plan(server, app, &plan, &it.name));
        }
    });
    succeed_eventually(server, "! stead ingress status | grep 'does not dial'");
}

/// Runs `server move` and `-retire`, and then wipes the old host.
pub(super) fn move_server(server: &Server, apps: Apps<'_>) {
    server.stage(Stage::Act, apps, || {
        let (hosts, old, new) = (&server.hosts, server.hosts.home(), server.hosts.rent());
        let [from, to] = [old, new].map(|it| Network::Tailnet.addresses(it)[0]);
        let command = format!("stead server move -listen {from} root@{to}");
        let stores = server.apps.iter().flat_map(|app| app.stores.iter().map(move |it| (app, it)));
        let unknown = stores.filter(|it| it.1.scope == Scope::Unknown);
        let command = unknown.fold(command, |all, (app, store)| {
            format!("{all} -path {} -start {}", store.name, app.name)
        });
        server.succeeded(SERVER, &server.run(&format!("{command} -dry-run")));
        hosts.members.write().unwrap().push(new);
        server.apps.iter().for_each(|it| server.may_restart(it, ""));
        // The manual's remedy for a move that has stopped is to repeat it.
        let has_moved = (0..3).any(|_| {
            let output = server.run(&format!("{command} -yes"));
            server.succeeded(server.subject(&output.end()), &output)
        });
        assert!(has_moved, "the server does not move");
        access::check(server);
        let output = server.run(&format!("{command} -yes -retire"));
        assert!(output.code == 0, "the old host is not retired: {}", output.text);
        access::check(server);
        hosts.cancel(old);
        may_restart_all(server);
    });
}

/// Joins two servers by token, as the manual describes.
pub(super) fn grow(server: &Server, stage: Stage, apps: Apps<'_>) {
    server.stage(stage, apps, || {
        let (hosts, first) = (&server.hosts, Network::Tailnet.addresses(server.hosts.home())[0]);
        hosts.must(
            hosts.home(),
            &format!("stead operator join-token -listen {first} >$lab/join-token"),
        );
        for new in [hosts.rent(), hosts.rent()] {
            let join = format!("-server -client -grow -join {first} -token $(cat $lab/join-token)");
            server.log(hosts.must(new, &format!("{STEAD} setup -yes {join}")));
            hosts.members.write().unwrap().push(new);
        }
        let peers = server.run("stead operator raft list-peers").text;
        if peers.matches(" true ").count() != 3 {
            server.report(SERVER, Kind::ExitCode, "the cluster does not have three voters");
        }
    });
}

/// Cuts the power of the apps' host, starts them from their standby copies, and boots the host.
pub(super) fn fail_over(server: &Server, apps: Apps<'_>) {
    let (hosts, home) = (&server.hosts, server.hosts.home());
    grow(server, Stage::Prepare, apps);
    server.at_once(Stage::Prepare, apps, |app| configure(server, app, STANDBY));
    server.stage(Stage::Act, apps, || {
        let (apps, copied) = (server.usable(apps), Instant::now());
        let since = jiff::Timestamp::now().as_millisecond();
        for app in &apps {
            let is_newer = format!(".[0].AgeMillis | numbers | . < $now - {since}");
            let list = format!("stead job standby -json {}", app.name);
            succeed_eventually(
                server,
                &format!("now=$(date +%s%3N); {list} | jq -e --argjson now $now '{is_newer}'"),
            );
        }
        hosts.cut_power(home);
        hosts.members.write().unwrap().remove(0);
        let uncopied = copied..Instant::now();
        server.expected(SERVER).alerts.extend(["node-lost", "placement-failed", "backup-missing"]);
        succeed_eventually(server, "stead node status | grep -w down");
        for app in &apps {
            app.own_stores()
                .for_each(|it| server.go_back(it, &uncopied, &uncopied, Presence::Optional));
            let output = server.run(&format!("stead job failover -yes {}", app.name));
            if server.succeeded(&app.name, &output)
                && let Err(error) = within(START_TIMEOUT, || server.write(app))
            {
                server.report(&app.name, Kind::Unreachable, error);
            }
        }
        boot_with_stale_state(server, home, &apps);
        hosts.members.write().unwrap().insert(0, home);
        // The others connect to it again after a delay.
        succeed_eventually(server, REACH_ALL_NODES);
        may_restart_all(server);
    });
}

/// Boots a server whose node reaches the leader before the leader's log reaches the server. The
/// `apps`, which have failed over, must not start on their old data.
fn boot_with_stale_state(server: &Server, host: Number, apps: Apps<'_>) {
    let (hosts, address) = (&server.hosts, Network::Tailnet.addresses(host)[0]);
    let on_others =
        |script: &str| hosts.members().iter().for_each(|it| drop(hosts.must(*it, script)));
    on_others(&format!(
        "nft add table ip lag; nft add chain ip lag out '{{ type filter hook output priority 0; }}'
         nft add rule ip lag out ip daddr {address} tcp dport 4647 reject with tcp reset"
    ));
    hosts.power_on(host);
    succeed_eventually(server, "stead node status | grep -cw ready | grep -x 3");
    let started = || apps.iter().find(|it| runs_on(server, it, host)).ok_or(());
    if let Ok(app) = within(STALE_START_TIME, started) {
        server.report(&app.name, Kind::Started, "the app runs on the node that it has left");
    }
    on_others("nft delete table ip lag");
}
