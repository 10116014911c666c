//! Resolves the settings for image registries. Pure: no I/O, clock or randomness.

use stead_image::RegistrySources;

use super::error::ConfigError;
use super::plugin::Plugins;
use super::settings::Settings;

/// Resolves the registry mirrors and the credential helper.
pub(super) fn sources(s: &Settings, plugins: &Plugins<'_>) -> Result<RegistrySources, ConfigError> {
    let (path, mut sources) = ("client.registry_mirrors", RegistrySources::default());
    for text in s.list(path) {
        let mirror = text.parse::<stead_image::Mirror>();
        sources.mirrors.push(mirror.map_err(|error| s.invalid(path, &error.to_string()))?);
    }
    sources.credential_helper = plugins.credential_helper();
    Ok(sources)
}
