//! The images of the lived-in server, and the programs that they need.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use stead_testkit::{conda_program, require_program};

use super::DIR;
use super::description::App;
use super::hosts::INTERNET;
use crate::image::registry::Registry;
use crate::lifecycle::registry::{publish, upload_layer};

const ENTRYPOINT: &str = "/app/cgi-bin/app";
const PGDATA: &str = "/var/lib/postgresql/data";

/// The layers, each with its programs from outside Debian.
pub(super) type Layers = BTreeMap<&'static str, Vec<PathBuf>>;

/// Installs the programs of `apps`. Records a skip if one is unavailable.
pub(super) fn layers(apps: &[&'static App]) -> Option<Layers> {
    let names = apps.iter().flat_map(|it| &it.programs).map(String::as_str);
    let names: BTreeSet<_> = names.chain(["base"]).collect();
    let programs = |name| match name {
        "base" | "postgres" => require_program("pg_ctlcluster").then(Vec::new),
        "wireguard" => require_program("wireguard-go").then(Vec::new),
        "buildkit" if !require_program("runc") => None,
        "buildkit" => ["buildkitd", "buildctl"].into_iter().map(conda_program).collect(),
        _ => Some(vec![conda_program(name)?]),
    };
    names.into_iter().map(|name| Some((name, programs(name)?))).collect()
}

fn config(layer: &str) -> Value {
    match layer {
        "postgres" => json!({
            "Env": ["PATH=/bin", "PGHOST=/tmp", format!("PGDATA={PGDATA}")],
            "Entrypoint": [ENTRYPOINT],
            "Volumes": {PGDATA: {}},
        }),
        "wireguard" => json!({"Env": ["PATH=/bin"], "Entrypoint": ["vpn"]}),
        "buildkit" => json!({
            "Env": ["PATH=/usr/bin:/bin", "BUILDKIT_SETUP_CGROUPV2_ROOT=1"],
            "Entrypoint": ["buildkitd"],
            "Volumes": {"/var/lib/buildkit": {}},
        }),
        _ => json!({"Env": ["PATH=/bin"]}),
    }
}

pub(super) struct Images {
    pub(super) registry: Registry,
    descriptors: BTreeMap<&'static str, Value>,
}

impl Images {
    /// Starts a registry that has the image `NAME:1` for each layer.
    pub(super) fn start(lab: &Path, layers: &Layers) -> Self {
        let registry = Registry::start_on(&format!("{INTERNET}.1"), None).unwrap();
        let upload = |(name, programs): (&&'static str, _)| {
            let mut script = Command::new("bash");
            script.arg(format!("{DIR}/layer.sh")).arg(name).arg(lab.join("layers").join(name));
            let output = script.args(programs).output().unwrap();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            (*name, upload_layer(&registry, &output.stdout))
        };
        let images = Self { descriptors: layers.iter().map(upload).collect(), registry };
        for name in layers.keys() {
            images.publish(&format!("{name}:1"), name, &config(name));
        }
        images
    }

    /// Points the app's `tag` at an image that serves `version`.
    pub(super) fn push(&self, app: &App, tag: &str, version: &str) {
        let layer = app.base.as_deref().unwrap_or("base");
        let kinds: Vec<_> = app.stores.iter().map(|it| it.kind.as_str()).collect();
        let mut config = config(layer);
        config["Entrypoint"] = json!([ENTRYPOINT]);
        let values =
            [("APP", app.name.as_str()), ("VERSION", version), ("STORES", &kinds.join(" "))];
        let values = values.map(|(name, value)| format!("{name}={value}").into());
        config["Env"].as_array_mut().unwrap().extend(values);
        self.publish(&format!("apps/{}:{tag}", app.name), layer, &config);
    }

    pub(super) fn publish(&self, reference: &str, layer: &str, config: &Value) {
        let mut layers = vec![&self.descriptors["base"], &self.descriptors[layer]];
        layers.dedup();
        publish(&self.registry, reference, &layers, config);
    }
}
