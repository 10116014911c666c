//! The parts of the settings, the routes and the table that the released types have no field for.
//!
//! A proxy of an earlier release ignores them: `compat` must list each one that restricts access.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};

use serde::{Deserialize, Serialize};

use crate::external;
use crate::front::{FrontOptions, ProxyProtocol};
use crate::routes::Routes;
use crate::settings::Settings;
use crate::table::Table;
use crate::tls_options::TlsOptions;
use crate::udp::{UdpEntryPoint, UdpRoute};
use crate::wake::Sleepers;

/// A value of a released type with its extensions. Its JSON is that of `T` with one more field.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Extended<T, E> {
    /// The released part.
    #[serde(flatten)]
    pub base: T,
    /// The rest.
    #[serde(default)]
    pub extensions: E,
}

/// The complete `ingress` block.
pub type ExtendedSettings = Extended<Settings, SettingsExtensions>;
/// Everything that follows from the settings and the tags.
pub type ExtendedRoutes = Extended<Routes, TableExtensions>;
/// Everything that one node serves.
pub type ExtendedTable = Extended<Table, TableExtensions>;

impl<T, E: Default> From<T> for Extended<T, E> {
    fn from(base: T) -> Self {
        Self { base, extensions: E::default() }
    }
}

impl<T, E> Deref for Extended<T, E> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.base
    }
}

impl<T, E> DerefMut for Extended<T, E> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.base
    }
}

impl ExtendedSettings {
    /// Returns the TCP and UDP ports of all entry points.
    pub fn ports(&self) -> impl Iterator<Item = u16> {
        let udp = self.extensions.udp.iter().map(|it| &it.base);
        self.base.entry_points.iter().chain(udp).map(|it| it.address.port())
    }
}

/// Extends [`Settings`].
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct SettingsExtensions {
    /// By the name of the entry point. One without any is left out.
    pub entry_defaults: BTreeMap<String, EntryDefaults>,
    /// The entry points of Traefik's HTTP routers that name none. Empty for all.
    pub default_entry_points: Vec<String>,
    /// The origins that forward auth in a tag may use besides services.
    pub auth_origins: Vec<String>,
    /// The UDP entry points, and the ports of HTTP/3.
    pub udp: Vec<UdpEntryPoint>,
    /// Whether only the cluster reaches the dynamic ports behind restricted routes. The default
    /// depends on the age of the data directory.
    pub protect_ports: Option<bool>,
    /// By the name of the entry point.
    pub entry_points: BTreeMap<String, EntryOptions>,
    /// By lower-case name.
    pub tls_options: BTreeMap<String, TlsOptions>,
    /// The hosts outside the cluster, by lower-case name.
    pub services: BTreeMap<String, external::Service>,
    /// `None` if a program has built the settings. They then inherit nothing from the cluster.
    #[doc(hidden)]
    pub written: Option<Written>,
}

/// The settings in a host's files, by their path below `ingress`.
#[doc(hidden)]
#[derive(Clone, PartialEq, Eq)]
pub struct Written(pub Vec<(Vec<String>, serde_json::Value)>);

/// Hides the values, which include credentials.
impl std::fmt::Debug for Written {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.iter().map(|it| it.0.join("."))).finish()
    }
}

/// The settings that an entry point gives to all its routes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EntryDefaults {
    /// Names from [`Settings::middlewares`], which run before those of a route.
    pub middlewares: Vec<String>,
    /// See [`RouteOptions::keep_slashes`].
    pub keep_slashes: bool,
}

/// Extends [`Routes`] and [`Table`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct TableExtensions {
    /// The UDP ports to listen on.
    pub udp_entry_points: Vec<UdpEntryPoint>,
    /// The UDP routes.
    pub udp: Vec<UdpRoute>,
    /// By the name of the entry point.
    pub entry_points: BTreeMap<String, EntryOptions>,
    /// By the name of the HTTP or TCP route. A route with the default options is left out.
    pub routes: BTreeMap<String, RouteOptions>,
    /// The instances and routes of jobs that may sleep. Only a table has them.
    pub sleepers: Sleepers,
    /// Time of the agent's last reload, in Unix nanoseconds. A new one restores the trust in proxies.
    pub reloaded_at: Option<i64>,
    /// By lower-case name.
    pub tls_options: BTreeMap<String, TlsOptions>,
}

/// Extends [`EntryPoint`](crate::table::EntryPoint).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct EntryOptions {
    /// The TCP proxies in front.
    pub front: FrontOptions,
}

/// Extends [`HttpRoute`](crate::table::HttpRoute) and [`TcpRoute`](crate::table::TcpRoute).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RouteOptions {
    /// Whether instances get the repeated slashes within a path.
    pub keep_slashes: bool,
    /// The header that starts each connection to an instance.
    pub proxy_protocol: Option<ProxyProtocol>,
    /// A key of [`TableExtensions::tls_options`].
    pub tls_options: Option<String>,
    /// Set if the backends come from a URL.
    pub external: Option<external::Host>,
}
