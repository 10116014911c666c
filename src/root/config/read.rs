//! Reads configuration files from disk. A directory contributes its `.hcl` and `.json` files,
//! sorted by name.

use std::path::{Path, PathBuf};

use stead_routes::extensions::SettingsExtensions;
use stead_sys::{text, text_file};

use super::error::{ConfigError, Result};

/// Maximum total size of the CAs and revocation lists, which are part of each table of the proxy.
const MAX_TLS_BYTES: usize = 4 << 20;

/// Returns the name and content of each file, in merge order.
pub fn read(paths: &[PathBuf]) -> Result<Vec<(String, String)>> {
    let mut files = Vec::new();
    for path in paths {
        let failed = |source| ConfigError::Read { path: path.clone(), source };
        if std::fs::metadata(path).map_err(failed)?.is_dir() {
            let mut found = Vec::new();
            for entry in std::fs::read_dir(path).map_err(failed)? {
                let entry = entry.map_err(failed)?.path();
                if is_config(&entry) {
                    found.push(entry);
                }
            }
            found.sort();
            for file in found {
                files.push(text(&file)?);
            }
        } else {
            files.push(text(path)?);
        }
    }
    Ok(files)
}

/// Reads the files of the ingress's TLS options. An unreadable one closes its routes, and does not
/// keep the agent from running.
pub fn tls_files(ingress: &mut SettingsExtensions) {
    let mut left = MAX_TLS_BYTES;
    for options in ingress.tls_options.values_mut() {
        for file in options.authorities.iter_mut().chain(&mut options.revocations) {
            let bytes = text_file::read_pem(&file.path).map_err(|error| error.to_string());
            file.contents = bytes.and_then(|bytes| {
                let too_large = || format!("the files exceed {} MiB in total", MAX_TLS_BYTES >> 20);
                left = left.checked_sub(bytes.len()).ok_or_else(too_large)?;
                Ok(String::from_utf8_lossy(&bytes).into_owned())
            });
        }
    }
}

fn text(path: &Path) -> Result<(String, String)> {
    let text = text_file::read(path)
        .map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    Ok((path.display().to_string(), text))
}

/// As in Nomad, editors' backup and lock files are skipped.
fn is_config(path: &Path) -> bool {
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let temporary = name.ends_with('~')
        || name.starts_with(".#")
        || (name.starts_with('#') && name.ends_with('#'));
    !temporary && path.is_file() && text::has_extension(path, &["hcl", "json"])
}
