//! Loads the CDI specs of this host. They are read at each use, because a driver upgrade or a boot
//! service may write them at any time.

use std::path::PathBuf;

use stead_sys::text;

use super::cdi::{self, Edits, MAX_SPEC_BYTES, Spec};
use super::host_root::HostRoot;

/// Maximum number of spec files per directory.
const MAX_FILES: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Specs {
    /// Valid specs with their paths, in increasing precedence.
    valid: Vec<(PathBuf, Spec)>,
    /// One message for each invalid file.
    pub errors: Vec<String>,
}

impl Specs {
    pub(super) fn load(root: &HostRoot, dirs: &[PathBuf]) -> Self {
        let mut specs = Self::default();
        for dir in dirs {
            let paths = root.list(dir).into_iter().map(|name| dir.join(name));
            let paths = paths.filter(|path| text::has_extension(path, &["json", "yaml", "yml"]));
            for path in paths.take(MAX_FILES) {
                let bytes = root.read(&path, MAX_SPEC_BYTES + 1).map_err(|error| error.to_string());
                match bytes.and_then(|bytes| cdi::parse(&bytes)) {
                    Ok(spec) => specs.valid.push((path, spec)),
                    Err(error) => {
                        specs.errors.push(format!("invalid CDI spec {}: {error}", path.display()));
                    }
                }
            }
        }
        specs
    }

    pub(super) fn has_kind(&self, kind: &str) -> bool {
        self.valid.iter().any(|(_, spec)| spec.kind == kind)
    }

    /// Combines the edits of the devices with these qualified names, and of their specs.
    pub(super) fn edits(&self, names: &[impl AsRef<str>]) -> Result<Edits, String> {
        let (mut edits, mut used) = (Edits::default(), Vec::new());
        for name in names.iter().map(AsRef::as_ref) {
            let (kind, device) = name.split_once('=').unwrap_or((name, ""));
            let mut specs = self.valid.iter().rev().filter(|(_, spec)| spec.kind == kind);
            let found =
                specs.find_map(|(path, spec)| Some((path, spec, spec.devices.get(device)?)));
            let Some((path, spec, own)) = found else {
                let invalid = self.errors.first().map(|error| format!(" ({error})"));
                return Err(format!("no CDI spec defines `{name}`{}", invalid.unwrap_or_default()));
            };
            if !used.contains(&path) {
                used.push(path);
                edits.extend(&spec.common);
            }
            edits.extend(own);
            if let Some(what) = edits.unsupported.first() {
                return Err(format!(
                    "CDI spec {} needs {what}, which is not supported",
                    path.display()
                ));
            }
        }
        Ok(edits)
    }
}
