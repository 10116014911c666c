//! Resolves the blocks of the `java`, `qemu` and `containerd-driver` plugins.
//!
//! Earlier releases ignored these blocks. An invalid value therefore disables its driver with a
//! warning, and no setting grants anything without `enabled = true`, which Nomad's `java` and
//! `qemu` blocks do not have.
//!
//! Pure: no I/O, clock or randomness.

use std::path::PathBuf;

use serde_json::Value;
use stead_driver::plugins::{JavaSettings, PluginSettings, QemuSettings};
use stead_model::task::CONTAINERD;

use super::lenient::{self, Lenient};
use super::settings::Settings;

/// Like [`resolve`], without the warnings and disabled drivers, which are part of the `Config`.
pub(super) fn read(settings: &Settings) -> PluginSettings {
    let warnings = &mut Vec::new();
    resolve(&mut Lenient { settings, safe_defaults: true, warnings }, &mut Vec::new())
}

/// Returns the settings, and adds the disabled drivers to `hidden`.
pub(super) fn resolve(s: &mut Lenient<'_>, hidden: &mut Vec<String>) -> PluginSettings {
    let mut all = PluginSettings::default();
    java(&mut Block { s, hidden, plugin: "java", driver: "java" }, &mut all.java);
    qemu(&mut Block { s, hidden, plugin: "qemu", driver: "qemu" }, &mut all.qemu);
    let written = ["docker", "container"]
        .into_iter()
        .find_map(|name| s.settings.nested(&format!("plugin.{name}.config.allow_privileged")));
    all.docker_denies_privileged = written.is_some_and(|it| lenient::flag(&it) != Some(true));
    for plugin in [CONTAINERD, "nomad-driver-containerd"] {
        let block = &mut Block { s, hidden, plugin, driver: CONTAINERD };
        block.is_enabled();
        // Tasks must not lose the sandbox of another runtime, such as gVisor.
        block.read("containerd_runtime", "a version of runc", |value| {
            let name = value.as_str()?;
            (name.contains(".runc.") || name == "io.containerd.runtime.v1.linux").then_some(())
        });
        all.containerd_denies_privileged |=
            block.read("allow_privileged", "true or false", lenient::flag) == Some(false);
    }
    all
}

fn java(block: &mut Block<'_, '_>, java: &mut JavaSettings) {
    java.is_explicit = block.is_enabled();
    // The driver takes an empty list for the default capabilities.
    java.allow_caps = block
        .list("allow_caps")
        .map(|caps| if caps.is_empty() { vec![String::new()] } else { caps });
    for key in ["pid_mode", "ipc_mode"] {
        let mode = block.read(&format!("default_{key}"), "`private` or `host`", |value| {
            lenient::text(value).filter(|mode| matches!(mode.as_str(), "private" | "host"))
        });
        java.host_modes.extend(mode.filter(|mode| mode == "host").map(|_| key.to_owned()));
    }
    if !java.is_explicit && *java != JavaSettings::default() {
        block.needs_enabled("tasks get no more than `exec` tasks");
    }
}

fn qemu(block: &mut Block<'_, '_>, qemu: &mut QemuSettings) {
    qemu.enabled = block.is_enabled();
    let paths = block.read("image_paths", "a list of absolute paths", |value| {
        strings(value).filter(|paths| paths.iter().all(|path| path.starts_with('/')))
    });
    qemu.image_paths = paths.into_iter().flatten().map(PathBuf::from).collect();
    qemu.args_allowlist = block.list("args_allowlist").unwrap_or_default();
    qemu.emulators_allowlist = block.list("emulators_allowlist").unwrap_or_default();
    if !qemu.enabled && *qemu != QemuSettings::default() {
        block.needs_enabled("the driver is off, because its tasks can access the host");
    }
}

pub(super) fn strings(value: &Value) -> Option<Vec<String>> {
    value.as_array()?.iter().map(lenient::text).collect()
}

/// The `config` block of one plugin.
struct Block<'a, 'b> {
    s: &'a mut Lenient<'b>,
    hidden: &'a mut Vec<String>,
    plugin: &'static str,
    driver: &'static str,
}

impl Block<'_, '_> {
    fn read<T>(
        &mut self,
        key: &str,
        expected: &str,
        convert: impl FnOnce(&Value) -> Option<T>,
    ) -> Option<T> {
        let path = format!("plugin.{}.config.{key}", self.plugin);
        let converted = convert(&self.s.settings.nested(&path)?);
        if converted.is_none() {
            self.s.warn(&path, &format!("expected {expected}; the driver is disabled"));
            self.hidden.push(self.driver.to_owned());
        }
        converted
    }

    fn list(&mut self, key: &str) -> Option<Vec<String>> {
        self.read(key, "a list of strings", strings)
    }

    /// Returns whether `enabled` is true, and disables the driver if it is false.
    fn is_enabled(&mut self) -> bool {
        let enabled = self.read("enabled", "true or false", lenient::flag);
        if enabled == Some(false) {
            self.hidden.push(self.driver.to_owned());
        }
        enabled == Some(true)
    }

    fn needs_enabled(&mut self, effect: &str) {
        if self.hidden.iter().all(|name| name != self.driver) {
            let plugin = self.plugin;
            self.s
                .warnings
                .push(format!("`plugin \"{plugin}\"`: {effect}; hint: add `enabled = true`"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_of_nomad_enable_nothing_and_invalid_values_disable_their_driver() {
        let text = r#"
plugin "qemu" { config { image_paths = ["/vm"] } }
plugin "java" { config { allow_caps = "all" } }
plugin "containerd-driver" { config { containerd_runtime = "io.containerd.runsc.v1" } }
"#;
        let settings = &crate::changes::merge(&[("a.hcl".to_owned(), text.to_owned())]).unwrap();
        let (mut warnings, mut hidden) = (Vec::new(), Vec::new());
        let s = &mut Lenient { settings, safe_defaults: true, warnings: &mut warnings };
        assert!(!resolve(s, &mut hidden).qemu.enabled);
        assert_eq!(hidden, ["java", CONTAINERD]);
        assert!(warnings[1].contains("add `enabled = true`"), "{warnings:?}");
    }
}
