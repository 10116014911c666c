//! The format of `server.toml`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use serde::Deserialize;

use super::hosts::Network;

pub(super) static DESCRIPTION: LazyLock<Description> = LazyLock::new(|| {
    let mut description: Description = super::read_toml("server.toml");
    for (name, app) in &mut description.apps {
        app.name.clone_from(name);
    }
    description
});

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Description {
    pub(super) settings: String,
    pub(super) preamble: String,
    pub(super) apps: BTreeMap<String, App>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct App {
    #[serde(skip)]
    pub(super) name: String,
    /// The Compose file or the job file.
    pub(super) file: String,
    pub(super) source: Source,
    /// The state in which the owner leaves the app after its first rows.
    pub(super) state: State,
    /// The app's client uses the first route.
    pub(super) routes: Vec<Route>,
    /// At most one of each kind.
    pub(super) stores: Vec<Store>,
    /// The owner's files, each as `PATH UID MODE`. The path of a directory ends with a slash.
    pub(super) paths: Vec<String>,
    /// The place of the Compose file, by default `/srv/NAME`, and the UID of its owner.
    directory: Option<String>,
    pub(super) user: u32,
    /// The apps that this one connects to.
    pub(super) needs: Vec<String>,
    /// The apps that mount the same data.
    pub(super) with: Vec<String>,
    /// The layers of `layer.sh` that the app uses. Each is also the image `{registry}/NAME:1`.
    pub(super) programs: Vec<String>,
    /// The one of these that `{image}` contains.
    pub(super) base: Option<String>,
    /// A shell command that precedes the installation.
    pub(super) before: Option<String>,
}

/// The way in which the owner installs and updates an app.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Source {
    /// A new tag in the Compose file, and `compose up`.
    #[default]
    File,
    /// `compose pull` and `compose up`.
    Latest,
    /// An edited Dockerfile, and `compose up -build`.
    Build,
    /// Like `File`, after `import docker`.
    Import,
    /// `project apply`, which the web UI's editor corresponds to.
    Pasted,
    Git,
    Job,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    #[default]
    Running,
    /// The app serves, but one of its services fails its health check.
    Unhealthy,
    Stopped,
    Down,
    Asleep,
}

impl State {
    pub(super) fn serves(self) -> bool {
        matches!(self, Self::Running | Self::Unhealthy)
    }
}

/// A domain or a published port.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Route {
    pub(super) domain: Option<String>,
    pub(super) port: Option<u16>,
    #[serde(rename = "for")]
    pub(super) audience: Audience,
    /// The service that has the route, by default `web`.
    pub(super) service: Option<String>,
}

impl Route {
    /// Returns the network from which the route's audience comes.
    pub(super) fn network(&self) -> Network {
        if self.audience == Audience::Private { Network::Tailnet } else { Network::Public }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Audience {
    Public,
    /// Everyone on the tailnet.
    Private,
    Login,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Store {
    /// `files`, `sqlite` or `postgres`.
    pub(super) kind: String,
    /// The volume or the host path.
    pub(super) name: String,
    #[serde(default)]
    pub(super) scope: Scope,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Scope {
    #[default]
    Own,
    /// Another app also mounts the store.
    Shared,
    /// The store belongs to another app, which serves it over the network.
    Remote,
    /// The job does not declare the store, so stead can only warn about it.
    Unknown,
}

impl App {
    /// Returns the app's directory, if that is on the server.
    pub(super) fn directory(&self) -> Option<String> {
        let is_local = !matches!(self.source, Source::Pasted | Source::Git | Source::Job);
        is_local.then(|| self.directory.clone().unwrap_or_else(|| format!("/srv/{}", self.name)))
    }

    pub(super) fn own_stores(&self) -> impl Iterator<Item = &Store> {
        self.stores.iter().filter(|it| it.scope == Scope::Own)
    }

    pub(super) fn mounted_stores(&self) -> impl Iterator<Item = &Store> {
        self.stores.iter().filter(|it| matches!(it.scope, Scope::Own | Scope::Shared))
    }

    pub(super) fn is_periodic(&self) -> bool {
        self.routes.is_empty()
    }

    /// Returns the names of this app and of all that are linked to it, in either direction.
    pub(super) fn group(&self) -> BTreeSet<&str> {
        let mut group = BTreeSet::from([self.name.as_str()]);
        loop {
            let before = group.len();
            for app in DESCRIPTION.apps.values() {
                let linked = app.needs.iter().chain(&app.with).chain([&app.name]);
                if linked.clone().any(|it| group.contains(it.as_str())) {
                    group.extend(linked.map(String::as_str));
                }
            }
            if group.len() == before {
                return group;
            }
        }
    }
}

pub(super) fn app(name: &str) -> &'static App {
    let apps = &DESCRIPTION.apps;
    apps.get(name)
        .unwrap_or_else(|| panic!("invalid app `{name}`: expected one of {:?}", apps.keys()))
}
