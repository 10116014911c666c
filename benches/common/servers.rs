//! Three-server stead and etcd clusters on loopback addresses, and clients that write to them. The
//! servers are killed on drop.

#[path = "wait.rs"]
mod wait;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::Request;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use stead_sys::command::command;
pub(crate) use wait::{eventually, pause};

const PAYLOAD_BYTES: usize = 256;

/// The system under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Stead,
    Etcd,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Stead => "stead",
            Self::Etcd => "etcd",
        }
    }

    /// Whether the program is installed. Prints a skip notice if not.
    pub(crate) fn is_installed(self) -> bool {
        let found = self == Self::Stead || command("etcd").arg("--version").output().is_ok();
        if !found {
            println!("skipped: etcd is not installed: tests/packages.sh bench");
        }
        found
    }
}

pub(crate) struct Servers {
    kind: Kind,
    dir: PathBuf,
    running: [Option<Child>; 3],
}

impl Servers {
    /// Starts three servers and waits until they form a cluster.
    pub(crate) fn start(kind: Kind, parent: &Path) -> Self {
        let dir = parent.join(kind.name());
        std::fs::create_dir(&dir).unwrap();
        let mut servers = Self { kind, dir, running: [None, None, None] };
        if kind == Kind::Stead {
            servers.run(&["tls", "ca", "create"]);
            for number in 1..=3 {
                let server_dir = servers.dir.join(number.to_string());
                std::fs::create_dir(&server_dir).unwrap();
                servers.run(&["tls", "cert", "create", "-server"]);
                for name in ["global-server-nomad.pem", "global-server-nomad-key.pem"] {
                    std::fs::rename(servers.dir.join(name), server_dir.join(name)).unwrap();
                }
            }
        }
        (0..3).for_each(|at| servers.launch(at));
        if kind == Kind::Stead {
            eventually("all servers are voters", || {
                let first = format!("http://{}", servers.client_address(0));
                let mut grow = stead(&["operator", "grow", "-to", "3", "-address", &first]);
                grow.output().unwrap().status.success().then_some(())
            });
        }
        eventually("the servers form a cluster", || servers.is_healthy().then_some(()));
        servers
    }

    fn run(&self, args: &[&str]) {
        let out = stead(args).current_dir(&self.dir).output().unwrap();
        assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    }

    fn address(&self, at: usize) -> String {
        match self.kind {
            Kind::Stead => format!("127.0.41.{}", at + 1),
            Kind::Etcd => format!("127.0.42.{}", at + 1),
        }
    }

    /// Returns a server's client API address.
    fn client_address(&self, at: usize) -> String {
        let port = if self.kind == Kind::Stead { 4646 } else { 2379 };
        format!("{}:{port}", self.address(at))
    }

    /// Starts or restarts one server.
    pub(crate) fn launch(&mut self, at: usize) {
        let server_dir = self.dir.join((at + 1).to_string());
        std::fs::create_dir_all(&server_dir).unwrap();
        let log = File::options().create(true).append(true).open(server_dir.join("log")).unwrap();
        let mut server = match self.kind {
            Kind::Stead => {
                let file = server_dir.join("agent.json");
                std::fs::write(&file, self.stead_config(at).to_string()).unwrap();
                let mut server = stead(&["agent", "-config"]);
                server.arg(file);
                server
            }
            Kind::Etcd => {
                let peer = |at| format!("http://{}:2380", self.address(at));
                let client = format!("http://{}", self.client_address(at));
                let all: Vec<_> = (0..3).map(|at| format!("etcd{at}={}", peer(at))).collect();
                let mut server = command("etcd");
                server.args(["--name", &format!("etcd{at}"), "--log-level", "error"]);
                server.arg("--data-dir").arg(server_dir.join("data"));
                server.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
                server.args(["--listen-peer-urls", &peer(at)]);
                server.args(["--initial-advertise-peer-urls", &peer(at)]);
                server.args(["--initial-cluster", &all.join(",")]);
                server
            }
        };
        let started = server.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        self.running[at] = Some(started);
    }

    fn stead_config(&self, at: usize) -> Value {
        let server_dir = self.dir.join((at + 1).to_string());
        let first = self.address(0);
        serde_json::json!({
            "name": format!("bench-{}", at + 1),
            "data_dir": server_dir.join("data"),
            "bind_addr": self.address(at),
            "acl": { "enabled": false },
            "tls": {
                "rpc": true,
                "ca_file": self.dir.join("nomad-agent-ca.pem"),
                "cert_file": server_dir.join("global-server-nomad.pem"),
                "key_file": server_dir.join("global-server-nomad-key.pem"),
            },
            "server": { "enabled": true, "server_join": { "retry_join": if at == 0 { vec![] } else { vec![first] } } },
        })
    }

    pub(crate) fn kill(&mut self, at: usize) {
        if let Some(mut server) = self.running[at].take() {
            server.kill().unwrap();
            server.wait().unwrap();
        }
    }

    /// Waits for a leader and returns its index.
    pub(crate) fn leader(&self) -> usize {
        eventually("a leader is elected", || {
            (0..3).find(|at| {
                self.reported_leader(*at).is_some_and(|leader| leader == ReportedLeader::Itself)
            })
        })
    }

    /// Whether all three servers know a leader, and exactly one reports itself.
    pub(crate) fn is_healthy(&self) -> bool {
        let reports: Vec<_> = (0..3).filter_map(|at| self.reported_leader(at)).collect();
        reports.len() == 3
            && reports.iter().filter(|one| **one == ReportedLeader::Itself).count() == 1
    }

    /// Returns whether a server reports itself or another as the leader, or `None` if it knows
    /// none.
    fn reported_leader(&self, at: usize) -> Option<ReportedLeader> {
        let address = format!("http://{}", self.client_address(at));
        match self.kind {
            Kind::Stead => {
                let mut query = stead(&["operator", "api", "-address", &address]);
                let out = query.arg("/v1/status/leader").output().ok()?;
                let leader: String = serde_json::from_slice(&out.stdout).ok()?;
                let own = format!("{}:", self.address(at));
                (!leader.is_empty()).then(|| {
                    if leader.starts_with(&own) {
                        ReportedLeader::Itself
                    } else {
                        ReportedLeader::Another
                    }
                })
            }
            Kind::Etcd => {
                let status = format!("{address}/v3/maintenance/status");
                let out = command("curl").args(["-sf", "-X", "POST", "-d", "{}", &status]).output();
                let status: Value = serde_json::from_slice(&out.ok()?.stdout).ok()?;
                let leader = status["leader"].as_str().filter(|leader| *leader != "0")?;
                let is_own = status["header"]["member_id"] == leader;
                Some(if is_own { ReportedLeader::Itself } else { ReportedLeader::Another })
            }
        }
    }

    /// Opens a client with its own connection.
    pub(crate) async fn writer(&self, at: usize) -> Result<Writer, String> {
        let address = self.client_address(at);
        let to_text = |error: hyper::Error| error.to_string();
        let stream = tokio::net::TcpStream::connect(&address).await.map_err(|e| e.to_string())?;
        stream.set_nodelay(true).map_err(|error| error.to_string())?;
        let io = TokioIo::new(stream);
        Ok(match self.kind {
            Kind::Stead => {
                let (sender, connection) = http1::handshake(io).await.map_err(to_text)?;
                background(connection);
                Writer::Stead { sender, address }
            }
            Kind::Etcd => {
                let handshake = http2::handshake(TokioExecutor::new(), io).await;
                let (sender, connection) = handshake.map_err(to_text)?;
                background(connection);
                Writer::Etcd { sender, address }
            }
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReportedLeader {
    Itself,
    Another,
}

#[expect(clippy::disallowed_methods, reason = "the connection task lives as long as the benchmark")]
fn background(connection: impl Future<Output = Result<(), hyper::Error>> + Send + 'static) {
    drop(tokio::spawn(async move { drop(connection.await) }));
}

impl Drop for Servers {
    fn drop(&mut self) {
        (0..3).for_each(|at| self.kill(at));
    }
}

fn stead(args: &[&str]) -> Command {
    let binary = std::env::var_os("STEAD_BINARY");
    let mut stead = command(binary.unwrap_or_else(|| env!("CARGO_BIN_EXE_stead").into()));
    stead.args(args);
    stead
}

/// A client connection that writes keys.
pub(crate) enum Writer {
    Stead { sender: http1::SendRequest<Full<Bytes>>, address: String },
    Etcd { sender: http2::SendRequest<Full<Bytes>>, address: String },
}

impl Writer {
    /// Writes a key and waits until it is committed.
    pub(crate) async fn put(&mut self, key: &str) -> Result<(), String> {
        let value = "x".repeat(PAYLOAD_BYTES);
        let to_text = |error: hyper::Error| error.to_string();
        match self {
            Self::Stead { sender, address } => {
                let body = format!(r#"{{"Items":{{"value":"{value}"}}}}"#);
                let request = Request::put(format!("/v1/var/{key}")).header("host", &*address);
                sender.ready().await.map_err(to_text)?;
                let response = sender.send_request(request.body(body.into()).unwrap()).await;
                let response = response.map_err(to_text)?;
                let status = response.status();
                let body = response.into_body().collect().await.map_err(to_text)?.to_bytes();
                let text = || format!("{status}: {}", String::from_utf8_lossy(&body));
                if status.is_success() { Ok(()) } else { Err(text()) }
            }
            Self::Etcd { sender, address } => {
                let request = Request::post(format!("http://{address}/etcdserverpb.KV/Put"))
                    .header("content-type", "application/grpc")
                    .header("te", "trailers");
                sender.ready().await.map_err(to_text)?;
                let response = sender.send_request(request.body(grpc(key, &value)).unwrap()).await;
                let response = response.map_err(to_text)?;
                let header_status = response.headers().get("grpc-status").cloned();
                let body = response.into_body().collect().await.map_err(to_text)?;
                let status = body.trailers().and_then(|end| end.get("grpc-status").cloned());
                match header_status.or(status) {
                    Some(status) if status == "0" => Ok(()),
                    status => Err(format!("grpc-status {status:?}")),
                }
            }
        }
    }
}

/// Encodes etcd's `PutRequest` as a gRPC frame: uncompressed flag, length, then fields 1 and 2.
fn grpc(key: &str, value: &str) -> Full<Bytes> {
    let mut message = Vec::new();
    for (tag, field) in [(0x0a, key), (0x12, value)] {
        message.push(tag);
        let mut length = field.len();
        while length >= 0x80 {
            message.push(u8::try_from(length & 0x7f).unwrap() | 0x80);
            length >>= 7;
        }
        message.push(u8::try_from(length).unwrap());
        message.extend(field.as_bytes());
    }
    let mut frame = vec![0];
    frame.extend(u32::try_from(message.len()).unwrap().to_be_bytes());
    frame.extend(message);
    Full::from(frame)
}
