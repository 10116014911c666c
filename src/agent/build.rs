//! ◇ From a configuration to a running agent, each part after those that it needs.

use std::fs::File;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use stead_client::{Parts, Prepared, Running};
use stead_driver::Drivers;
use stead_http::{Context, Local, Router};
use stead_image::{Store, StoreConfig};
use stead_network::port_owner;
use stead_network::types::Protocol;
use stead_raft::{Bootstrap, RaftConfig, RaftHandle, Storage};
use stead_server::secrets::{KeyEncryptionKey, Keyring};
use stead_server::{Server, ServerConfig};
use stead_sys::clock;
use stead_sys::error::Kind;
use stead_sys::fs::{hold, listen_in};
use stead_sys::tasks::{Stop, Tasks, blocking};
use tokio::net::{TcpListener, UnixListener};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use super::admin_socket::{LOCK, SOCKET};
use super::cluster::{self, Wire};
use super::config::{Config, ServerRole, TlsFiles};
use super::https::{HttpsFiles, Secured};
use super::node_api::OwnNode;
use super::self_info::AgentFacts;
use crate::cluster::pki::ca::{Authority, named_by, names_another};
use crate::cluster::pki::reload::Renewed;
use crate::cluster::pki::tls::Tls;
use crate::cluster::pki::{enroll, renew};

/// How long the server may take to lead its own cluster.
const LEAD: Duration = Duration::from_secs(10);
/// How long the node leaves it the processor for that.
const FIRST: Duration = Duration::from_millis(200);

/// An agent that runs.
#[derive(Debug)]
pub struct Built {
    /// Where its API is.
    pub http_address: String,
    listener: Stop,
    pub(crate) tasks: Tasks,
    server: Option<Server>,
    client: Option<Running>,
    fate: Fate,
    /// The cgroup above all tasks; it goes with the agent when nothing is in it.
    cgroup_parent: Option<String>,
    /// Keeps other agents out of the data directory.
    _claim: File,
}

/// What becomes of what an agent runs when the agent ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It goes on; the next agent finds it.
    GoesOn,
    /// It is stopped, and the next agent runs it again: the machine goes down.
    Pauses,
    /// It is stopped and nothing of it is left.
    Ends,
}

impl Built {
    /// Decides what becomes of what it runs. At first that goes on where data is kept, and ends where not.
    pub fn decide(&mut self, fate: Fate) {
        self.fate = fate;
    }

    /// Ends what was built, last first.
    pub async fn shutdown(mut self, grace: Duration) {
        self.listener.cancel();
        if let Some(server) = &self.server {
            server.retire(|_| true).await;
        }
        match (self.fate, self.client.take()) {
            (Fate::GoesOn, client) => self.client = client,
            (Fate::Pauses, Some(client)) => client.halt().await,
            (Fate::Ends, Some(client)) => client.destroy().await,
            (_, None) => {}
        }
        if let Some(server) = &self.server {
            server.shutdown(grace).await;
        }
        if let Some(client) = self.client {
            client.shutdown().await;
        }
        if let Some(server) = self.server {
            server.raft().shutdown().await;
        }
        if let Some(parent) = self.cgroup_parent {
            let removed = blocking(move || {
                Drivers::remove_cgroup_parent(&parent);
                Ok(())
            });
            // It panics nowhere, and nothing is left to be told.
            removed.await.unwrap_or_default();
        }
        if !self.tasks.shutdown(grace).await {
            tracing::warn!("some tasks of the agent did not end in time");
        }
    }
}

/// Where it listens for other agents, if it does.
pub(crate) fn rpc_address(config: &Config) -> Option<IpAddr> {
    (config.server.is_some() && config.tls.is_some()).then_some(config.rpc_bind)
}

/// Builds and starts an agent. On failure nothing of it is left running.
pub async fn build(mut config: Config, stop: &Stop) -> anyhow::Result<Built> {
    let tasks = Tasks::new("agent", stop);
    // First of all: two agents on one address, or one data directory, must not both go on.
    let listeners = listen(&config.http_bind, config.http_port).await?;
    let rpc_listeners = listen(rpc_address(&config).as_slice(), config.rpc_port).await?;
    let claim = claim(&config)?;
    cluster::rejoin(&mut config);
    if let Some(files) = config.tls.as_ref().filter(|files| files.is_own) {
        certify(&config, files, &tasks).await?;
    }
    let https = config.https.as_ref().map(HttpsFiles::acceptor).transpose()?;
    let is_server = config.server.is_some();
    let tls = config.tls.as_ref().map(|files| Tls::load(files, &config.region, is_server));
    let wire = tls.transpose()?.map(|tls| Wire::new(&config, tls, tasks.clone()));
    let preparing = prepare(&config, &claim)?;
    let server = match &config.server {
        Some(role) => Some(start_server(&config, role, wire.as_ref(), stop).await?),
        None => None,
    };
    let (node, mut client) = match preparing {
        Some(node) => start_client(node, (server.as_ref(), wire.as_ref()), stop).await?,
        None => (None, None),
    };
    let founding =
        wire.as_ref().zip(server.as_ref()).map(|(wire, server)| wire.founding(&config, server));
    let founding = founding.transpose()?;
    let routes = stead_http::router(Context {
        server: server.clone(),
        watch: server.as_ref().map(|server| server.watch().clone()),
        local: node.clone().map(|node| own_node(node, &config, &tasks)),
        others: wire.as_ref().map(|wire| wire.others(server.as_ref(), founding.clone())),
        facts: Arc::new(AgentFacts::new(config.clone(), server.as_ref(), node.as_ref())),
        acl: config.acl,
    });
    if let Some(wire) = &wire {
        wire.open(&config, (server.as_ref(), founding, rpc_listeners), node.as_ref(), &routes);
    }
    // Whoever asks meanwhile waits in the listener's queue: the state behind its log would be an old one. One of
    // several servers cannot tell how long that takes.
    if let Some(server) = &server
        && is_alone(server)
        && !server.wait_until_leading(LEAD).await
    {
        tracing::warn!("this server does not lead its cluster yet");
    }
    if let Some(sockets) = client.as_mut().and_then(Running::task_sockets) {
        tasks.spawn("task api", stead_http::serve_tasks(routes.clone(), sockets, tasks.clone()));
    }
    let listener = serve(&routes, (listeners, https), &tasks, stop);
    let socket = own_socket(&config.data_dir)
        .with_context(|| format!("listen on {}", config.data_dir.join(SOCKET).display()))?;
    let serving = stead_http::serve_root(routes, socket, server.clone(), listener.clone());
    tasks.spawn("http of root", serving);
    Ok(Built {
        http_address: config.http_url(),
        listener,
        tasks,
        server,
        client,
        fate: if config.ephemeral { Fate::Ends } else { Fate::GoesOn },
        cgroup_parent: config.client.map(|role| role.node.cgroup_parent),
        _claim: claim,
    })
}

/// Whether the certificates can be used that the configuration names. Those that stead makes may not be there yet.
pub(crate) fn check_certificates(config: &Config) -> anyhow::Result<()> {
    config.https.as_ref().map(HttpsFiles::acceptor).transpose()?;
    if let Some(files) = config.tls.as_ref().filter(|files| !files.is_own) {
        Tls::load(files, &config.region, config.server.is_some())?;
    }
    Ok(())
}

/// What there is to say of certificates that others made, and that end soon or have ended. Those that stead makes it renews itself.
pub(crate) fn ending_certificates(config: &Config) -> Vec<String> {
    const SOON: Duration = Duration::from_hours(14 * 24);
    let https = config.https.as_ref().map(|files| &files.cert);
    let rpc = config.tls.as_ref().filter(|files| !files.is_own).map(|files| &files.cert);
    let ending = |cert: &PathBuf| {
        // One that cannot be read has an error of its own.
        let left = renew::time_left(cert)?;
        let when = match left.as_secs() / (24 * 60 * 60) {
            _ if left >= SOON => return None,
            _ if left.is_zero() => "has ended: nobody believes it any more".to_owned(),
            days => format!("ends in {days} days"),
        };
        Some(format!(
            "the certificate `{}` {when}; a new one in its place is used at once",
            cert.display()
        ))
    };
    https.into_iter().chain(rpc).filter_map(ending).collect()
}

/// Takes the data directory, which is made when there is none. Two servers on one log would destroy it.
fn claim(config: &Config) -> anyhow::Result<File> {
    make_dir(config)?;
    let path = config.data_dir.join(LOCK);
    let held = hold(&path).with_context(|| format!("lock {}", path.display()))?;
    held.with_context(|| {
        let pid = std::fs::read_to_string(&path).unwrap_or_default();
        let data_dir = config.data_dir.display();
        format!("another agent (pid {pid}) runs with the data in {data_dir}; stop it, or give this one a directory of its own with -data-dir")
    })
}

fn own_node(node: stead_client::Local, config: &Config, tasks: &Tasks) -> Arc<dyn Local> {
    let allows_exec = config.client.as_ref().is_none_or(|role| role.node.allows_exec);
    Arc::new(OwnNode::new(node, tasks.clone(), allows_exec))
}

/// How long an agent waits for the first server that it joins, and how often it asks.
const JOINING: Duration = Duration::from_mins(1);
const AGAIN: Duration = Duration::from_secs(1);

/// Whether a text can be what `stead operator join-token` makes.
pub fn is_join_token(text: &str) -> bool {
    named_by(text).is_some()
}

/// Whether the agent with its data in `data_dir` has a good certificate of the cluster that made `token`.
pub fn is_member(data_dir: &Path, token: &str) -> bool {
    let files = TlsFiles::own(&data_dir.join("tls"));
    !renew::valid_for(&files.cert).is_zero() && !names_another(token, &files)
}

/// Gets the agent its first certificate, or another when that has run out or a node joins another cluster: from a server that is
/// there, or by an authority of its own.
async fn certify(config: &Config, files: &TlsFiles, tasks: &Tasks) -> anyhow::Result<()> {
    let (server, client) = (config.server.as_ref(), config.client.as_ref());
    // `stead setup` leaves it there.
    let left = config.data_dir.join("join-token");
    let token = config.join_token.clone().or_else(|| std::fs::read_to_string(&left).ok());
    let is_there = files.cert.exists();
    // A server's own state stays with its cluster.
    let has_state = server.is_some() && config.data_dir.join("server/raft.db").exists();
    let moves = !has_state && token.as_ref().is_some_and(|token| names_another(token, files));
    // That of a node is none for a server, which the node may have become.
    let fits = is_there && Tls::load(files, &config.region, server.is_some()).is_ok();
    if fits && !moves && !renew::valid_for(&files.cert).is_zero() {
        if token.is_some_and(|token| names_another(&token, files)) {
            tracing::warn!(
                "this server belongs to a cluster already, so it does not join the one of its join token: for that, stop it and delete \
                 `server` in its data directory (what it runs goes on), or let the other join this one"
            );
        }
        return Ok(());
    }
    let Some(token) = token else {
        // What it runs goes on, and the log tells what to do. A server renews its own.
        if is_there {
            return Ok(());
        }
        if server.is_some_and(|server| server.bootstrap_expect == 1) {
            return Ok(Authority::found(files, &config.region)?);
        }
        bail!(
            "this agent has no certificate yet: get it a token with `stead operator join-token` on a server of the cluster, \
             and start it once with `-join-token`"
        );
    };
    let servers =
        server.map(|server| &server.join).or_else(|| client.map(|client| &client.servers));
    let servers: Vec<&String> = servers.into_iter().flatten().collect();
    let role = (server.is_some(), config.region.as_str());
    let began = clock::monotonic();
    loop {
        let mut failure = anyhow::anyhow!("join: say where, as in `-join 10.0.0.1`");
        let mut may_come = false;
        for address in &servers {
            match enroll::join(files, (address, &token), role, tasks).await {
                Ok(()) => {
                    // It is good for nothing more, here.
                    drop(std::fs::remove_file(&left));
                    return Ok(());
                }
                Err(error) => {
                    may_come |= error.kind == Kind::Unavailable;
                    failure = anyhow::Error::new(error).context(format!("join at {address}"));
                }
            }
        }
        // Boxes may be switched on together, or a server may be starting again.
        if !may_come || began.elapsed() > JOINING {
            return Err(failure);
        }
        tracing::info!(error = format!("{failure:#}"), "no server yet; asked again");
        tokio::time::sleep(AGAIN).await;
    }
}

fn is_alone(server: &Server) -> bool {
    server.raft().members().len() == 1
}

type Preparing = JoinHandle<anyhow::Result<Prepared>>;

/// Lets the node look at its machine while the server opens its state. Who comes next with the same data waits for both.
fn prepare(config: &Config, claim: &File) -> anyhow::Result<Option<Preparing>> {
    let Some(role) = config.client.clone() else { return Ok(None) };
    let held = claim.try_clone().context("share the lock of the data directory")?;
    let images = config.data_dir.join("images");
    let work = move || {
        let _held = held;
        let store = StoreConfig { registry: role.registry, ..StoreConfig::default() };
        let images = Some(Store::open(&images, store)?);
        let parts = Parts { drivers: Drivers::new(role.drivers), images };
        Ok(Prepared::new(role.node, parts)?)
    };
    Ok(Some(tokio::task::spawn_blocking(work)))
}

async fn start_client(
    preparing: Preparing,
    (server, wire): (Option<&Server>, Option<&Wire>),
    stop: &Stop,
) -> anyhow::Result<(Option<stead_client::Local>, Option<Running>)> {
    let upstream = cluster::upstream(server, wire)?;
    let prepared = preparing.await.context("look at this machine")??;
    if let Some(server) = server.filter(|server| is_alone(server)) {
        // What runs is much to take over, and everybody waits for a leader.
        server.wait_until_leading(FIRST).await;
    }
    let (node, running) = Box::pin(stead_client::Local::start(prepared, upstream, stop)).await?;
    Ok((Some(node), Some(running)))
}

fn serve(
    routes: &Router,
    (listeners, tls): (Vec<TcpListener>, Option<Arc<Renewed<TlsAcceptor>>>),
    tasks: &Tasks,
    stop: &Stop,
) -> Stop {
    let listening = stop.child_token();
    for listener in listeners {
        let (routes, stop) = (routes.clone(), listening.clone());
        match &tls {
            None => tasks.spawn("http", stead_http::serve(listener, routes, stop)),
            Some(tls) => {
                let secured = Secured(listener, Arc::clone(tls));
                tasks.spawn("https", stead_http::serve(secured, routes, stop));
            }
        }
    }
    listening
}

/// The socket of whoever is root here. An earlier agent's, which nobody answers, makes room.
fn own_socket(data_dir: &Path) -> std::io::Result<UnixListener> {
    use std::os::unix::fs::PermissionsExt as _;
    let path = data_dir.join(SOCKET);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let listener = listen_in(File::open(data_dir)?, SOCKET)?;
    // Whoever connects before this is looked at all the same.
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

async fn listen(ips: &[IpAddr], port: u16) -> anyhow::Result<Vec<TcpListener>> {
    let mut listeners = Vec::new();
    for ip in ips {
        let address = SocketAddr::new(*ip, port);
        let listener = match TcpListener::bind(address).await {
            Ok(listener) => listener,
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
                let who = port_owner::find(Protocol::Tcp, *ip, port);
                bail!("listen on {address}: the port is taken by {who}");
            }
            Err(error) => return Err(error).with_context(|| format!("listen on {address}")),
        };
        listeners.push(listener);
    }
    Ok(listeners)
}

/// Others may look for what is in it that is theirs.
fn make_dir(config: &Config) -> anyhow::Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    std::fs::DirBuilder::new()
        // One for a while lies where anybody may have made one of that name.
        .recursive(!config.ephemeral)
        .mode(0o711)
        .create(&config.data_dir)
        .with_context(|| format!("make the directory {}", config.data_dir.display()))
}

async fn start_server(
    config: &Config,
    role: &ServerRole,
    wire: Option<&Wire>,
    stop: &Stop,
) -> anyhow::Result<Server> {
    let raft = open_raft(config, role, wire).await?;
    let server = Server::start(raft, server_config(config, role, wire)?, stop);
    if !config.ephemeral {
        let file = server.directory().join("management.token");
        let kept = server.keep_management_token(file.clone());
        kept.with_context(|| format!("write the management token into {}", file.display()))?;
    }
    Ok(server)
}

async fn open_raft(
    config: &Config,
    role: &ServerRole,
    wire: Option<&Wire>,
) -> anyhow::Result<RaftHandle> {
    let storage = if config.ephemeral {
        Storage::Memory
    } else {
        let directory = config.data_dir.join("server");
        if let Some(wire) = wire {
            wire.reconsider(&directory).await;
        }
        Storage::Directory(directory)
    };
    let bootstrap = if role.bootstrap_expect == 1 { Bootstrap::Alone } else { Bootstrap::Wait };
    let alone = RaftConfig::in_memory();
    let transport = wire.map_or(alone.transport, Wire::transport);
    let member = cluster::member(config);
    Ok(stead_raft::open(RaftConfig { storage, member, bootstrap, transport, ..alone }).await?)
}

fn server_config(
    config: &Config,
    role: &ServerRole,
    wire: Option<&Wire>,
) -> anyhow::Result<ServerConfig> {
    let usual = ServerConfig::default();
    let (keyring, directory) = if config.ephemeral {
        (usual.keyring, config.data_dir.clone())
    } else {
        let directory = config.data_dir.join("server");
        (Keyring::new(KeyEncryptionKey::open(&directory)?), directory)
    };
    Ok(ServerConfig {
        workers: role.num_schedulers.unwrap_or(usual.workers),
        pace: role.pace,
        keep: role.keep,
        collect_every: role.collect_every.unwrap_or(usual.collect_every),
        most_nodes: usual.most_nodes,
        keyring,
        rotate_every: role.rotate_every.unwrap_or(usual.rotate_every),
        scheduler: role.scheduler.clone(),
        directory,
        issuer: role.oidc_issuer.clone(),
        has_acl: config.acl.is_some() || wire.is_some_and(Wire::remembers_acl),
        acl_reset_file: Some(config.data_dir.join("server/acl-bootstrap-reset")),
    })
}
