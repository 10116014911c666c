//! The Compose projects, their services and their kinds of storage.

use serde_json::{Value, json};

/// The name of a project, and of its job.
pub(super) type App = &'static str;

/// The projects that `compose up` starts.
pub(super) const DIRECTORY_APPS: [App; 3] = ["notes", "photos", "shop"];
/// The project from git. It exists only in sequences with an action on it.
pub(super) const SITE: App = "site";
pub(super) const APPS: [App; 4] = ["notes", "photos", "shop", SITE];
/// Each service with its project. `cache` has no storage.
pub(super) const SERVICES: [(&str, App); 5] = [
    ("editor", "notes"),
    ("library", "photos"),
    ("cache", "photos"),
    ("db", "shop"),
    ("web", SITE),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Named,
    Bind,
    /// A disk that is mounted inside a bind mount.
    Nested,
    /// A `VOLUME` of the image.
    Image,
    /// A named volume that backups omit.
    Excluded,
    /// A named volume that a dump replaces in backups.
    Dumped,
    /// A bind mount of a directory of a git repository.
    Tracked,
}

/// A directory to which one service writes records.
#[derive(Debug)]
pub(super) struct Store {
    pub(super) service: &'static str,
    /// Path in the container. Its last component is unique.
    pub(super) target: &'static str,
    pub(super) kind: Kind,
}

pub(super) static STORES: [Store; 10] = [
    Store { service: "editor", target: "/pages", kind: Kind::Named },
    Store { service: "editor", target: "/sqlite", kind: Kind::Named },
    Store { service: "editor", target: "/files", kind: Kind::Bind },
    Store { service: "editor", target: "/state", kind: Kind::Image },
    Store { service: "library", target: "/albums", kind: Kind::Bind },
    Store { service: "library", target: "/albums/archive", kind: Kind::Nested },
    Store { service: "library", target: "/thumbs", kind: Kind::Excluded },
    Store { service: "db", target: "/tables", kind: Kind::Dumped },
    Store { service: "db", target: "/invoices", kind: Kind::Named },
    Store { service: "web", target: "/uploads", kind: Kind::Tracked },
];

impl Store {
    pub(super) fn name(&self) -> &'static str {
        self.target.rsplit('/').next().unwrap()
    }

    pub(super) fn app(&self) -> App {
        app_of(self.service)
    }

    /// Returns the start of its volume's name, or `None` for a host path.
    pub(super) fn volume(&self) -> Option<String> {
        match self.kind {
            Kind::Bind | Kind::Nested => None,
            Kind::Image => Some(format!("{}_{}.image-", self.app(), self.service)),
            Kind::Tracked => Some(format!("{}_git-data", self.app())),
            _ => Some(format!("{}_{}", self.app(), self.name())),
        }
    }

    /// Returns whether a restore puts its records back.
    pub(super) fn is_restored(&self) -> bool {
        !matches!(self.kind, Kind::Excluded | Kind::Dumped)
    }
}

pub(super) fn app_of(service: &str) -> App {
    SERVICES.iter().find(|it| it.0 == service).unwrap().1
}

pub(super) fn has_network(service: &str) -> bool {
    !matches!(service, "db" | "web")
}

pub(super) fn store(name: &str) -> &'static Store {
    STORES.iter().find(|it| it.name() == name).unwrap()
}

pub(super) fn stores_of(service: &str) -> impl Iterator<Item = &'static Store> {
    STORES.iter().filter(move |it| it.service == service)
}

/// Returns the Compose file of a project.
pub(super) fn compose_file(app: App, registry: &str) -> Value {
    let mut file = json!({"services": {}, "volumes": {}});
    for (name, _) in SERVICES.into_iter().filter(|it| it.1 == app) {
        let mut service = json!({
            "image": format!("{registry}/app:{name}"),
            "environment": {"MARK": "${MARK:-}"},
            "stop_grace_period": "20s",
            "deploy": {"update_config": {"monitor": "100ms"}},
            "x-stead-auto-update-observe": "2s",
        });
        if !has_network(name) {
            service["network_mode"] = "none".into();
        }
        let mut mounts = Vec::new();
        for store in stores_of(name) {
            let (volume, target) = (store.name(), store.target);
            match store.kind {
                Kind::Nested | Kind::Image => continue,
                Kind::Bind | Kind::Tracked => {
                    mounts.push(format!(".{target}:{target}"));
                    continue;
                }
                Kind::Named => {}
                Kind::Excluded => service["x-stead-backup-exclude"] = target.into(),
                Kind::Dumped => {
                    service["x-stead-backup-dump"] = format!("seq 500; cat {target}/*").into();
                    service["x-stead-backup-dump-covers"] = target.into();
                }
            }
            mounts.push(format!("{volume}:{target}"));
            file["volumes"][volume] = json!({});
        }
        service["volumes"] = mounts.into();
        file["services"][name] = service;
    }
    super::access::protect(app, &mut file);
    super::user_namespaces::configure(app, &mut file);
    file
}
