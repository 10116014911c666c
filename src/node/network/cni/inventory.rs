//! Finds the node's networks and their plugins.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::join_all;
use stead_sys::sort::CollectMap as _;
use stead_sys::text::{escape_controls, has_extension};

use super::config::{self, MAX_FILE_BYTES, NetworkList};
use super::error::CniError;
use super::exec::{self, Call};
use super::{Runtime, Settings, result};

const EXTENSIONS: [&str; 3] = ["conflist", "conf", "json"];
const MAX_FILES: usize = 256;
const VERSION_TIMEOUT: Duration = Duration::from_secs(10);

/// A network that a valid file defines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The file.
    pub path: PathBuf,
    /// Its contents.
    pub config: NetworkList,
    /// The reason why the network cannot be used, with its fix.
    pub error: Option<String>,
}

/// The networks of a node, at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Inventory {
    /// Networks by name.
    pub networks: BTreeMap<String, Entry>,
    /// One error for each file that defines no network, with its path and position.
    pub invalid_files: Vec<String>,
    /// Path and change time of each installed plugin that a network needs.
    programs: BTreeMap<String, (PathBuf, i64)>,
}

/// Versions that a plugin reports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PluginVersion {
    /// Release of the program. Debian's builds have none.
    pub release: Option<String>,
    /// Versions of the specification.
    pub supported: Option<Vec<String>>,
}

impl Settings {
    /// Returns the first executable named `program`, and its change time.
    pub(super) fn locate(&self, program: &str) -> Result<(PathBuf, i64), String> {
        let executable = |dir: &PathBuf| {
            let path = dir.join(program);
            let found = path.metadata().ok()?;
            (found.is_file() && found.mode() & 0o111 != 0).then(|| (path, found.ctime()))
        };
        self.plugin_dirs.iter().find_map(executable).ok_or_else(|| {
            format!(
                "plugin `{program}` is not installed in {}; hint: install it (Debian's package is \
                 `containernetworking-plugins`), or set `client.cni_path`",
                self.search_path()
            )
        })
    }

    /// Returns the value of `CNI_PATH`.
    pub(super) fn search_path(&self) -> String {
        let dirs: Vec<_> = self.plugin_dirs.iter().map(|dir| dir.to_string_lossy()).collect();
        dirs.join(":")
    }
}

impl Inventory {
    /// Reads the configuration directory. Runs no plugin.
    pub fn scan(settings: &Settings) -> Self {
        let mut inventory = Self::default();
        let mut paths = list(&settings.config_dir).unwrap_or_else(|error| {
            inventory.reject(&settings.config_dir, &error.to_string());
            Vec::new()
        });
        if paths.len() > MAX_FILES {
            paths.truncate(MAX_FILES);
            inventory.reject(&settings.config_dir, &format!("only {MAX_FILES} files are read"));
        }
        for path in paths {
            match read(&path) {
                Ok(config) => inventory.insert(settings, path, config),
                Err(error) => inventory.reject(&path, &error),
            }
        }
        inventory
    }

    fn reject(&mut self, path: &Path, error: &str) {
        let has_position = error.starts_with(|c: char| c.is_ascii_digit());
        let text = format!("{}:{}{error}", path.display(), if has_position { "" } else { " " });
        self.invalid_files.push(escape_controls(&text, &[]).into_owned());
    }

    fn insert(&mut self, settings: &Settings, path: PathBuf, config: NetworkList) {
        if let Some(first) = self.networks.get(&config.name) {
            let (name, first) = (&config.name, first.path.display());
            let error = format!("ignored, because {first} already defines network `{name}`");
            self.reject(&path, &error);
            return;
        }
        let mut error = None;
        for program in config.programs() {
            match settings.locate(program) {
                Ok(found) => drop(self.programs.insert(program.to_owned(), found)),
                Err(missing) => error = error.or(Some(missing)),
            }
        }
        let is_socket = |path: &&str| {
            Path::new(path).metadata().is_ok_and(|found| found.file_type().is_socket())
        };
        let absent = config.dhcp_socket().filter(|path| !is_socket(path));
        let error = error.or_else(|| absent.map(no_dhcp_daemon));
        self.networks.insert(config.name.clone(), Entry { path, config, error });
    }

    /// Returns the directories in which a change can alter this inventory.
    pub fn watched_dirs(&self, settings: &Settings) -> Vec<PathBuf> {
        let mut dirs = vec![settings.config_dir.clone()];
        if !self.networks.is_empty() {
            dirs.extend(settings.plugin_dirs.iter().cloned());
        }
        let sockets = self.networks.values().filter_map(|entry| entry.config.dhcp_socket());
        dirs.extend(sockets.filter_map(|path| Some(Path::new(path).parent()?.to_owned())));
        dirs
    }

    /// Queries the versions of the plugins, and marks the networks whose version they do not
    /// support. A plugin that does not respond is assumed to support every version.
    pub async fn probe(&mut self) -> BTreeMap<String, PluginVersion> {
        let probes = self.programs.iter().map(|(name, (path, _))| query_version(name, path));
        let found = join_all(probes).await;
        let versions: BTreeMap<String, PluginVersion> =
            self.programs.keys().cloned().zip(found).collect_map();
        for entry in self.networks.values_mut().filter(|entry| entry.error.is_none()) {
            entry.error = negotiate(&mut entry.config, &versions).err();
        }
        versions
    }
}

impl Runtime {
    /// Reads the current configuration of network `name`. The DHCP daemon need not run yet.
    pub async fn load(&self, name: &str) -> Result<NetworkList, CniError> {
        let mut inventory = Inventory::scan(&self.settings);
        let Some(Entry { mut config, .. }) = inventory.networks.remove(name) else {
            let invalid = inventory.invalid_files.first().map(|error| format!(" ({error})"));
            return Err(CniError::Unavailable(format!(
                "no valid file in {} defines it{}",
                self.settings.config_dir.display(),
                invalid.unwrap_or_default()
            )));
        };
        let mut versions = BTreeMap::new();
        for program in config.programs() {
            let (path, _) = self.settings.locate(program).map_err(CniError::Unavailable)?;
            if config.versions.len() > 1 {
                versions.insert(program.to_owned(), query_version(program, &path).await);
            }
        }
        negotiate(&mut config, &versions).map_err(CniError::Unavailable)?;
        Ok(config)
    }
}

fn negotiate(
    config: &mut NetworkList,
    versions: &BTreeMap<String, PluginVersion>,
) -> Result<(), String> {
    let programs: Vec<String> = config.programs().into_iter().map(str::to_owned).collect();
    for program in programs {
        if let Some(supported) = versions.get(&program).and_then(|one| one.supported.as_ref()) {
            config.restrict_versions(&program, supported)?;
        }
    }
    Ok(())
}

async fn query_version(plugin: &str, path: &Path) -> PluginVersion {
    let input = br#"{"cniVersion":"1.1.0"}"#;
    let env = [("CNI_COMMAND", "VERSION".to_owned())];
    let call =
        Call { plugin, path, command: "VERSION", env: &env, input, timeout: VERSION_TIMEOUT };
    let Ok(output) = exec::run(call).await else { return PluginVersion::default() };
    let banner = exec::run(Call { env: &[], input: b"", ..call }).await.ok();
    PluginVersion {
        release: banner
            .and_then(|out| result::release(&out.stderr).or_else(|| result::release(&out.stdout))),
        supported: result::supported_versions(&output.stdout),
    }
}

pub(super) fn no_dhcp_daemon(socket: &str) -> String {
    format!(
        "the daemon of plugin `dhcp` does not listen at {}; hint: run `systemctl enable --now \
         cni-dhcp` on the node",
        escape_controls(socket, &[])
    )
}

/// Lists the configuration files in the order of their names. A missing directory has none.
fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let visible =
        entries.flatten().filter(|one| !one.file_name().to_string_lossy().starts_with('.'));
    let mut paths: Vec<PathBuf> = visible.map(|entry| entry.path()).collect();
    paths.retain(|path| has_extension(path, &EXTENSIONS) && !path.is_dir());
    paths.sort();
    Ok(paths)
}

fn read(path: &Path) -> Result<NetworkList, String> {
    let contents = || {
        // Opening a FIFO would block.
        if !path.metadata()?.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        let mut bytes = Vec::new();
        File::open(path)?.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    config::parse(&contents().map_err(|error| error.to_string())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_and_duplicate_files_do_not_hide_the_others() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        write("a.conflist", "{\n  // comment\n}");
        write("b.conf", r#"{"name": "lan", "type": "absent"}"#);
        write("c.json", r#"{"name": "lan", "type": "other"}"#);
        write("d.conf.bak", "x");
        let plugin_dirs = vec![dir.path().to_owned()];
        let settings =
            Settings { config_dir: dir.path().into(), plugin_dirs, ..Settings::default() };
        let inventory = Inventory::scan(&settings);
        let [syntax, duplicate] = &inventory.invalid_files[..] else { panic!("{inventory:?}") };
        assert!(syntax.contains("a.conflist:2:3: "), "{syntax}");
        assert!(duplicate.contains("c.json: ignored, because"), "{duplicate}");
        let error = inventory.networks["lan"].error.as_ref().unwrap();
        assert!(error.starts_with("plugin `absent` is not installed"), "{error}");
    }
}
