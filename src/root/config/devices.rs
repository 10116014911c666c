//! Resolves the settings for GPUs and USB devices. The `plugin` blocks have the names and keys of
//! Nomad's device plugins. Pure: no I/O, clock or randomness.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Map, Value};
use stead_api::duration;
use stead_client::device::{DeviceSettings, GpuSettings, UsbSettings};

use super::error::{ConfigError, Result};
use super::settings::Settings;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Plugin {
    Nvidia,
    Dri,
    Usb,
}

impl Plugin {
    /// Nomad names a plugin after its file, which may include a platform or version.
    fn from_name(name: &str) -> Option<Self> {
        match name {
            "dri" => Some(Self::Dri),
            "nvidia-gpu" => Some(Self::Nvidia),
            "usb" => Some(Self::Usb),
            _ if name.starts_with("nomad-device-nvidia") => Some(Self::Nvidia),
            _ => name.starts_with("nomad-usb-device-plugin").then_some(Self::Usb),
        }
    }
}

/// Returns the keys of a device plugin, or none for another plugin.
pub(super) fn known_keys(plugin: &str) -> &'static [&'static str] {
    match Plugin::from_name(plugin) {
        Some(Plugin::Nvidia) => {
            &["enabled", "fingerprint_period", "ignored_gpu_ids", "shared", "shared_gpu_ids"]
        }
        Some(Plugin::Dri) => &["enabled", "ignored_gpu_ids", "shared", "shared_gpu_ids"],
        Some(Plugin::Usb) => &[
            "enabled",
            "excluded_product_ids",
            "excluded_vendor_ids",
            // Accepted without a warning: changes are noticed at once.
            "fingerprint_period",
            "included_product_ids",
            "included_vendor_ids",
            "mount_dev_nodes",
        ],
        None => &[],
    }
}

pub(super) fn resolve(s: &Settings) -> Result<DeviceSettings> {
    let mut devices = DeviceSettings::default();
    let absolute = |key: &str, path: String| match PathBuf::from(path) {
        path if path.is_absolute() => Ok(path),
        _ => Err(s.invalid(key, "expected an absolute path")),
    };
    if let Some(root) = s.text("client.device_root") {
        devices.root = absolute("client.device_root", root)?;
    }
    let key = "client.cdi_spec_dirs";
    if s.get(key).is_some() {
        let dirs = s.list(key).into_iter().map(|dir| absolute(key, dir));
        devices.cdi_spec_dirs = dirs.collect::<Result<_, _>>()?;
    }
    for (name, config) in &s.plugins() {
        let block = Block { settings: s, name, config };
        match Plugin::from_name(name) {
            Some(Plugin::Nvidia) => {
                devices.nvidia = block.gpus()?;
                devices.fingerprint_period = block.period()?.unwrap_or(devices.fingerprint_period);
            }
            Some(Plugin::Dri) => devices.dri = block.gpus()?,
            Some(Plugin::Usb) => devices.usb = block.usb()?,
            None => {}
        }
    }
    Ok(devices)
}

/// Returns `allow_runtimes` of the `docker` plugin.
pub(super) fn allow_runtimes(s: &Settings) -> Result<Vec<String>> {
    let (plugins, key) = (s.plugins(), "allow_runtimes");
    let found = ["docker", "container"].into_iter().find_map(|name| {
        let config = plugins.get(name).filter(|config| config.contains_key(key))?;
        Some(Block { settings: s, name, config })
    });
    found.map_or_else(
        || Ok(stead_driver::Settings::default().allow_runtimes),
        |block| block.texts(key),
    )
}

/// The `config` block of one plugin.
struct Block<'a> {
    settings: &'a Settings,
    name: &'a str,
    config: &'a Map<String, Value>,
}

impl Block<'_> {
    fn invalid(&self, key: &str, expected: &str) -> ConfigError {
        let path = format!("plugin.{}.config.{key}", self.name);
        self.settings.invalid(&path, &format!("expected {expected}"))
    }

    fn get(&self, key: &str) -> Option<&Value> {
        self.config.get(key).filter(|value| !value.is_null())
    }

    fn flag(&self, key: &str, default: bool) -> Result<bool> {
        let Some(value) = self.get(key) else { return Ok(default) };
        let flag = value.as_bool().or_else(|| value.as_str()?.parse().ok());
        flag.ok_or_else(|| self.invalid(key, "true or false"))
    }

    fn list<T>(
        &self,
        key: &str,
        expected: &str,
        parse: impl Fn(&Value) -> Option<T>,
    ) -> Result<Vec<T>> {
        let Some(value) = self.get(key) else { return Ok(Vec::new()) };
        let items = value.as_array().and_then(|items| items.iter().map(parse).collect());
        items.ok_or_else(|| self.invalid(key, expected))
    }

    fn texts(&self, key: &str) -> Result<Vec<String>> {
        self.list(key, "a list of strings", |item| item.as_str().map(str::to_owned))
    }

    /// A string is hexadecimal, as `lsusb` prints it.
    fn usb_ids(&self, key: &str) -> Result<Vec<u16>> {
        self.list(key, "a list of USB IDs, such as [\"1a86\"] or [6790]", |item| {
            match item.as_str() {
                Some(text) => u16::from_str_radix(text.trim_start_matches("0x"), 16).ok(),
                None => u16::try_from(item.as_u64()?).ok(),
            }
        })
    }

    fn period(&self) -> Result<Option<Duration>> {
        let key = "fingerprint_period";
        let parse = |value: &Value| {
            let period = value.as_str().and_then(|text| duration::parse(text).ok());
            let period = period.filter(|period| period.0 >= 1_000_000_000);
            period
                .map(stead_model::Nanos::to_std)
                .ok_or_else(|| self.invalid(key, "a duration of at least 1s"))
        };
        self.get(key).map(parse).transpose()
    }

    fn gpus(&self) -> Result<GpuSettings> {
        Ok(GpuSettings {
            is_disabled: !self.flag("enabled", true)?,
            ignored_ids: self.texts("ignored_gpu_ids")?,
            are_all_shared: self.flag("shared", false)?,
            shared_ids: self.texts("shared_gpu_ids")?,
        })
    }

    fn usb(&self) -> Result<Option<UsbSettings>> {
        let usb = UsbSettings {
            included_vendors: self.usb_ids("included_vendor_ids")?,
            excluded_vendors: self.usb_ids("excluded_vendor_ids")?,
            included_products: self.usb_ids("included_product_ids")?,
            excluded_products: self.usb_ids("excluded_product_ids")?,
            omits_nodes: !self.flag("mount_dev_nodes", true)?,
        };
        Ok(self.flag("enabled", true)?.then_some(usb))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::resolved;

    #[test]
    fn usb_ids_are_numbers_or_hexadecimal_strings() {
        let config = "plugin \"usb\" { config { included_vendor_ids = [6790, \"10c4\", 0x0658] } }";
        let devices = resolved(config).unwrap().client.unwrap().node.devices;
        assert_eq!(devices.usb.unwrap().included_vendors, [0x1a86, 0x10c4, 0x0658]);
    }

    #[test]
    fn invalid_values_name_their_setting() {
        for (plugin, key, value) in [
            ("usb", "included_vendor_ids", "[70000]"),
            ("dri", "shared", "\"yes\""),
            ("nomad-device-nvidia", "fingerprint_period", "\"0s\""),
            ("nomad-device-nvidia", "ignored_gpu_ids", "\"GPU-a\""),
            ("docker", "allow_runtimes", "true"),
        ] {
            let config = format!("plugin \"{plugin}\" {{\nconfig {{\n{key} = {value}\n}}\n}}");
            let error = resolved(&config).unwrap_err().to_string();
            assert!(error.contains(key) && error.contains("expected"), "{error}");
        }
    }
}
