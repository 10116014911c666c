//! The images of the services, in a real registry. They share one layer, so an update pulls only a
//! configuration.

use std::process::Command;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::{Map, Value, json};
use stead_testkit::lab::succeed;

use super::apps::{Kind, SERVICES, stores_of};
use super::registry::{publish, upload_layer};
use crate::image::registry::Registry;

/// The app, busybox, and `sqlite3` with its libraries.
static LAYER: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut archive = tar::Builder::new(Vec::new());
    let mut add = |path: &str, data: &[u8]| {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o755);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        header.set_size(data.len() as u64);
        archive.append_data(&mut header, &path[1..], data).unwrap();
    };
    add("/app.sh", include_bytes!("app.sh"));
    add("/bin/sh", &std::fs::read("/bin/busybox").unwrap());
    let libraries = succeed(Command::new("ldd").arg("/usr/bin/sqlite3"));
    let libraries = libraries.split_whitespace().filter(|word| word.starts_with('/'));
    for path in libraries.chain(["/usr/bin/sqlite3"]) {
        add(path, &std::fs::read(path).unwrap());
    }
    archive.into_inner().unwrap()
});

pub(super) struct Images {
    pub(super) registry: Registry,
    /// The descriptor of [`LAYER`].
    layer: Value,
    builds: AtomicU32,
}

impl Images {
    /// Starts a registry on `ip`, with a good image of each service.
    pub(super) fn start(ip: &str) -> Self {
        let registry = Registry::start_on(ip, None).unwrap();
        let layer = upload_layer(&registry, &LAYER);
        let images = Self { registry, layer, builds: AtomicU32::new(0) };
        for (service, _) in SERVICES {
            images.push(service, "good");
        }
        images
    }

    /// Points the service's tag at a new image. `version` is `good` or `bad`.
    pub(super) fn push(&self, service: &str, version: &str) {
        self.push_build(service, version, self.builds.fetch_add(1, Ordering::Relaxed));
    }

    /// Like [`Self::push`]. The same arguments give the same digest.
    pub(super) fn push_build(&self, service: &str, version: &str, build: u32) {
        let mut command = vec!["/bin/sh", "/app.sh", service, version];
        command.extend(stores_of(service).map(|it| it.target));
        let volumes = stores_of(service).filter(|it| it.kind == Kind::Image);
        let volumes: Map<_, _> = volumes.map(|it| (it.target.to_owned(), json!({}))).collect();
        let build = format!("BUILD={build}");
        let config =
            json!({"Env": ["PATH=/bin:/usr/bin", build], "Cmd": command, "Volumes": volumes});
        publish(&self.registry, &format!("app:{service}"), &[&self.layer], &config);
    }
}
