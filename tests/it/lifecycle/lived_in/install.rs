//! Sets the server up as an owner does, and leaves each app in its described state.

use std::fmt::Write as _;
use std::fs;
use std::net::TcpListener;

use stead_testkit::{conda_program, require_program};

use super::audit::{START_TIMEOUT, within};
use super::description::{App, Audience, DESCRIPTION, Source, State};
use super::files::{File, Files};
use super::findings::{INSTALL, Stage};
use super::hosts::INTERNET;
use super::server::{Apps, Server, lock};
use super::source::{self, Release};
use crate::lifecycle::host::STEAD;
use crate::lifecycle::world::until;

pub(super) fn is_supported(apps: Apps<'_>) -> bool {
    let programs = ["busybox", "git", "jq", "mkfs.ext4", "nft", "ssh", "sshd", "strip"];
    let has_import = apps.iter().any(|it| it.source == Source::Import);
    crate::lifecycle::is_supported()
        && programs.into_iter().all(require_program)
        && conda_program("restic").is_some()
        && (!has_import
            || (require_program("dockerd") && conda_program("docker-compose").is_some()))
}

pub(super) fn all(server: &Server) {
    lock(&server.place).operation = INSTALL.into();
    let (hosts, host) = (&server.hosts, server.hosts.rent());
    hosts.members.write().unwrap().push(host);
    let settings = source::render(server, &DESCRIPTION.settings);
    fs::write(hosts.on_disk(host, "/etc/stead/own.hcl"), settings).unwrap();
    let script = format!(
        "{STEAD} setup -yes
         stead alert add webhook {}
         stead backup init -no-backup -schedule off -prune-schedule off -check-schedule off $lab/backups
         stead operator api /v1/backup/key </dev/null | jq -er .Key >$lab/recovery-key",
        server.alerts.url()
    );
    hosts.must(host, &script);
    let token =
        hosts.must(host, "stead acl token create -type management -json | jq -ej .SecretID");
    server.token.set(token).unwrap();
    for app in &server.apps {
        let mut files: Files = app.paths.iter().map(|it| File::parse(it)).collect();
        files.extend(app.directory().map(|it| (it, File::new(app.user, 0o755, None))));
        for (path, file) in &files {
            file.write(&hosts.on_disk(host, path));
        }
        server.expected(&app.name).files = files;
    }
    let health = TcpListener::bind(format!("{INTERNET}.1:9000")).unwrap();
    server.at_once(Stage::Prepare, &server.apps, |app| install(server, app));
    drop(health);
    server.at_once(Stage::Act, &server.apps, |app| leave(server, app));
}

/// Returns the flags that give a new project its domains and public ports.
pub(super) fn route_flags(app: &App) -> String {
    let mut flags = String::new();
    for route in &app.routes {
        let service = route.service.as_deref().unwrap_or("web");
        match (&route.domain, route.port) {
            (Some(domain), _) => write!(flags, " -domain {service}:8080={domain}").unwrap(),
            (_, Some(port)) if route.audience == Audience::Public => {
                write!(flags, " -public {service}:{port}").unwrap();
            }
            _ => {}
        }
    }
    flags
}

fn install(server: &Server, app: &App) {
    source::publish(server, app, Release::Good);
    let (name, flags, deploy) = (&app.name, route_flags(app), source::deploy(server, app));
    let script = match app.source {
        Source::Job => deploy,
        Source::Pasted => {
            format!("{deploy}; stead app domain {name}{}", flags.replace(" -domain", ""))
        }
        // A poll could deploy a commit before the owner's command does.
        Source::Git => {
            format!("stead git add -poll 0 -name {name}{flags} git://{INTERNET}.1$lab/{name}/.git")
        }
        Source::Import => start_in_docker(server, app),
        Source::File | Source::Latest | Source::Build => deploy + &flags,
    };
    server.expected(name).state = State::Running;
    let output =
        server.run(&app.before.iter().chain([&script]).cloned().collect::<Vec<_>>().join("; "));
    assert!(output.code == 0, "failed to install {name}: {}", output.text);
    server.expected(name).version = "1".into();
}

pub(super) fn start_docker(server: &Server) {
    let (hosts, host) = (&server.hosts, server.hosts.home());
    let compose = conda_program("docker-compose").unwrap();
    fs::copy(compose, hosts.on_disk(host, "/usr/local/bin/docker-compose")).unwrap();
    let daemon = format!(
        "dockerd --insecure-registry {} --cgroup-parent /{}/docker \
         --exec-opt native.cgroupdriver=cgroupfs >/run/docker.log 2>&1 &",
        server.images.registry.host,
        hosts.with(host, |it| it.cgroup.clone())
    );
    hosts.must(host, &daemon);
    succeed_eventually(server, "docker-compose ls || { tail /run/docker.log; false; }");
}

/// Gives the app a row under Docker. Returns the script that imports it and stops Docker.
fn start_in_docker(server: &Server, app: &App) -> String {
    start_docker(server);
    let (hosts, host) = (&server.hosts, server.hosts.home());
    hosts.must(host, &format!("cd {}; docker-compose up -d", source::directory(server, app)));
    within(START_TIMEOUT, || server.write(app)).unwrap();
    format!("stead import docker -yes {}; kill $(cat /run/docker.pid)", app.name)
}

/// Waits for a condition that the owner would check before the next command.
pub(super) fn succeed_eventually(server: &Server, script: &str) {
    until(|| {
        let output = server.hosts.run(server.hosts.home(), script);
        if output.code == 0 { Ok(()) } else { Err(format!("{script}: {}", output.text)) }
    });
}

fn leave(server: &Server, app: &App) {
    let name = &app.name;
    server.expected(name).state = app.state;
    // Waits for the client's last request, which would wake the app.
    drop(server.rows(app));
    let script = match app.state {
        State::Running => return,
        State::Unhealthy => {
            server.expected(name).alerts.extend(["crash-loop", "deployment-failed"]);
            return succeed_eventually(
                server,
                &format!("stead compose -p {name} ps | grep unhealthy"),
            );
        }
        State::Stopped => format!("stead app stop {name}"),
        State::Down => format!("cd {}; stead compose down", source::directory(server, app)),
        State::Asleep => format!("stead project sleep {name}"),
    };
    server.may_restart(app, "");
    server.succeeded(name, &server.run(&script));
}

/// Starts an app that is stopped, down or asleep.
pub(super) fn start(server: &Server, app: &App) {
    let state = server.expected(&app.name).state;
    let script = match state {
        State::Running | State::Unhealthy => return,
        State::Stopped => Some(format!("stead app start {}", app.name)),
        State::Down => {
            // The audit has reported a file that is missing.
            source::save(server, app);
            Some(source::deploy(server, app))
        }
        State::Asleep => None,
    };
    let has_started = script.is_none_or(|it| server.succeeded(&app.name, &server.run(&it)));
    let mut expected = server.expected(&app.name);
    (expected.state, expected.is_abandoned) = (State::Running, !has_started);
}
