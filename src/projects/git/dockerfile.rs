//! The Compose file of a repository that has only a Dockerfile.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::json;
use stead_sys::escape::ComposeText;
use stead_view::git::ExtendedChange;

pub(crate) const NAMES: [&str; 2] = ["Dockerfile", "Containerfile"];
pub(crate) const COMPOSE_FILE: &str = ".stead-dockerfile.yaml";
const MAX_VOLUMES_BYTES: usize = 2000;

/// See [`ExtendedChange`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Settings {
    port: u16,
    volumes: BTreeSet<String>,
}

impl Settings {
    pub(crate) fn apply(&mut self, change: &ExtendedChange) -> Result<(), String> {
        self.port = change.port.unwrap_or(self.port);
        let Some(volumes) = &change.volumes else { return Ok(()) };
        if volumes.concat().len() > MAX_VOLUMES_BYTES {
            return Err("there are too many volumes; hint: list them in a Compose file".into());
        }
        let given = volumes.iter().map(|it| it.trim()).filter(|it| !it.is_empty());
        self.volumes = given.map(directory).collect::<Result<_, _>>()?;
        Ok(())
    }

    /// Returns a file with the service `web`, whose environment has all values of the app.
    pub(crate) fn compose_file(&self, dockerfile: &Path) -> String {
        // Unlike a named volume, an anonymous one keeps the data of a `VOLUME` at the same path.
        let web = json!({
            "build": { "context": ".", "dockerfile": dockerfile.to_string_lossy() },
            "restart": "unless-stopped",
            "env_file": ".env",
            "expose": (self.port != 0).then(|| self.port.to_string()).as_slice(),
            "volumes": self.volumes,
        });
        let file = json!({ "services": { "web": web } });
        ComposeText(&format!("{file:#}\n")).to_string()
    }
}

/// Returns the one spelling of a directory in the container.
fn directory(text: &str) -> Result<String, String> {
    let path: PathBuf = Path::new(text).components().collect();
    let is_plain =
        !text.contains([':', ',']) && !text.contains(" /") && path.iter().all(|it| it != "..");
    if is_plain && path.has_root() && path.parent().is_some() {
        return Ok(path.display().to_string());
    }
    Err(format!("invalid volume {text:?}: expected one folder in the container, such as /data"))
}
