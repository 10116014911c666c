//! Resolves the settings of dynamic host volumes.
//! Pure: no I/O, clock or randomness.

use std::path::PathBuf;

use stead_client::volume::host::HostVolumeSettings;
use stead_model::Nanos;

use super::error::Result;
use super::settings::Settings;

pub(super) fn resolve(s: &Settings, default: HostVolumeSettings) -> Result<HostVolumeSettings> {
    const TIMEOUT: &str = "client.host_volume_plugin_timeout";
    let dir = |name: &str, default: PathBuf| match s.text(name).filter(|text| !text.is_empty()) {
        None => Ok(default),
        Some(text) if text.starts_with('/') => Ok(PathBuf::from(text)),
        Some(_) => Err(s.invalid(name, "expected an absolute path")),
    };
    let plugin_timeout = s.duration(TIMEOUT)?.map_or(default.plugin_timeout, Nanos::to_std);
    let max = HostVolumeSettings::MAX_PLUGIN_TIMEOUT;
    if plugin_timeout.is_zero() || plugin_timeout > max {
        return Err(s.invalid(TIMEOUT, &format!("expected more than 0s and at most {max:?}")));
    }
    Ok(HostVolumeSettings {
        dir: dir("client.host_volumes_dir", default.dir)?,
        plugin_dir: dir("client.host_volume_plugin_dir", default.plugin_dir)?,
        plugin_timeout,
    })
}
