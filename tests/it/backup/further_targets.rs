//! A second target, and targets that are append-only or full.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

use nix::sched::{CloneFlags, unshare};
use serde_json::Value;
use stead_backup::{Prune, Session};
use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use super::commands::expect;
use super::engine::{Fixture, describe, noise};
use super::servers::{Listener, Restic, S3_KEY_ID, S3_SECRET, S3Server};
use crate::STEAD;

pub(super) const KEEP_ONE: &str = "-keep-last 1 -keep-daily 0 -keep-weekly 0 -keep-monthly 0";

/// Starts an agent with the volume `data`, and returns it with the volume's directory.
pub(super) fn agent_with_volume() -> (Agent, PathBuf) {
    let agent = Agent::start(STEAD);
    let spec = agent.job("data.hcl", "type = \"host\"\nname = \"data\"\nplugin_id = \"mkdir\"\n");
    agent.ok(&["volume", "create", &spec]);
    let path = json(&agent, "volume status -json data")["HostPath"].as_str().unwrap().into();
    (agent, path)
}

fn json(agent: &Agent, line: &str) -> Value {
    serde_json::from_str(&agent.ok(&line.split(' ').collect::<Vec<_>>())).unwrap()
}

pub(super) fn backups(agent: &Agent, target: &str) -> Vec<Value> {
    json(agent, &format!("backup list -json -target {target}")).as_array().unwrap().clone()
}

#[test]
fn each_target_has_its_own_retention_and_works_while_the_other_is_down() {
    let Some((agent, data)) = require_root().then(agent_with_volume) else { return };
    let (dir, file) = (agent.dir().display(), data.join("file"));
    fs::write(&file, "first").unwrap();
    // The second target is within the volume, whose backups and restores must leave it alone.
    let second = data.join("second").display().to_string();
    let add = format!("backup init -name usb {KEEP_ONE} {second}");
    expect(&agent, &add, 1, &["omit -name"]);
    expect(&agent, &format!("backup init -no-backup -schedule off {dir}/first"), 0, &[]);
    expect(&agent, &format!("backup init -name usb {dir}/first"), 1, &["same repository"]);
    expect(&agent, &format!("backup init -name a/b {dir}/other"), 1, &["invalid target name"]);
    expect(&agent, &add, 0, &["target main: Saved", "target usb: Saved"]);
    expect(&agent, "backup configure -target usb -memory 200", 1, &["without -target"]);
    expect(&agent, "backup list -target nas", 1, &["main, usb"]);
    expect(&agent, "backup run", 0, &[]);
    expect(&agent, "backup restore -volume data -yes", 0, &[]);
    assert_eq!(backups(&agent, "usb").len(), 2);
    expect(&agent, "backup prune", 0, &[]);
    assert_eq!(["main", "usb"].map(|name| backups(&agent, name).len()), [2, 1]);

    fs::rename(format!("{dir}/first"), format!("{dir}/unmounted")).unwrap();
    fs::write(&file, "second").unwrap();
    expect(&agent, "backup run", 2, &["target main: no backup repository"]);
    expect(&agent, "backup check", 1, &["target main"]);
    expect(&agent, "backup repair -target usb", 0, &["no file is lost"]);
    expect(&agent, "backup status -exit-code", 2, &["backup failed", "backup check failed"]);
    expect(&agent, "backup status -exit-code -target usb", 0, &[&second]);
    fs::write(&file, "third").unwrap();
    expect(&agent, "backup restore -target usb -volume data -yes", 0, &[]);
    assert_eq!(fs::read_to_string(&file).unwrap(), "second");
    expect(&agent, "backup restore -volume data -yes", 1, &["no backup repository", "-target usb"]);
    expect(&agent, "backup disable -target usb", 1, &["unless another target shares it"]);
    expect(&agent, "backup restore -target nas -volume data -yes", 1, &["main, usb"]);
    expect(&agent, "backup disable -yes -target main", 1, &["cannot be removed alone"]);
    expect(&agent, "backup disable -yes -target usb", 0, &[&second]);
    expect(&agent, "backup run", 1, &["no backup repository"]);
}

#[test]
fn each_target_has_its_own_alert() {
    let Some((agent, _)) = require_root().then(agent_with_volume) else { return };
    let (dir, receiver) = (agent.dir().display(), crate::alerts::receiver::Receiver::start());
    agent.ok(&["alert", "add", "webhook", &receiver.url()]);
    expect(&agent, &format!("backup init -no-backup -schedule off {dir}/first"), 0, &[]);
    expect(&agent, &format!("backup init -no-backup -name usb {dir}/second"), 0, &[]);
    for (name, code, title) in
        [("second", 2, "The backup to usb failed"), ("first", 1, "The backup failed")]
    {
        fs::remove_dir_all(format!("{dir}/{name}")).unwrap();
        expect(&agent, "backup run", code, &[]);
        receiver
            .wait_until(title, |all| all.iter().any(|it| it.body.contains(title)).then_some(()));
    }
}

#[test]
fn a_deleted_file_comes_from_the_newest_backup_that_has_it() {
    let Some((agent, data)) = require_root().then(agent_with_volume) else { return };
    let init = format!("backup init -no-backup -schedule off {}/first", agent.dir().display());
    expect(&agent, &init, 0, &[]);
    for text in ["old", "new"] {
        fs::write(data.join("file"), text).unwrap();
        expect(&agent, "backup run", 0, &[]);
    }
    fs::rename(data.join("file"), data.join("other")).unwrap();
    expect(&agent, "backup run", 0, &[]);
    expect(&agent, "backup restore -volume data -yes -path file", 0, &["newer backups lack"]);
    assert_eq!(fs::read_to_string(data.join("file")).unwrap(), "new");
    expect(&agent, "backup restore -volume data -yes -path none", 1, &["has no `none`"]);
}

#[test]
fn a_change_is_accepted_whichever_targets_report_it() {
    let Some((agent, data)) = require_root().then(agent_with_volume) else { return };
    let [first, second, aside] = ["first", "second", "aside"].map(|it| agent.dir().join(it));
    let run = |bytes, code, part| {
        fs::write(data.join("file"), noise(1, bytes)).unwrap();
        expect(&agent, "backup run", code, &[part]);
    };
    let accept = || expect(&agent, "backup accept data", 0, &["Accepted"]);
    agent.ok(&["backup", "init", "-no-backup", "-schedule", "off", first.to_str().unwrap()]);
    agent.ok(&["backup", "init", "-no-backup", "-name", "usb", second.to_str().unwrap()]);
    fs::rename(&first, &aside).unwrap();
    run(2_000_000, 2, "target main");
    fs::rename(&aside, &first).unwrap();
    run(100_000, 0, "succeeded");
    accept();
    run(5000, 0, "succeeded");
    accept();

    fs::rename(&first, &aside).unwrap();
    run(0, 2, "target main");
    accept();
    fs::rename(&aside, &first).unwrap();
    // The first target alone would show an outdated state.
    fs::rename(&second, &aside).unwrap();
    expect(&agent, "backup accept data", 1, &["no backup repository"]);
    fs::rename(&aside, &second).unwrap();
    run(0, 0, "succeeded");
}

/// A proxy's handling of a request.
pub(super) enum Handling {
    Forward,
    Deny,
    DropResponse,
}

/// Starts a proxy that passes each request line to `decide`.
pub(super) fn proxy(
    server: &S3Server,
    decide: impl Fn(&str) -> Handling + Send + Sync + 'static,
) -> Listener {
    let address = server.address;
    Listener::start(move |mut client| {
        let mut reader = BufReader::new(client.try_clone().unwrap());
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let Some(line) = head.first() else { return };
        let length = head.iter().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        reader.read_exact(&mut body).unwrap();
        let handling = decide(line);
        if matches!(handling, Handling::Deny) {
            let error = "<Error><Code>AccessDenied</Code></Error>";
            write!(client, "HTTP/1.1 403 Forbidden\r\nConnection: close\r\n\r\n{error}").unwrap();
            return;
        }
        let (mut upstream, mut response) = (TcpStream::connect(address).unwrap(), Vec::new());
        write!(upstream, "{}\r\nConnection: close\r\n\r\n", head.join("\r\n")).unwrap();
        upstream.write_all(&body).unwrap();
        upstream.read_to_end(&mut response).unwrap();
        if matches!(handling, Handling::Forward) {
            drop(client.write_all(&response));
        }
    })
}

/// Starts a proxy that, like a bucket policy, refuses deletes and overwrites to all keys but `admin`.
/// It drops the response to its first upload of an index. Locking `requests` blocks it.
fn append_only(server: &S3Server, requests: Arc<Mutex<Vec<String>>>) -> Listener {
    let root = server.repository();
    proxy(server, move |line| {
        let is_index = |line: &str| line.starts_with("PUT /bucket/repository/index/");
        let mut seen = requests.lock().unwrap();
        let is_dropped = is_index(line) && !seen.iter().any(|it| is_index(it));
        seen.push(line.to_owned());
        let upload = line.strip_prefix("PUT /bucket/repository/").and_then(|it| it.split_once('?'));
        let destroys =
            line.starts_with("DELETE") || upload.is_some_and(|it| root.join(it.0).exists());
        if destroys && !line.contains("Credential=admin") {
            return Handling::Deny;
        }
        if is_dropped { Handling::DropResponse } else { Handling::Forward }
    })
}

#[test]
fn an_append_only_target_is_pruned_with_other_keys_and_a_waiting_restore_keeps_its_backup() {
    let Some((agent, data)) = require_root().then(agent_with_volume) else { return };
    let (dir, admin) = (agent.dir().display(), format!("--auth-key=admin,{S3_SECRET}"));
    let Some(server) = S3Server::with_arguments(agent.dir(), &[&admin]) else { return };
    let requests = Arc::new(Mutex::new(Vec::new()));
    let proxy = append_only(&server, Arc::clone(&requests));
    let count = |part: &str| requests.lock().unwrap().iter().filter(|it| it.contains(part)).count();
    for id in [S3_KEY_ID, "admin"] {
        let text = format!("AWS_ACCESS_KEY_ID={id}\nAWS_SECRET_ACCESS_KEY={S3_SECRET}\n");
        fs::write(agent.dir().join(id), text).unwrap();
    }
    fs::write(data.join("file"), "first").unwrap();
    expect(&agent, &format!("backup init -no-backup -schedule off {KEEP_ONE} {dir}/main"), 0, &[]);
    let s3 = format!(
        "-credentials-file {dir}/{S3_KEY_ID} s3:http://{}/bucket/repository",
        proxy.address
    );
    expect(&agent, &format!("backup init -name s3 -append-only {s3}"), 0, &["prune -now"]);
    fs::write(data.join("file"), "second").unwrap();
    expect(&agent, "backup run", 0, &[]);
    expect(&agent, "backup status -exit-code", 0, &["(append-only)"]);
    // The index is listed once, not once for each backup.
    let before = count("index%2F");
    let first = backups(&agent, "s3")[1]["ID"].as_str().unwrap().to_owned();
    assert_eq!(count("index%2F") - before, 1);

    let blocked = requests.lock().unwrap();
    let restore = format!("restore -volume data -yes -backup {first}");
    let queued = ["check -target s3", "prune", &restore]
        .map(|command| json(&agent, &format!("backup {command} -detach -json")));
    drop(blocked);
    for started in queued {
        let id = started.get("Operation").unwrap_or(&started)["ID"].as_str().unwrap();
        let ended = eventually("the operation ends", || {
            let operation = agent.api(&format!("/v1/backup/operation?id={id}"));
            (operation["Status"] != "running").then_some(operation)
        });
        assert_eq!(ended["Status"], "succeeded", "{ended:#}");
    }
    assert_eq!(fs::read_to_string(data.join("file")).unwrap(), "first");
    assert_eq!(count("DELETE "), 0);

    expect(&agent, &format!("backup init -name s3 {s3}"), 1, &["-append-only"]);
    expect(&agent, "backup prune -target s3", 1, &["append-only", "-credentials-file"]);
    let prune = format!("backup prune -now -target s3 -credentials-file {dir}/admin");
    expect(&agent, &prune, 0, &["Removed 1 backup"]);
    expect(&agent, "backup repair -target s3", 1, &["append-only"]);
    let key = agent.ok(&["backup", "key"]);
    if let Some(restic) = Restic::new(server.repository(), key.trim()) {
        restic.run(&["check", "--read-data"]);
    }
}

/// Mounts a small disk that only this thread and its children see.
fn mount_small_disk(path: &Path) {
    unshare(CloneFlags::CLONE_NEWNS).unwrap();
    assert!(Command::new("mount").args(["--make-rslave", "/"]).status().unwrap().success());
    let arguments = ["-t", "tmpfs", "-o", "size=3m", "none"];
    assert!(Command::new("mount").args(arguments).arg(path).status().unwrap().success());
}

#[test]
fn a_target_without_a_free_byte_is_pruned_at_once() {
    if !require_root() {
        return;
    }
    let disk = tempfile::tempdir().unwrap();
    let test = async || {
        let (mut it, _) = Fixture::new().await;
        it.options.target = disk.path().to_str().unwrap().parse().unwrap();
        let mut session = Session::init(&it.options).await.unwrap();
        it.write("file", noise(1, 1 << 20));
        let old = it.save(&mut session).await;
        it.write("file", noise(2, 1 << 20));
        let kept = it.save(&mut session).await;
        session.forget(&[old.snapshot]).await.unwrap();
        let mut filler = File::create(disk.path().join("filler")).unwrap();
        io::copy(&mut io::repeat(1), &mut filler).unwrap_err();
        let error = session.prune(Prune::default(), |_| {}).await.unwrap_err();
        assert!(error.hint.unwrap().contains("prune -now"));
        let pruned = session.prune(Prune { dry_run: false, grace_seconds: 0 }, |_| {}).await;
        assert!(pruned.unwrap().freed_bytes >= 1 << 20);
        session.check(100, |_| {}).await.unwrap();
        assert_eq!(it.restore(&mut session, &kept).await, describe(&it.path("data")));
    };
    let run = || {
        mount_small_disk(disk.path());
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap()
            .block_on(test());
    };
    std::thread::scope(|scope| scope.spawn(run).join().unwrap());
}
