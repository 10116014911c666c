//! The three kinds of target, with and without faults.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use nix::sched::{CloneFlags, unshare};
use rustic_core::{BytesList, FileType, Id, ReadBackend as _, RusticResult, WriteBackend as _};
use stead_backup::target::{Access, Backend, Failure, Target, TargetError, complete};
use stead_sys::http_client::HttpClientConfig;
use stead_testkit::lab::eventually;

use super::servers::{Listener, S3_SECRET, S3Server, SSH_PASSWORD, SftpServer, generate_ssh_key};

const PACK_BYTES: usize = 3 << 20;

fn open(target: &Target) -> Arc<Backend> {
    target.open(&HttpClientConfig { proxy: Some(String::new()), ..Default::default() }).unwrap()
}

fn connect(url: &str, access: &Access) -> Arc<Backend> {
    open(&complete(url, access).unwrap().target)
}

fn pack() -> Bytes {
    let period: Vec<u8> = (0..251).collect();
    Bytes::from(period.repeat(PACK_BYTES / 250)).slice(..PACK_BYTES)
}

/// Writes [`pack`] in uneven parts.
fn write_pack(backend: &Backend, id: &Id) -> RusticResult<()> {
    let (pack, mut content) = (pack(), BytesList::default());
    for range in [0..7, 7..7, 7..700_001, 700_001..PACK_BYTES] {
        content.add(pack.slice(range));
    }
    backend.write_bytes(FileType::Pack, id, false, content)
}

#[track_caller]
fn assert_fails<T>(backend: &Backend, result: &RusticResult<T>, failure: Failure) -> TargetError {
    assert!(result.is_err(), "expected {failure:?}");
    let error = backend.last_error().unwrap();
    println!("{error:?}");
    assert_eq!(error.failure, failure, "{error}");
    let shown = format!("{error:?}");
    assert!(!shown.contains(S3_SECRET) && !shown.contains("X-Amz") && !shown.contains("PRIVATE"));
    error
}

/// Checks every operation on a new repository, whose files are in `dir`.
fn check_operations(backend: &Backend, dir: &Path) {
    assert_eq!(backend.list(FileType::Config).unwrap(), []);
    assert_eq!(backend.list(FileType::Pack).unwrap(), []);
    backend.create().unwrap();
    backend.create().unwrap();
    backend.write_bytes(FileType::Config, &Id::random(), false, b"abc".to_vec().into()).unwrap();
    assert_eq!(backend.list_with_size(FileType::Config).unwrap(), [(Id::default(), 3)]);
    assert_eq!(backend.read_full(FileType::Config, &Id::default()).unwrap(), "abc");

    let mut ids = [Id::random(), Id::random(), Id::random()];
    ids.sort();
    std::thread::scope(|scope| {
        for id in &ids {
            scope.spawn(move || write_pack(backend, id).unwrap());
        }
    });
    let (id, pack) = (&ids[0], pack());
    write_pack(backend, id).unwrap();
    let hex = id.to_hex().to_string();
    assert!(pack == fs::read(dir.join("data").join(&hex[..2]).join(&hex)).unwrap());
    fs::write(dir.join("data").join(&hex[..2]).join("notes.txt"), "").unwrap();
    let (mut listed, size) =
        (backend.list_with_size(FileType::Pack).unwrap(), u32::try_from(PACK_BYTES).unwrap());
    listed.sort();
    assert_eq!(listed, ids.map(|id| (id, size)));
    assert!(backend.read_full(FileType::Pack, id).unwrap() == pack);
    let read = |offset, length| backend.read_partial(FileType::Pack, id, false, offset, length);
    for (offset, length) in [(0, 1), (5, 0), (99_999, 400_000), (size - 9, 9)] {
        assert!(read(offset, length).unwrap() == pack[offset as usize..][..length as usize]);
    }
    assert_fails(backend, &read(size - 9, 10), Failure::Damaged);
    assert_fails(backend, &read(size + 9, 10), Failure::Damaged);

    backend.remove(FileType::Pack, id, false).unwrap();
    backend.remove(FileType::Pack, id, false).unwrap();
    let error = assert_fails(backend, &read(0, 1), Failure::NotFound);
    assert!(error.message.contains(&hex));
    assert_eq!(names(&dir.join("tmp")), [""; 0]);
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten();
    let mut names: Vec<_> =
        entries.map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

fn check_stale_files(target: &Target, dir: &Path) {
    for (name, hours) in [("stead-old", 25), ("stead-recent", 1), ("foreign", 25)] {
        let file = File::create(dir.join("tmp").join(name)).unwrap();
        file.set_modified(SystemTime::now() - Duration::from_hours(hours)).unwrap();
    }
    open(target).write_bytes(FileType::Index, &Id::random(), false, vec![1].into()).unwrap();
    assert_eq!(names(&dir.join("tmp")), ["foreign", "stead-recent"]);
}

/// Starts a proxy for `server` that closes the first connection that sends half a pack. It calls
/// `inspect` before it closes the connection, and then sets the returned flag.
fn cutting_proxy(
    server: SocketAddr,
    inspect: impl Fn() + Send + Sync + 'static,
) -> (Listener, Arc<AtomicBool>) {
    let has_cut = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_cut);
    let proxy = Listener::start(move |client| {
        let upstream = TcpStream::connect(server).unwrap();
        upstream.set_nodelay(true).unwrap();
        let limit = if has_cut.load(Ordering::SeqCst) { u64::MAX } else { PACK_BYTES as u64 / 2 };
        std::thread::scope(|scope| {
            scope.spawn(|| {
                drop(std::io::copy(&mut &upstream, &mut &client));
                client.shutdown(Shutdown::Both).unwrap_or_default();
            });
            if std::io::copy(&mut (&client).take(limit), &mut &upstream).is_ok_and(|it| it == limit)
            {
                inspect();
                has_cut.store(true, Ordering::SeqCst);
            }
            upstream.shutdown(Shutdown::Both).unwrap_or_default();
        });
    });
    (proxy, flag)
}

#[test]
fn directory_stores_files() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("disk/repository");
    let target: Target = root.to_str().unwrap().parse().unwrap();
    let backend = open(&target);
    let error = assert_fails(&backend, &write_pack(&backend, &Id::random()), Failure::NotFound);
    assert!(error.hint.unwrap().contains("mounted") && !root.exists());
    check_operations(&backend, &root);
    check_stale_files(&target, &root);
    assert_eq!(backend.list(FileType::Snapshot).unwrap(), []);
    fs::rename(&root, dir.path().join("unmounted")).unwrap();
    assert_fails(&backend, &backend.list(FileType::Snapshot), Failure::Other);
}

#[test]
fn full_and_read_only_disks_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    if !stead_testkit::require_root() || !stead_testkit::require_program("ssh") {
        return;
    }
    let test = || {
        let mount = |arguments: &str, path: &Path| {
            let status = Command::new("mount").args(arguments.split(' ')).arg(path).status();
            assert!(status.unwrap().success());
        };
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        mount("--make-rslave", Path::new("/"));
        let Some(server) = SftpServer::start(dir.path()) else { return };
        let root = server.repository();
        fs::create_dir(&root).unwrap();
        mount("-t tmpfs -o size=4m none", &root);
        let backends = [open(&root.to_str().unwrap().parse().unwrap()), open(&server.target())];
        let first = Id::random();
        write_pack(&backends[0], &first).unwrap();
        for backend in &backends {
            assert_fails(backend, &write_pack(backend, &Id::random()), Failure::Full);
            assert_eq!(backend.list(FileType::Pack).unwrap(), [first]);
            assert_eq!(names(&root.join("tmp")), [""; 0]);
        }
        mount("-o remount,ro", &root);
        for backend in &backends {
            assert_fails(backend, &write_pack(backend, &Id::random()), Failure::ReadOnly);
            assert!(backend.read_full(FileType::Pack, &first).unwrap() == pack());
        }
    };
    std::thread::scope(|scope| scope.spawn(test).join().unwrap());
}

#[test]
fn s3_stores_files_and_survives_a_cut_connection() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mut server) = S3Server::start(dir.path()) else { return };
    let url = format!("s3:http://{}/new-bucket/a b+c", server.address);
    let root = dir.path().join("s3/new-bucket/a b+c");
    let backend = connect(&url, &server.access());
    check_operations(&backend, &root);

    fs::create_dir(root.join("index")).unwrap();
    for _ in 0..1001 {
        fs::write(root.join("index").join(Id::random().to_hex()), "").unwrap();
    }
    assert_eq!(backend.list(FileType::Index).unwrap().len(), 1001);

    let (proxy, has_cut) = cutting_proxy(server.address, || {});
    let backend = connect(&format!("s3:http://{}/bucket/cut", proxy.address), &server.access());
    let id = Id::random();
    write_pack(&backend, &id).unwrap();
    assert!(has_cut.load(Ordering::SeqCst));
    assert!(backend.read_full(FileType::Pack, &id).unwrap() == pack());

    let mut access = server.access();
    access.env.insert("AWS_SECRET_ACCESS_KEY".into(), "wrong".into());
    let backend = connect(&url, &access);
    assert_fails(&backend, &backend.list(FileType::Config), Failure::Denied);
    let backend = connect(&url.replace("http:", "https:"), &server.access());
    assert_fails(&backend, &backend.list(FileType::Config), Failure::Invalid);

    server.stop();
    let closing = Listener::start(drop);
    let backend = connect(&format!("s3:http://{}/bucket", closing.address), &server.access());
    assert_fails(&backend, &backend.list(FileType::Config), Failure::Unreachable);
}

#[test]
fn s3_certificate_is_verified() {
    let dir = tempfile::tempdir().unwrap();
    let (certificate, key) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
    let generated = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    fs::write(&certificate, generated.cert.pem()).unwrap();
    fs::write(&key, generated.signing_key.serialize_pem()).unwrap();
    let arguments = ["--cert", certificate.to_str().unwrap(), "--key", key.to_str().unwrap()];
    let Some(server) = S3Server::with_arguments(dir.path(), &arguments) else { return };
    let url = server.url().replace("http:", "https:");
    let backend = connect(&url, &server.access());
    let error = assert_fails(&backend, &backend.list(FileType::Config), Failure::Denied);
    assert!(error.hint.unwrap().contains("-target-ca-file"));
    let backend = connect(&url, &Access { ca_file: Some(certificate), ..server.access() });
    write_pack(&backend, &Id::random()).unwrap();
}

/// rclone has no region, quota or clock of its own, so this test uses a stand-in.
#[test]
fn s3_follows_the_servers_clock_region_and_quota() {
    let is_busy = AtomicBool::new(true);
    let server = Listener::start(move |mut stream| {
        let lines = BufReader::new(&stream).lines().map(Result::unwrap);
        let head: String = lines.take_while(|line| !line.is_empty()).collect();
        let (status, body) = if !head.contains("X-Amz-Date=20010203T04") {
            (403, "<Code>AccessDenied</Code>")
        } else if !head.contains("%2Fhome-1%2F") {
            (400, "<Code>AuthorizationQueryParametersError</Code><Region>home-1</Region>")
        } else if head.starts_with("PUT") {
            (507, "<Code>XMinioStorageFull</Code>")
        } else if is_busy.swap(false, Ordering::SeqCst) {
            (503, "<Code>SlowDown</Code>")
        } else {
            (200, "complete object")
        };
        let headers = "Date: Sat, 03 Feb 2001 04:05:06 GMT\r\nConnection: close";
        let length = body.len();
        write!(
            stream,
            "HTTP/1.1 {status} -\r\n{headers}\r\nContent-Length: {length}\r\n\r\n{body}"
        )
        .unwrap();
        // The response to an upload precedes the end of its body.
        drop(std::io::copy(&mut stream, &mut std::io::sink()));
    });
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("credentials");
    fs::write(&file, "[default]\naws_access_key_id = a\naws_secret_access_key = b\n").unwrap();
    let access = Access { credentials_file: Some(file), ..Access::default() };
    let backend = connect(&format!("s3:http://{}/bucket", server.address), &access);
    assert_eq!(backend.read_partial(FileType::Pack, &Id::random(), false, 9, 3).unwrap(), "obj");
    assert_fails(&backend, &write_pack(&backend, &Id::random()), Failure::Full);
}

#[test]
fn sftp_stores_files_and_survives_a_cut_connection() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mut server) = SftpServer::start(dir.path()) else { return };
    let (target, root) = (server.target(), server.repository());
    let backend = open(&target);
    check_operations(&backend, &root);
    check_stale_files(&target, &root);
    server.restart();
    assert_eq!(backend.list(FileType::Index).unwrap().len(), 1);

    // The second path is absolute.
    let cut_root = root.join("cut here");
    let watched = cut_root.clone();
    let (proxy, has_cut) = cutting_proxy(server.address(), move || {
        eventually("a partial file exists", || names(&watched.join("tmp")).pop());
        assert_eq!(names(&watched.join("data")), [""; 0]);
    });
    let url = server.url().replace(&server.address().to_string(), &proxy.address.to_string());
    let url = url.replace("repository", cut_root.to_str().unwrap());
    let (backend, id) = (connect(&url, &server.access()), Id::random());
    backend.create().unwrap();
    write_pack(&backend, &id).unwrap();
    assert!(has_cut.load(Ordering::SeqCst));
    assert!(backend.read_full(FileType::Pack, &id).unwrap() == pack());
    assert_eq!(names(&cut_root.join("tmp")), [""; 0]);

    let fails = |failure| {
        let backend = open(&target);
        assert_fails(&backend, &write_pack(&backend, &id), failure).message
    };
    server.configure("-R");
    fails(Failure::ReadOnly);
    fs::write(dir.path().join("sftp/authorized_keys"), "").unwrap();
    assert!(fails(Failure::Denied).contains("rejected the login"));
    generate_ssh_key(&dir.path().join("sftp/host_key"), "");
    assert!(fails(Failure::Denied).contains("host key has changed"));
    server.stop();
    fails(Failure::Unreachable);
}

#[test]
fn sftp_login_is_set_up_on_a_fresh_host() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mut server) = SftpServer::start(dir.path()) else { return };
    let (url, home) = (server.url(), dir.path().join("sftp"));
    let fresh = Access { identity_file: None, ..server.access() };
    let hint = complete(&url, &fresh).unwrap_err().hint.unwrap();
    let key = home.join(".ssh/stead_backup_ed25519");
    let port = server.address().port();
    assert!(hint.contains(&format!("ssh-copy-id -p {port} -i '{}'", key.display())), "{hint}");
    fs::copy(key.with_extension("pub"), home.join("authorized_keys")).unwrap();
    let notes = complete(&url, &fresh).unwrap().notes.concat();
    let fingerprint = notes.split(' ').find(|word| word.starts_with("SHA256:")).unwrap();

    let expecting =
        |it: &str| complete(&url, &Access { host_key: Some(it.into()), ..fresh.clone() });
    assert!(!expecting(fingerprint).unwrap().notes.concat().contains("Trusting"));
    assert!(expecting("SHA256:other").unwrap_err().hint.unwrap().contains(fingerprint));

    let known_hosts = |key: &str| {
        let line = format!("[127.0.0.1]:{port} {}", fs::read_to_string(home.join(key)).unwrap());
        fs::write(home.join(".ssh/known_hosts"), line).unwrap();
    };
    known_hosts("identity.pub");
    assert!(complete(&url, &fresh).unwrap_err().message.contains("host key has changed"));
    known_hosts("host_key.pub");

    let file = dir.path().join("secret");
    generate_ssh_key(&file, "a passphrase");
    let encrypted = Access { identity_file: Some(file.clone()), ..fresh.clone() };
    assert!(complete(&url, &encrypted).unwrap_err().message.contains("without a passphrase"));

    let password = Access { ssh_password_file: Some(file.clone()), ..fresh.clone() };
    fs::write(&file, "wrong\n").unwrap();
    assert!(complete(&url, &password).unwrap_err().hint.unwrap().contains("check the password"));
    fs::write(&file, format!("{SSH_PASSWORD}\n")).unwrap();
    let stored = serde_json::to_string(&complete(&url, &password).unwrap().target).unwrap();
    fs::remove_dir_all(home.join(".ssh")).unwrap();
    open(&serde_json::from_str(&stored).unwrap()).create().unwrap();
    assert!(server.repository().join("keys").is_dir());

    server.stop();
    assert_eq!(complete(&url, &fresh).unwrap_err().failure, Failure::Unreachable);
}
