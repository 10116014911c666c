//! Resolves the CNI settings of the `client` block. Pure: no I/O, clock or randomness.

use std::path::PathBuf;
use std::time::Duration;

use stead_model::Nanos;
use stead_network::cni;

use super::error::Result;
use super::settings::Settings;

const PATH: &str = "client.cni_path";
const CONFIG_DIR: &str = "client.cni_config_dir";
const TIMEOUT: &str = "client.cni_timeout";

pub(super) fn resolve(s: &Settings) -> Result<cni::Settings> {
    let mut settings = cni::Settings::default();
    let text = |key: &str| s.text(key).filter(|text| !text.is_empty());
    if let Some(list) = text(PATH) {
        let dirs = list.split(':').map(str::trim).filter(|dir| !dir.is_empty());
        settings.plugin_dirs = dirs.map(PathBuf::from).collect();
    }
    if let Some(dir) = text(CONFIG_DIR) {
        settings.config_dir = PathBuf::from(dir);
    }
    if let Some(timeout) = s.duration(TIMEOUT)?.map(Nanos::to_std) {
        if !(Duration::from_secs(1)..=Duration::from_hours(1)).contains(&timeout) {
            return Err(s.invalid(TIMEOUT, "expected a duration from 1s to 1h"));
        }
        settings.timeout = timeout;
    }
    Ok(settings)
}
