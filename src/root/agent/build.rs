//! Builds a running agent from its configuration, starting each part after its dependencies.

use std::fs::File;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use futures::future::OptionFuture;
use stead_client::{ClientDeps, ClientHandle, InitializedClient};
use stead_config::admin_socket::{LOCK, SOCKET};
use stead_config::{Config, ServerRole};
use stead_driver::Drivers;
use stead_http::{Context, NodeApi, Router};
use stead_image::{Store, StoreConfig};
use stead_network::port_owner;
use stead_network::types::Protocol;
use stead_raft::{Bootstrap, RaftConfig, RaftHandle, Storage, Timing};
use stead_server::secrets::{KeyEncryptionKey, Keyring};
use stead_server::{Server, ServerConfig};
use stead_sys::fs::{listen_in, try_lock_file};
use stead_sys::tasks::{CancellationToken, TaskSet, blocking};
use tokio::net::{TcpListener, UnixListener};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use super::cluster::{self, Cluster};
use super::consul_api::AgentBackend;
use super::enrollment::ensure_certificate;
pub use super::enrollment::{is_join_token, is_member};
use super::https::{self, TlsListener};
use super::node_api::LocalNodeApi;
use super::reload::Reloader;
use super::safe_defaults;
use super::self_info::AgentInfo;
use super::{data_check, features};
use stead_cluster::pki::reload::Reloading;
use stead_cluster::pki::renew;
use stead_cluster::pki::tls::Tls;
use stead_cluster::rpc::registration_status::RegistrationStatus;
use stead_cluster::takeover;
use stead_feature::{Features, StopPhase};
use stead_ingress::feature::ClientLink;

#[doc(hidden)]
pub use crate::compat::agent_build::*;

/// Maximum wait at startup for a single server to elect itself.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time the client delays its startup so that a single server can elect itself first.
const ELECTION_HEAD_START: Duration = Duration::from_millis(200);

/// A running agent.
#[derive(Debug)]
pub struct Agent {
    /// URL of the HTTP API.
    pub http_address: String,
    listener: CancellationToken,
    pub(crate) tasks: TaskSet,
    server: Option<Server>,
    client: Option<ClientHandle>,
    pub(super) reloader: Arc<Reloader>,
    pub(super) registration: RegistrationStatus,
    pub(super) features: Arc<Features>,
    mode: ShutdownMode,
    /// Parent cgroup of all tasks. Removed at shutdown if it is empty.
    cgroup_parent: Option<String>,
    /// Lock that keeps other agents out of the data directory.
    _data_dir_lock: File,
}

/// Effect of an agent's shutdown on its tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutdownMode {
    /// Tasks keep running, and the next agent reattaches to them.
    GoesOn,
    /// Tasks are stopped, and the next agent restarts them. Used when the host shuts down.
    Pauses,
    /// Tasks are stopped and their state is deleted.
    Ends,
}

impl Agent {
    /// Sets the shutdown mode. By default a persistent agent leaves its tasks running and a `-dev`
    /// agent destroys them.
    pub fn decide(&mut self, mode: ShutdownMode) {
        self.mode = mode;
    }

    /// Stops all parts in reverse startup order.
    pub async fn shutdown(mut self, grace: Duration) {
        self.listener.cancel();
        self.server.iter().for_each(Server::suspend_node_expiry);
        if let Some(server) = &self.server {
            server.retire(|_| true).await;
        }
        if self.mode != ShutdownMode::GoesOn {
            if let Some(client) = &mut self.client {
                client.stop_tasks().await;
            }
            self.features.stop(StopPhase::BeforeCleanup).await;
        }
        match (self.mode, self.client.take()) {
            (ShutdownMode::GoesOn, client) => self.client = client,
            (ShutdownMode::Pauses, Some(client)) => client.halt().await,
            (ShutdownMode::Ends, Some(client)) => client.destroy().await,
            (_, None) => {}
        }
        if self.mode != ShutdownMode::GoesOn {
            self.features.stop(StopPhase::AfterTasks).await;
        }
        if self.mode == ShutdownMode::Ends {
            self.features.stop(StopPhase::Leaving).await;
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
            // The closure cannot fail, so there is no error to report.
            removed.await.unwrap_or_default();
        }
        if !self.tasks.shutdown(grace).await {
            tracing::warn!("some background tasks did not stop within the shutdown grace period");
        }
    }
}

/// Returns the RPC bind address, or `None` if the agent does not accept RPC connections.
pub(crate) fn rpc_address(config: &Config) -> Option<IpAddr> {
    (config.server.is_some() && config.tls.is_some()).then_some(config.rpc_bind)
}

/// Builds and starts an agent. On failure, nothing is left running.
pub async fn build(config: Config, stop: &CancellationToken) -> anyhow::Result<Agent> {
    Box::pin(build_extended(config, stead_config::Extensions::default(), stop)).await
}

/// Like [`build`], with the settings that [`Config`] has no field for.
pub async fn build_extended(
    mut config: Config,
    extensions: stead_config::Extensions,
    stop: &CancellationToken,
) -> anyhow::Result<Agent> {
    let tasks = TaskSet::new("agent", stop);
    // Bind and lock first, so that a second agent on the same address or data directory fails
    // early.
    let listeners = listen(&config.http_bind, config.http_port, &config.data_dir).await?;
    let rpc_listeners = listen_for_rpc(&config).await?;
    let data_dir_lock = data_dir_lock(&config)?;
    let claim = establish_identity(&mut config, &tasks).await?;
    let https = https::acceptor(&config)?;
    let cluster = open_cluster(&config, &tasks)?;
    Box::pin(stead_mesh::feature::restore(&features::mesh_config(&config))).await;
    let preparing = prepare(&config, &extensions, claim, &data_dir_lock, &tasks)?;
    let timing = Timing::with_multiplier(extensions.raft_multiplier);
    let start = |role| start_server(&config, role, timing, cluster.as_ref(), stop);
    let server = OptionFuture::from(config.server.as_ref().map(start)).await.transpose()?;
    let link = Arc::new(ClientLink::default());
    let (node, mut client) =
        start_client(preparing, server.as_ref(), cluster.as_ref(), &link, stop).await?;
    let member = cluster.as_ref().zip(server.as_ref());
    let membership = member.map(|(it, server)| it.membership(&config, server)).transpose()?;
    let reloader =
        Reloader::new(&config, extensions.ingress, node.clone(), https.clone(), cluster.as_ref());
    let others = cluster.as_ref().map(|it| it.forwarder(server.as_ref(), membership.clone()));
    let cx = features::context(&config, server.clone(), node.clone(), others.clone(), &tasks);
    let (features, ingress, users, connect) = features::assemble(&cx, &config, &reloader);
    link.connect(&ingress);
    let facts = AgentInfo::new(config.clone(), server.as_ref(), &reloader, &features);
    let routes = stead_http::router(Context {
        server: server.clone(),
        watch: server.as_ref().map(|server| server.watch().clone()),
        local: node.clone().map(|node| node_api(node, &config, &tasks)),
        others: others.clone(),
        facts: Arc::new(facts),
        acl: config.acl,
    });
    features.start(&cx, routes.clone());
    if let Some(cluster) = &cluster {
        cluster.spawn_cert_renewer(&config, membership.as_ref());
        if let Some((server, membership)) = server.as_ref().zip(membership) {
            cluster.spawn_membership(&config, server, &membership);
            cluster.serve_rpc(server, membership, rpc_listeners, &routes, &features);
        }
        if let Some(node) = &node {
            cluster.dial_servers(node, server.as_ref(), &routes);
        }
    }
    wait_for_own_election(server.as_ref()).await;
    server.iter().for_each(Server::resume_node_expiry);
    serve_task_sockets(client.as_mut(), &routes, &tasks);
    let listener = stop.child_token();
    let backend = AgentBackend::new(server.clone(), node, others, routes.clone(), connect);
    backend.serve(&config, &tasks, &listener);
    super::consul_advertise::spawn(&config, &tasks, &listener);
    let public = super::ui::mount(routes.clone(), &config, &ingress, users, &tasks, &listener);
    let public = stead_http::with_headers(public, &config.process.response_headers);
    serve(&public, listeners, https.as_ref(), &tasks, &listener);
    serve_admin_socket(&config, routes, server.clone(), &tasks, &listener)?;
    Ok(Agent {
        http_address: config.http_url(),
        listener,
        tasks,
        server,
        client,
        reloader,
        registration: cluster.as_ref().map(Cluster::registration).unwrap_or_default(),
        features,
        mode: if config.ephemeral { ShutdownMode::Ends } else { ShutdownMode::GoesOn },
        cgroup_parent: config.client.map(|role| role.node.cgroup_parent),
        _data_dir_lock: data_dir_lock,
    })
}

/// Checks the data directory, and obtains the agent's certificate. Returns the machine's claim.
async fn establish_identity(
    config: &mut Config,
    tasks: &TaskSet,
) -> anyhow::Result<Option<String>> {
    let claim = super::machine::bind(config)?;
    data_check::log_missing_files(config);
    cluster::extend_join_addresses(config);
    if let Some(files) = config.tls.as_ref().filter(|files| files.is_own) {
        ensure_certificate(config, files, tasks).await?;
        if stead_cluster::pki::enroll::has_closed_web_ports(files) {
            config.close_default_ports();
        }
    }
    Ok(claim)
}

fn serve_task_sockets(client: Option<&mut ClientHandle>, routes: &Router, tasks: &TaskSet) {
    if let Some(sockets) = client.and_then(ClientHandle::task_sockets) {
        tasks.spawn("task api", stead_http::serve_tasks(routes.clone(), sockets, tasks.clone()));
    }
}

fn open_cluster(config: &Config, tasks: &TaskSet) -> anyhow::Result<Option<Cluster>> {
    let is_server = config.server.is_some();
    let tls = config.tls.as_ref().map(|files| Tls::load(files, &config.region, is_server));
    Ok(tls.transpose()?.map(|tls| Cluster::new(config, tls, tasks.clone())))
}

/// Checks that the configured certificates load. Skips certificates from the built-in CA, which may
/// not exist yet.
pub(crate) fn check_certificates(config: &Config) -> anyhow::Result<()> {
    https::acceptor(config)?;
    if let Some(files) = config.tls.as_ref().filter(|files| !files.is_own) {
        Tls::load(files, &config.region, config.server.is_some())?;
    }
    Ok(())
}

/// Returns a warning for each operator-supplied certificate that has expired or expires soon.
/// Certificates from the built-in CA are renewed automatically.
pub(crate) fn certificate_expiry_warnings(config: &Config) -> Vec<String> {
    const EXPIRY_WARNING_PERIOD: Duration = Duration::from_hours(14 * 24);
    let https = config.https.as_ref().map(|files| &files.cert);
    let rpc = config.tls.as_ref().filter(|files| !files.is_own).map(|files| &files.cert);
    let expiry_warning = |cert: &PathBuf| {
        // An unreadable certificate is reported when it is loaded.
        let left = renew::time_left(cert)?;
        let when = match left.as_secs() / (24 * 60 * 60) {
            _ if left >= EXPIRY_WARNING_PERIOD => return None,
            _ if left.is_zero() => "has expired".to_owned(),
            days => format!("expires in {days} days"),
        };
        Some(format!(
            "TLS certificate `{}` {when}; hint: replace the file; the agent reloads it \
             without a restart",
            cert.display()
        ))
    };
    https.into_iter().chain(rpc).filter_map(expiry_warning).collect()
}

/// Creates the data directory if needed and locks it. Two servers would corrupt a shared Raft log.
fn data_dir_lock(config: &Config) -> anyhow::Result<File> {
    super::recovery::ensure_complete(&config.data_dir)?;
    create_data_dir(config)?;
    safe_defaults::mark_if_new(&config.data_dir)
        .with_context(|| format!("failed to write to {}", config.data_dir.display()))?;
    let path = config.data_dir.join(LOCK);
    let lock =
        try_lock_file(&path).with_context(|| format!("failed to lock {}", path.display()))?;
    lock.with_context(|| {
        let pid = std::fs::read_to_string(&path).unwrap_or_default();
        let data_dir = config.data_dir.display();
        format!(
            "another agent (pid {pid}) is using the data directory {data_dir}; hint: stop it, or \
         choose another directory with -data-dir"
        )
    })
}

fn node_api(
    node: stead_client::ClientEndpoint,
    config: &Config,
    tasks: &TaskSet,
) -> Arc<dyn NodeApi> {
    let config = config.client.as_ref().map(|role| &role.node);
    Arc::new(LocalNodeApi::new(node, tasks.clone(), config))
}

/// Waits until a single server leads. Early requests stay in the listen backlog meanwhile, so that
/// they do not read state that lags the log. A server with peers cannot bound that wait.
async fn wait_for_own_election(server: Option<&Server>) {
    if let Some(server) = server.filter(|server| is_single_server(server))
        && !server.wait_until_leading(ELECTION_TIMEOUT).await
    {
        tracing::warn!("server has not become leader yet");
    }
}

fn is_single_server(server: &Server) -> bool {
    server.raft().members().len() == 1
}

type ClientInit = JoinHandle<anyhow::Result<InitializedClient>>;

/// Fingerprints the host in the background while the server opens its state. The thread shares the
/// data directory lock, so the next agent waits for it too.
fn prepare(
    config: &Config,
    extensions: &stead_config::Extensions,
    claim: Option<String>,
    data_dir_lock: &File,
    tasks: &TaskSet,
) -> anyhow::Result<Option<ClientInit>> {
    let Some(role) = config.client.clone() else { return Ok(None) };
    stead_client::halt::units::spawn(&role.node, tasks);
    let lock = data_dir_lock.try_clone().context("failed to duplicate the data directory lock")?;
    let images = config.data_dir.join("images");
    let is_relaxed = safe_defaults::predates_data_rules(&config.data_dir);
    let default = safe_defaults::includes_data_rules(config)
        .then(|| (stead_project::user_namespace::DEFAULT_ATTRIBUTE.to_owned(), "true".to_owned()));
    let filters_ports = extensions.filter_undeclared_ports.unwrap_or(!is_relaxed);
    let socket = extensions
        .docker_api
        .map(|it| (stead_model::docker_socket::NODE_ATTRIBUTE.to_owned(), it.to_string()));
    let plugins = extensions.plugins.clone();
    let work = move || {
        let _lock = lock;
        let store = StoreConfig { registry: role.registry, ..StoreConfig::default() };
        let images = Some(Store::open_with(&images, store, role.registry_sources)?);
        let parts = ClientDeps { drivers: Drivers::with_plugins(role.drivers, plugins), images };
        let client = InitializedClient::new(role.node, parts)?.with_relaxed_disks(is_relaxed);
        Ok(client
            .filtering_undeclared_ports(filters_ports)
            .with_attributes(default.into_iter().chain(socket))
            .with_attributes(claim.map(|it| (takeover::CLAIM.to_owned(), it))))
    };
    Ok(Some(tokio::task::spawn_blocking(work)))
}

async fn start_client(
    preparing: Option<ClientInit>,
    server: Option<&Server>,
    cluster: Option<&Cluster>,
    ingress: &Arc<ClientLink>,
    stop: &CancellationToken,
) -> anyhow::Result<(Option<stead_client::ClientEndpoint>, Option<ClientHandle>)> {
    let Some(preparing) = preparing else { return Ok((None, None)) };
    let upstream = cluster::upstream(server, cluster)?;
    let prepared = preparing.await.context("failed to fingerprint the host")??;
    let prepared = prepared.with_ingress(Arc::<ClientLink>::clone(ingress));
    if let Some(server) = server.filter(|server| is_single_server(server)) {
        // Reattaching to tasks is CPU-heavy and every request needs a leader, so let the election
        // finish first.
        server.wait_until_leading(ELECTION_HEAD_START).await;
    }
    let (node, running) =
        Box::pin(stead_client::ClientEndpoint::start(prepared, upstream, stop)).await?;
    Ok((Some(node), Some(running)))
}

fn serve(
    routes: &Router,
    listeners: Vec<TcpListener>,
    tls: Option<&Arc<Reloading<TlsAcceptor>>>,
    tasks: &TaskSet,
    stop: &CancellationToken,
) {
    for listener in listeners {
        let (routes, stop) = (routes.clone(), stop.clone());
        match tls {
            None => tasks.spawn("http", stead_http::serve(listener, routes, stop)),
            Some(tls) => {
                let tls_listener = TlsListener(listener, Arc::clone(tls));
                tasks.spawn("https", stead_http::serve(tls_listener, routes, stop));
            }
        }
    }
}

fn serve_admin_socket(
    config: &Config,
    routes: Router,
    server: Option<Server>,
    tasks: &TaskSet,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let socket = admin_listener(&config.data_dir)?;
    let uid = stead_config::admin_socket::share(config);
    match (uid != 0).then(|| bind_user_socket(uid, config.http_port)) {
        Some(Ok(second)) => {
            let (routes, server, stop) = (routes.clone(), server.clone(), stop.clone());
            let serving = stead_http::serve_host_admin_socket(uid, routes, second, server, stop);
            let dir = UserSocketDir(stead_config::admin_socket::user_dir(uid, config.http_port));
            tasks.spawn("admin user http", async move {
                serving.await;
                drop(dir);
            });
        }
        Some(Err(error)) => tracing::warn!(%error, "failed to create the socket of acl.admin_user"),
        None => {}
    }
    let serving = stead_http::serve_admin_socket_for(uid, routes, socket, server, stop.clone());
    tasks.spawn("admin http", serving);
    Ok(())
}

/// Removes the directory of the admin user's socket when it is dropped.
struct UserSocketDir(PathBuf);

impl Drop for UserSocketDir {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
        // This fails while another agent has a socket there.
        drop(self.0.parent().map(std::fs::remove_dir));
    }
}

fn bind_user_socket(uid: u32, http_port: u16) -> std::io::Result<UnixListener> {
    use std::os::unix::fs::DirBuilderExt as _;
    let dir = stead_config::admin_socket::user_dir(uid, http_port);
    std::fs::DirBuilder::new().recursive(true).mode(0o755).create(&dir)?;
    let listener = bind_admin_socket(&dir)?;
    std::os::unix::fs::lchown(dir.join(SOCKET), Some(uid), None).map(|()| listener)
}

fn admin_listener(data_dir: &Path) -> anyhow::Result<UnixListener> {
    bind_admin_socket(data_dir)
        .with_context(|| format!("failed to listen on {}", data_dir.join(SOCKET).display()))
}

/// Binds the root-only API socket, replacing a stale one from an earlier agent.
fn bind_admin_socket(data_dir: &Path) -> std::io::Result<UnixListener> {
    use std::os::unix::fs::PermissionsExt as _;
    let path = data_dir.join(SOCKET);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let listener = listen_in(File::open(data_dir)?, SOCKET)?;
    // Connections made before the mode is set are still subject to the peer credential check.
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

async fn listen_for_rpc(config: &Config) -> anyhow::Result<Vec<TcpListener>> {
    listen(rpc_address(config).as_slice(), config.rpc_port, &config.data_dir).await
}

async fn listen(ips: &[IpAddr], port: u16, data_dir: &Path) -> anyhow::Result<Vec<TcpListener>> {
    let mut listeners = Vec::new();
    for ip in ips {
        let address = SocketAddr::new(*ip, port);
        let listener = match super::late_address::listen(address, data_dir).await {
            Ok(listener) => listener,
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
                let owner = port_owner::find(Protocol::Tcp, *ip, port);
                bail!("failed to listen on {address}: the port is in use by {owner}");
            }
            Err(error) => {
                return Err(error).with_context(|| format!("failed to listen on {address}"));
            }
        };
        listeners.push(listener);
    }
    Ok(listeners)
}

/// Creates the data directory with mode 0711, so that task users can reach their own directories.
fn create_data_dir(config: &Config) -> anyhow::Result<()> {
    use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
    if config.data_dir == Path::new(stead_config::DATA_DIR) {
        // The directory may exist with another mode, as a mount point or from `setup -join`.
        drop(std::fs::set_permissions(&config.data_dir, std::fs::Permissions::from_mode(0o711)));
    }
    std::fs::DirBuilder::new()
        // A `-dev` directory is in the shared temporary directory, where another user could have
        // created it first. It must not exist yet.
        .recursive(!config.ephemeral)
        .mode(0o711)
        .create(&config.data_dir)
        .with_context(|| format!("failed to create directory {}", config.data_dir.display()))
}

async fn start_server(
    config: &Config,
    role: &ServerRole,
    timing: Timing,
    cluster: Option<&Cluster>,
    stop: &CancellationToken,
) -> anyhow::Result<Server> {
    let raft = open_raft(config, role, timing, cluster).await?;
    let server = Server::start(raft, server_config(config, role, cluster)?, stop);
    server.suspend_node_expiry();
    if !safe_defaults::includes_data_rules(config) {
        server.relax_volume_rules();
    }
    if !config.ephemeral {
        data_check::log_lost_key(server.directory(), &server.state());
        let file = server.directory().join("management.token");
        let written = server.keep_management_token(file.clone());
        written.with_context(|| {
            format!("failed to write the management token to {}", file.display())
        })?;
    }
    Ok(server)
}

async fn open_raft(
    config: &Config,
    role: &ServerRole,
    timing: Timing,
    cluster: Option<&Cluster>,
) -> anyhow::Result<RaftHandle> {
    let storage = if config.ephemeral {
        Storage::Memory
    } else {
        let directory = config.data_dir.join("server");
        if let Some(cluster) = cluster {
            cluster.recheck_recovery(&directory).await;
        }
        Storage::Directory(directory)
    };
    let bootstrap = if role.bootstrap_expect == 1 { Bootstrap::Alone } else { Bootstrap::Wait };
    let defaults = RaftConfig::in_memory();
    let transport = cluster.map_or(defaults.transport, Cluster::transport);
    let member = cluster::member(config);
    let config = RaftConfig { storage, member, bootstrap, timing, transport, ..defaults };
    Ok(stead_raft::open(config).await?)
}

fn server_config(
    config: &Config,
    role: &ServerRole,
    cluster: Option<&Cluster>,
) -> anyhow::Result<ServerConfig> {
    let defaults = ServerConfig::default();
    let (keyring, directory) = if config.ephemeral {
        (defaults.keyring, config.data_dir.clone())
    } else {
        let directory = config.data_dir.join("server");
        (Keyring::new(KeyEncryptionKey::open(&directory)?), directory)
    };
    Ok(ServerConfig {
        workers: role.num_schedulers.unwrap_or(defaults.workers),
        pace: role.pace,
        keep: role.keep,
        collect_every: role.collect_every.unwrap_or(defaults.collect_every),
        most_nodes: defaults.most_nodes,
        keyring,
        rotate_every: role.rotate_every.unwrap_or(defaults.rotate_every),
        scheduler: role.scheduler.clone(),
        tracked_versions: config.tracked_versions,
        directory,
        consul_task_identity: config.consul.task_login.identity.clone(),
        consul_service_identity: config.consul.service_login.identity.clone(),
        issuer: role.oidc_issuer.clone(),
        has_acl: config.acl.is_some() || cluster.is_some_and(Cluster::servers_have_acl),
        safe_defaults: config.safe_defaults,
        vault: config.vault.server.clone(),
        acl_reset_file: Some(config.data_dir.join("server/acl-bootstrap-reset")),
    })
}
