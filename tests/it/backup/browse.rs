//! The files of a volume on another node and in backups, and test restores.

use std::ffi::OsStr;
use std::fs;
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, Lan};
use stead_testkit::require_program;

use super::runs::{ends, init, job, put, refused, text, two_nodes, volume};
use crate::STEAD;

const FAR: &str = "volume=far&node=client-2";

fn start_download(agent: &Agent, query: &str) -> Child {
    let url = format!("{}/v1/data/download?{query}", agent.address());
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--fail", "--noproxy", "*", &url]).stdout(Stdio::piped());
    agent.on(move || curl.spawn().unwrap())
}

fn download(agent: &Agent, query: &str) -> Option<Vec<u8>> {
    let output = start_download(agent, query).wait_with_output().unwrap();
    output.status.success().then_some(output.stdout)
}

/// Asserts that a download fails if `fault` happens after its first bytes.
fn assert_aborted(agent: &Agent, query: &str, fault: impl FnOnce()) {
    let mut curl = start_download(agent, query);
    let mut body = curl.stdout.take().unwrap();
    body.read_exact(&mut [0; 1024]).unwrap();
    fault();
    std::io::copy(&mut body, &mut std::io::sink()).unwrap();
    assert!(!curl.wait().unwrap().success());
}

fn names(listing: &Value) -> Vec<String> {
    listing["Files"].as_array().unwrap().iter().map(|it| text(&it["Name"]).to_owned()).collect()
}

fn assert_readable(server: &Agent, query: &str, content: &str) {
    let list = |rest: &str| server.api(&format!("/v1/data/files?{query}{rest}"));
    assert_eq!(names(&list("")), ["fifo", "file", "link", "many", "odd%FF%0A%25"]);
    let first = list("&path=many");
    let second = list(&format!("&path=many&after={}", text(&first["Next"])));
    let all: Vec<String> = (0..250).map(|number| format!("{number:0120}")).collect();
    assert_eq!([names(&first), names(&second)].concat(), all);
    assert_eq!(second["Next"], "");
    let get = |path: &str| download(server, &format!("{query}&path={path}"));
    assert_eq!(get("odd%25FF%250A%2525").unwrap(), b"odd");
    for path in ["fifo", "link", "link/outside", "%252e%252e", "missing"] {
        assert_eq!(get(path), None, "{path}");
    }
    let (archive, dir) = (server.dir().join("far.tar"), tempfile::tempdir().unwrap());
    fs::write(&archive, get("").unwrap()).unwrap();
    assert!(
        Command::new("tar").arg("-xf").arg(archive).current_dir(&dir).status().unwrap().success()
    );
    assert_eq!(fs::read_to_string(dir.path().join("file")).unwrap(), content);
    assert_eq!(fs::read_link(dir.path().join("link")).unwrap(), server.dir());
    assert_eq!(fs::read(dir.path().join("many").join(&all[249])).unwrap(), b"x");
}

#[test]
fn a_stopped_volume_is_read_on_its_node_and_in_a_backup() {
    let Some(lan) = Lan::new(STEAD).filter(|_| require_program("curl")) else { return };
    let mut cluster = two_nodes(&lan);
    let (server, data) = (&cluster.server, volume(&cluster.server, "far"));
    fs::create_dir(data.join("many")).unwrap();
    for number in 0..250 {
        fs::write(data.join(format!("many/{number:0120}")), "x").unwrap();
    }
    fs::write(data.join(OsStr::from_bytes(b"odd\xff\n%")), "odd").unwrap();
    fs::write(server.dir().join("outside"), "private").unwrap();
    std::os::unix::fs::symlink(server.dir(), data.join("link")).unwrap();
    nix::unistd::mkfifo(&data.join("fifo"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    let (_, backup) = init(server);
    server.ok(&["job", "stop", "far"]);
    fs::write(data.join("file"), "second").unwrap();
    let listed = server.api("/v1/data/volumes?job=far");
    assert_eq!(listed["Volumes"][0]["Size"]["Bytes"], 259, "{listed:#}");
    assert_eq!(listed["Volumes"][0]["LastBackup"]["BackupID"], backup["ID"]);
    let saved = format!("{FAR}&backup={}", text(&backup["ID"]));
    assert_readable(server, FAR, "second");
    assert_readable(server, &saved, "first");
    let other = format!("/v1/data/files?{FAR}&namespace=other");
    refused(server, &["operator", "api", &other]);

    let (large, query) =
        (fs::File::create(data.join("large")).unwrap(), format!("{FAR}&path=large"));
    large.set_len(1 << 30).unwrap();
    assert_aborted(&cluster.client, &query, || large.set_len(0).unwrap());
    large.set_len(1 << 30).unwrap();
    assert_aborted(server, &query, || cluster.client.kill());
    assert_eq!(download(server, &format!("{saved}&path=file")).unwrap(), b"first");
}

#[test]
fn an_upload_is_atomic_stays_in_its_volume_and_keeps_the_replaced_file() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let cluster = two_nodes(&lan);
    let (server, data) = (&cluster.server, volume(&cluster.server, "far"));
    let url = |query: &str| format!("/v1/data/upload?{FAR}&path={query}");
    let send =
        |query: &str, body: &str| server.ok(&["operator", "api", "-X", "PUT", &url(query), body]);
    let rejects = |query: &str, cause: &str| {
        let output = server.cli(&["operator", "api", "-X", "PUT", &url(query), "x"]);
        assert!(!output.status.success() && format!("{output:?}").contains(cause), "{output:?}");
    };
    let read = |name: &str| {
        let meta = data.join(name).metadata().unwrap();
        let content = fs::read_to_string(data.join(name)).unwrap();
        format!("{content} {}:{} {:o}", meta.uid(), meta.gid(), meta.mode() & 0o7777)
    };
    fs::create_dir(data.join("dir")).unwrap();
    for (name, owner, mode) in [("dir", 70, 0o750), ("file", 80, 0o4700)] {
        chown(data.join(name), Some(owner), Some(owner)).unwrap();
        fs::set_permissions(data.join(name), fs::Permissions::from_mode(mode)).unwrap();
    }
    send("dir/new&id=a&size=6&more=true", "one");
    assert_eq!(fs::read_dir(data.join("dir")).unwrap().count(), 0);
    rejects("dir/new&id=a&size=6&offset=5", "interrupted");
    send("dir/new&id=a&size=6&offset=3", "two");
    assert_eq!(read("dir/new"), "onetwo 70:70 640");

    std::os::unix::fs::symlink(server.dir(), data.join("link")).unwrap();
    rejects("link/outside", "not a directory");
    rejects("link&replace=true", "symlink");
    rejects("dir&replace=true", "folder");
    rejects("../outside", "invalid path");
    rejects("short&size=2", "add up");
    rejects("huge&size=5000000000&more=true", "4 GiB");
    rejects("file", "exists");
    send("file&replace=true&size=2&more=true", "x");
    let writer = fs::File::options().append(true).open(data.join("file")).unwrap();
    rejects("file&replace=true&size=2&offset=1", "stop the app");
    drop(writer);
    fs::write(data.join("dir/new-wal"), "pages").unwrap();
    rejects("dir/new&replace=true", "SQLite");
    assert_eq!(server.api("/v1/trash")["Entries"], json!([]));

    send("file&replace=true", "second");
    assert_eq!(read("file"), "second 80:80 700");
    let trash = server.api("/v1/trash");
    server.ok(&["trash", "restore", "-yes", text(&trash["Entries"][0]["ID"])]);
    assert_eq!([read("file"), read("dir/new")], ["first 80:80 4700", "onetwo 70:70 640"]);
}

/// Flips one bit in the middle of a pack. `rank` 0 is the largest.
fn flip(repository: &Path, rank: usize) {
    let dirs = fs::read_dir(repository.join("data")).unwrap().flatten();
    let mut packs: Vec<_> =
        dirs.flat_map(|dir| fs::read_dir(dir.path()).unwrap().flatten()).collect();
    packs.sort_by_key(|it| std::cmp::Reverse(it.metadata().unwrap().len()));
    let pack = packs[rank].path();
    let mut bytes = fs::read(&pack).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(pack, bytes).unwrap();
}

#[test]
fn a_test_restore_succeeds_only_with_intact_data_of_every_service() {
    let Some(lan) = Lan::new(STEAD).filter(|_| require_program("curl")) else { return };
    let cluster = two_nodes(&lan);
    let server = &cluster.server;
    let test = |status: &str, part: &str| {
        let ended = ends(server, &put(server, "test-restore", &json!({})), status);
        assert!(ended.to_string().contains(part), "{ended:#}");
        assert_eq!(server.api("/v1/checklist")["TestRestore"]["Status"], status);
    };
    for name in ["near", "far"] {
        fs::remove_file(volume(server, name).join("file")).unwrap();
    }
    let (repository, _) = init(server);
    test("failed", "no file of any app");

    let random: Vec<u8> =
        (0..400_000).flat_map(|_| stead_sys::ids::random_u64().to_le_bytes()).collect();
    let file = volume(server, "far").join("file");
    fs::write(&file, &random).unwrap();
    server.ok(&["job", "run", "-detach", &server.job("late.hcl", &job("late", "no-node"))]);
    test("failed", "lacks volume late");
    server.ok(&["job", "stop", "-purge", "-detach", "late"]);
    test("succeeded", "1 file in 2 volumes");

    // The largest packs hold the random file and the loaded image.
    flip(&repository, 1);
    test("failed", "damaged");
    flip(&repository, 1);
    ends(server, &put(server, "check", &json!({"Percent": 100})), "succeeded");
    flip(&repository, 0);
    test("failed", "volume far");
    let backups = server.api("/v1/backup/list");
    assert_eq!(download(server, &format!("{FAR}&backup={}", text(&backups[0]["ID"]))), None);
    assert_eq!(fs::read(&file).unwrap(), random);
    let copies = file.ancestors().map(|it| it.join("client/volume-copies")).find(|it| it.exists());
    assert_eq!(fs::read_dir(copies.unwrap()).unwrap().count(), 0);
}
