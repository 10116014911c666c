//! Resolves the part of the `ingress` block that [`Config`](crate::Config) has no field for.
//! Pure: no I/O, clock or randomness.

use stead_routes::extensions::{EntryOptions, ExtendedSettings, SettingsExtensions, Written};

use super::error::Result;
use super::settings::Settings;

/// Returns the extensions of `ingress`, which was resolved from the same `files`.
pub fn ingress_extensions(
    files: &[(String, String)],
    ingress: &stead_routes::Settings,
) -> Result<SettingsExtensions> {
    resolve(&super::changes::merge(files)?, ingress)
}

/// Returns the settings of the routes in `files`, as if the ingress were enabled.
#[doc(hidden)]
pub fn route_settings(files: &[(String, String)]) -> Result<ExtendedSettings> {
    let merged = super::changes::merge(files)?;
    let mut settings = ExtendedSettings::from(super::ingress::resolve(&merged)?);
    settings.extensions = resolve(&merged, &settings.base)?;
    Ok(settings)
}

pub(super) fn resolve(
    s: &Settings,
    ingress: &stead_routes::Settings,
) -> Result<SettingsExtensions> {
    let mut extensions = SettingsExtensions::default();
    extensions.written = Some(Written(s.within("ingress")));
    extensions.protect_ports = s.flag("ingress.protect_ports");
    let labels = s.blocks("ingress.entry_point");
    for entry_point in &ingress.entry_points {
        let name = &entry_point.name;
        let label = labels.iter().find(|label| label.eq_ignore_ascii_case(name)).unwrap_or(name);
        let block = format!("ingress.entry_point.{label}");
        let mut options = EntryOptions::default();
        options.front = super::ingress_front::resolve(s, &block)?;
        extensions.entry_points.insert(name.clone(), options);
    }
    extensions.udp = super::ingress_udp::resolve(s, ingress)?;
    extensions.tls_options = super::ingress_tls::resolve(s)?;
    extensions.services = super::ingress_services::resolve(s, ingress)?;
    super::ingress_middlewares::resolve(s, ingress, &mut extensions)?;
    Ok(extensions)
}
