//! The agent's part of routes with a login and of the web UI's host name: it completes those routes
//! in the table, and serves the socket that the proxy calls for them.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use stead_http::Router;
use stead_routes::login_message::{AGENT_SOCKET, signing_key};
use stead_routes::middleware::Middleware;
use stead_routes::table::{EntryPoint, HttpRoute, Table};
use stead_sys::fs::listen_in;
use stead_sys::tasks::{CancellationToken, TaskSet};
use stead_ui::SiteKey;
use tokio::net::UnixListener;

use crate::feature::Ingress;
use crate::feature::feed::Feed;
use crate::feature::leader::LOGIN_PATH;

const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The reason why a route with a login, or that of the web UI, answers 503.
pub(crate) const NEEDS_ACLS: &str =
    "the route needs a login, but ACLs are disabled; hint: set `acl { enabled = true }`";

#[derive(Debug)]
pub struct Logins {
    key: SiteKey,
    /// The web UI on the agent's own address. Empty if it is disabled.
    own_ui_url: String,
    is_acl_configured: bool,
    /// Cancelled by the first route that needs the socket.
    needed: CancellationToken,
}

impl Logins {
    /// `own_ui_url` is the web UI on the agent's own address, if that is enabled.
    pub fn new(own_ui_url: Option<String>, is_acl_configured: bool) -> Self {
        Self {
            key: SiteKey::default(),
            own_ui_url: own_ui_url.unwrap_or_default(),
            is_acl_configured,
            needed: CancellationToken::new(),
        }
    }
}

/// Returns whether the route is served only while ACLs are enabled.
pub(crate) fn needs_acls(route: &HttpRoute) -> bool {
    route.middlewares.iter().any(|it| matches!(it, Middleware::Login(_) | Middleware::WebUi))
}

/// Returns the values of `Host` that name the route: with the default port, and with those of its
/// entry points. A wildcard has none, because another server may have one of its names.
fn authorities(route: &HttpRoute, entry_points: &[EntryPoint]) -> Vec<String> {
    let own = entry_points.iter().filter(|entry| route.entry_points.contains(&entry.name));
    let ports = own.map(|entry| entry.address.port()).filter(|port| ![80, 443].contains(port));
    let suffixes: Vec<String> =
        ports.map(|port| format!(":{port}")).chain([String::new()]).collect();
    let hosts = route.rule.named_hosts().into_iter().filter(|host| !host.starts_with('*'));
    hosts.flat_map(|host| suffixes.iter().map(move |suffix| format!("{host}{suffix}"))).collect()
}

impl Ingress {
    pub fn site_key(&self) -> SiteKey {
        self.logins.key.clone()
    }

    /// Returns whether ACLs are enabled on this agent or on any server.
    pub(crate) fn has_acl(&self) -> bool {
        self.logins.is_acl_configured
            || self.server.as_ref().is_some_and(stead_server::Server::has_acl)
            || self.others.as_ref().is_some_and(|others| others.have_acl())
    }

    /// Fills in the logins of `table`. Without ACLs they get no key, and so answer 503.
    pub(super) fn complete_logins(&self, table: &mut Table, feed: &Feed) {
        if !table.http.iter().any(needs_acls) {
            return;
        }
        let key = feed.variables.get(LOGIN_PATH).and_then(|items| items.get("key"));
        let key = key.filter(|key| !key.is_empty() && self.has_acl());
        self.logins.key.set(key.cloned().map(Into::into));
        self.logins.needed.cancel();

        let is_ui = |route: &&HttpRoute| route.middlewares.contains(&Middleware::WebUi);
        let ui = table.http.iter().find(is_ui).filter(|_| !self.logins.own_ui_url.is_empty());
        let ui_host = ui.and_then(|ui| authorities(ui, &table.entry_points).into_iter().next());
        let ui_url = match &ui_host {
            Some(authority) => format!("https://{authority}"),
            None => self.logins.own_ui_url.clone(),
        };
        for route in table.http.iter_mut().filter(|route| needs_acls(route)) {
            let authorities = authorities(route, &table.entry_points);
            for middleware in &mut route.middlewares {
                if let Middleware::Login(login) = middleware {
                    login.authorities.clone_from(&authorities);
                    login.ui_url.clone_from(&ui_url);
                    login.has_ui_host = ui_host.is_some();
                    login.key = key.map(|key| signing_key(key)).unwrap_or_default();
                }
            }
        }
    }

    /// Serves the proxy's calls from the first route that needs them until `stop` is cancelled.
    /// `ui` is the API with the web UI.
    pub fn serve_proxy_calls(
        self: &Arc<Self>,
        api: Router,
        ui: Router,
        tasks: &TaskSet,
        stop: CancellationToken,
    ) {
        // Without a leader no table arrives, but the proxy of the previous agent still serves the UI.
        if self.settings().ui.is_some() && self.proxy.log_dir().join(AGENT_SOCKET).exists() {
            self.logins.needed.cancel();
        }
        let ingress = Arc::clone(self);
        tasks.spawn("ingress socket", async move {
            let listening =
                listen_when(ingress.logins.needed.clone(), ingress.proxy.log_dir(), AGENT_SOCKET);
            let Some(listener) = stop.run_until_cancelled(listening).await else { return };
            let routes = stead_ui::ingress_routes(api, ui, ingress.site_key());
            let serving = Box::pin(stead_http::serve(listener, routes, stop.clone()));
            tokio::join!(serving, stop.run_until_cancelled(ingress.refresh_with_acls()));
        });
    }

    /// Rebuilds the table once another server has enabled ACLs, which changes no route.
    async fn refresh_with_acls(&self) {
        while !self.has_acl() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        self.refresh.notify_one();
    }
}

pub(super) async fn listen_when(
    needed: CancellationToken,
    dir: PathBuf,
    name: &str,
) -> UnixListener {
    needed.cancelled().await;
    loop {
        match listen(&dir, name) {
            Ok(listener) => return listener,
            Err(error) => tracing::warn!(name, %error, "ingress: failed to create a socket"),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Creates the socket in the proxy's working directory. The proxy's user can put symlinks there, so
/// the socket is prepared in the parent, which only the agent can enter.
fn listen(dir: &Path, name: &str) -> io::Result<UnixListener> {
    let temporary_name = name.replace(".sock", ".new");
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let parent = dir.parent().ok_or(io::ErrorKind::NotFound)?;
    let temporary = parent.join(&temporary_name);
    fs::remove_file(&temporary).unwrap_or_default();
    let listener = listen_in(File::open(parent)?, &temporary_name)?;
    fs::set_permissions(&temporary, fs::Permissions::from_mode(0o666))?;
    fs::rename(&temporary, dir.join(name))?;
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}
