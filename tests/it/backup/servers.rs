//! Real servers for backup targets, and restic.
//!
//! A server listens on the loopback address of the calling thread's network namespace, and stops on
//! drop. Call [`installed`] before entering a namespace, because it may download programs.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use stead_backup::target::{Access, Target, complete};
use stead_testkit::lab::eventually;
use stead_testkit::{conda_program, require, require_program, require_root};

pub(crate) const S3_KEY_ID: &str = "backup-key-id";
pub(crate) const S3_SECRET: &str = "s3-secret/key+7b41";
pub(crate) const SSH_USER: &str = "u1234";
pub(crate) const SSH_PASSWORD: &str = "pass word$1\"";
/// Output of `openssl passwd -6` for [`SSH_PASSWORD`].
const SSH_PASSWORD_HASH: &str = "$6$steadtest$IBh6aC2O1AAZ/ddUhex6qVs3y9Gq0ufMKV4Vm7SVTmQj0IbR3T1rJ69K.tLIgjViWlhFyIAFBcoKwBrx1V0QG.";
const SSHD: &str = "/usr/sbin/sshd";
const SFTP_SERVER: &str = "/usr/lib/openssh/sftp-server";

/// Returns whether all programs of this module can run, and records a skip if not.
pub(crate) fn installed() -> bool {
    has_openssh() && conda_program("rclone").is_some() && conda_program("restic").is_some()
}

fn has_openssh() -> bool {
    let has_server = Path::new(SSHD).exists() && Path::new(SFTP_SERVER).exists();
    require_root() && require_program("ssh") && require(has_server, "needs openssh-server")
}

/// `rclone serve s3`, which verifies signatures. It has the bucket `bucket`.
pub(crate) struct S3Server {
    program: PathBuf,
    dir: PathBuf,
    arguments: Vec<String>,
    pub(crate) address: SocketAddr,
    child: Option<Child>,
    /// The secret key from the next start on.
    pub(crate) secret: &'static str,
}

impl S3Server {
    /// Starts a server that stores its files below `dir`.
    pub(crate) fn start(dir: &Path) -> Option<Self> {
        Self::with_arguments(dir, &[])
    }

    pub(crate) fn with_arguments(dir: &Path, arguments: &[&str]) -> Option<Self> {
        let mut server = Self {
            program: conda_program("rclone")?,
            dir: dir.to_owned(),
            arguments: arguments.iter().map(ToString::to_string).collect(),
            address: ([127, 0, 0, 1], 0).into(),
            child: None,
            secret: S3_SECRET,
        };
        fs::create_dir_all(dir.join("s3/bucket")).unwrap();
        server.restart();
        Some(server)
    }

    pub(crate) fn url(&self) -> String {
        format!("s3:http://{}/bucket/repository", self.address)
    }

    /// Returns the environment variables with the credentials.
    #[expect(clippy::unused_self, reason = "the credentials belong to the server")]
    pub(crate) fn env(&self) -> Vec<(&'static str, String)> {
        vec![("AWS_ACCESS_KEY_ID", S3_KEY_ID.into()), ("AWS_SECRET_ACCESS_KEY", S3_SECRET.into())]
    }

    pub(crate) fn access(&self) -> Access {
        let env = self.env().into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        Access { env, ..Access::default() }
    }

    pub(crate) fn target(&self) -> Target {
        complete(&self.url(), &self.access()).unwrap().target
    }

    /// Returns the directory that holds the objects below [`Self::url`].
    pub(crate) fn repository(&self) -> PathBuf {
        self.dir.join("s3/bucket/repository")
    }

    pub(crate) fn stop(&mut self) {
        if let Some(mut child) = self.child.take() {
            drop(child.kill());
            drop(child.wait());
        }
    }

    /// Starts the server on its previous port.
    pub(crate) fn restart(&mut self) {
        self.stop();
        let log = self.dir.join("rclone.log");
        let mut command = Command::new(&self.program);
        command.env_clear().env("HOME", &self.dir).stdin(Stdio::null()).stdout(Stdio::null());
        // With a short directory cache, the server sees the files that a test changes. With none, it
        // spins after each upload, and requests take seconds.
        command.args(["serve", "s3", "--config", "/dev/null", "--dir-cache-time", "1ms"]);
        command.args(["--etag-hash", "", "--addr", &self.address.to_string()]);
        command.arg(format!("--auth-key={S3_KEY_ID},{}", self.secret)).args(&self.arguments);
        command.arg(self.dir.join("s3")).stderr(File::create(&log).unwrap());
        self.child = Some(command.spawn().unwrap());
        self.address.set_port(eventually("rclone listens", || {
            let log = fs::read_to_string(&log).ok()?;
            log.split_once("://127.0.0.1:")?.1.split_once('/')?.0.parse().ok()
        }));
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        self.stop();
    }
}

/// A listener that passes each connection to a function on a thread of its own.
pub(crate) struct Listener {
    pub(crate) address: SocketAddr,
    is_stopped: Arc<AtomicBool>,
    socket: TcpListener,
    connections: Arc<Mutex<Vec<TcpStream>>>,
    thread: Option<JoinHandle<()>>,
}

impl Listener {
    pub(crate) fn start(serve: impl Fn(TcpStream) + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let is_stopped = Arc::new(AtomicBool::new(false));
        let connections = Arc::new(Mutex::new(Vec::new()));
        let (accepting, stopped, open) =
            (listener.try_clone().unwrap(), Arc::clone(&is_stopped), Arc::clone(&connections));
        let thread = std::thread::spawn(move || {
            std::thread::scope(|scope| {
                while let Ok((stream, _)) = accepting.accept() {
                    let mut open = open.lock().unwrap();
                    if stopped.load(Ordering::Relaxed) {
                        continue;
                    }
                    stream.set_nodelay(true).unwrap_or_default();
                    open.push(stream.try_clone().unwrap());
                    let serve = &serve;
                    scope.spawn(move || {
                        serve(stream.try_clone().unwrap());
                        stream.shutdown(Shutdown::Both).unwrap_or_default();
                    });
                }
            });
        });
        let address = listener.local_addr().unwrap();
        Self { address, is_stopped, socket: listener, connections, thread: Some(thread) }
    }

    /// Closes all connections. While `is_stopped`, new connections are closed at once.
    fn reset(&self, is_stopped: bool) {
        let mut connections = self.connections.lock().unwrap();
        self.is_stopped.store(is_stopped, Ordering::Relaxed);
        for stream in connections.drain(..) {
            stream.shutdown(Shutdown::Both).unwrap_or_default();
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.reset(true);
        // This makes `accept` fail.
        let socket = TcpStream::from(OwnedFd::from(self.socket.try_clone().unwrap()));
        socket.shutdown(Shutdown::Both).unwrap_or_default();
        drop(self.thread.take().unwrap().join());
    }
}

/// OpenSSH's `sshd` and `sftp-server`, with their own keys and user database.
pub(crate) struct SftpServer {
    dir: PathBuf,
    listener: Listener,
}

impl SftpServer {
    /// Starts a server that stores its files below `dir`.
    pub(crate) fn start(dir: &Path) -> Option<Self> {
        if !has_openssh() {
            return None;
        }
        let dir = dir.join("sftp");
        fs::create_dir_all(dir.join("home")).unwrap();
        for name in ["host_key", "identity"] {
            generate_ssh_key(&dir.join(name), "");
        }
        fs::copy(dir.join("identity.pub"), dir.join("authorized_keys")).unwrap();
        let users = format!(
            "{SSH_USER}:{SSH_PASSWORD_HASH}:0:0::{}/home:/bin/sh\n\
             sshd:*:65534:65534::/run/sshd:/bin/false\n",
            dir.display()
        );
        fs::write(dir.join("passwd"), users).unwrap();
        let working_dir = dir.clone();
        let listener = Listener::start(move |stream| serve_ssh(&working_dir, stream));
        let server = Self { dir, listener };
        server.configure("");
        Some(server)
    }

    /// Sets the arguments of `sftp-server` for new connections.
    pub(crate) fn configure(&self, arguments: &str) {
        let config = format!(
            "HostKey {0}/host_key\nAuthorizedKeysFile {0}/authorized_keys\nStrictModes no\n\
             UsePAM no\nPermitRootLogin yes\nKbdInteractiveAuthentication no\n\
             KexAlgorithms curve25519-sha256\nSubsystem sftp {SFTP_SERVER} {arguments}\n",
            self.dir.display()
        );
        fs::write(self.dir.join("sshd_config"), config).unwrap();
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.listener.address
    }

    pub(crate) fn url(&self) -> String {
        format!("sftp://{SSH_USER}@{}/repository", self.address())
    }

    /// Returns the path of an authorized private key.
    pub(crate) fn identity_file(&self) -> PathBuf {
        self.dir.join("identity")
    }

    pub(crate) fn access(&self) -> Access {
        let env = BTreeMap::from([("HOME".to_owned(), self.dir.display().to_string())]);
        Access { identity_file: Some(self.identity_file()), env, ..Access::default() }
    }

    pub(crate) fn target(&self) -> Target {
        complete(&self.url(), &self.access()).unwrap().target
    }

    /// Returns the directory that [`Self::url`] names.
    pub(crate) fn repository(&self) -> PathBuf {
        self.dir.join("home/repository")
    }

    /// Closes all connections, and refuses new ones.
    pub(crate) fn stop(&mut self) {
        self.listener.reset(true);
    }

    /// Closes all connections, and accepts new ones.
    pub(crate) fn restart(&mut self) {
        self.listener.reset(false);
    }
}

/// Runs `sshd` for one connection, in a mount namespace with the server's user database.
fn serve_ssh(dir: &Path, stream: TcpStream) {
    let script = format!(
        "mount -n --bind passwd /etc/passwd; mount -n -t tmpfs -o mode=755 none /run
         mkdir /run/sshd; exec {SSHD} -i -e -f \"$PWD/sshd_config\""
    );
    let Ok(log) = File::options().create(true).append(true).open(dir.join("sshd.log")) else {
        return;
    };
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "slave", "sh", "-ec", &script]).current_dir(dir);
    command.stdin(OwnedFd::from(stream.try_clone().unwrap())).stdout(OwnedFd::from(stream));
    drop(command.stderr(log).status());
}

/// Writes a new key pair to `path` and `path.pub`.
pub(crate) fn generate_ssh_key(path: &Path, passphrase: &str) {
    fs::remove_file(path).unwrap_or_default();
    let mut command = Command::new("ssh-keygen");
    command.args(["-q", "-t", "ed25519", "-a", "1", "-N", passphrase, "-f"]).arg(path);
    assert!(command.status().unwrap().success());
}

/// The real restic, for one repository.
pub(crate) struct Restic {
    program: PathBuf,
    repository: PathBuf,
    key: String,
}

impl Restic {
    pub(crate) fn new(repository: impl AsRef<Path>, key: &str) -> Option<Self> {
        let program = conda_program("restic")?;
        Some(Self { program, repository: repository.as_ref().to_owned(), key: key.to_owned() })
    }

    pub(crate) fn output(&self, arguments: &[&str]) -> Output {
        let mut command = stead_sys::command::command(&self.program);
        command.env("RESTIC_PASSWORD", &self.key).env("RESTIC_REPOSITORY", &self.repository);
        command.env("AWS_ACCESS_KEY_ID", S3_KEY_ID).env("AWS_SECRET_ACCESS_KEY", S3_SECRET);
        command.arg("--no-cache").args(arguments).output().unwrap()
    }

    /// Runs restic and returns its standard output. Panics on failure.
    pub(crate) fn run(&self, arguments: &[&str]) -> String {
        let output = self.output(arguments);
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "restic {arguments:?}\n{stdout}\n{stderr}");
        stdout
    }
}
