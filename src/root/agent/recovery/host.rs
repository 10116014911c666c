//! The configuration and identity of an agent, as a directory in a backup.
//!
//! ```text
//! host.json      a `Host`
//! config/        the future content of /etc/stead
//! files/<path>   the node's ID, the CA, the records of volumes, and files that the configuration names
//! ```

use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::{Component, Path, PathBuf};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use stead_client::fingerprint;
use stead_config::{Config, Options};
use stead_sys::fs::write_atomic;
use stead_sys::tree::trusted;

use crate::agent::cluster::SERVERS_FILE;
use crate::agent::{doctor, flag_settings, safe_defaults};

/// Configuration directory of the service.
const CONFIG_DIR: &str = "/etc/stead";
const DESCRIPTION: &str = "host.json";
/// Deeper directories are listed in [`Host::omitted`].
const MAX_DEPTH: usize = 8;

/// Description of the agent.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Host {
    /// Node name.
    pub name: String,
    pub hostname: String,
    /// Addresses of the host's interfaces.
    pub addresses: Vec<IpAddr>,
    pub is_server: bool,
    pub data_dir: PathBuf,
    /// Names of the images that were loaded from an archive, and so cannot be pulled.
    pub loaded_images: Vec<String>,
    /// Files that were too large or too deeply nested.
    pub omitted: Vec<PathBuf>,
}

/// Copies the configuration and identity of this process's agent into the empty directory `dir`.
/// Blocks.
pub(crate) fn stage_host(config: &Config, dir: &Path) -> io::Result<()> {
    let mut omitted = Vec::new();
    stage_config(&doctor::options().unwrap_or_default(), &dir.join("config"), &mut omitted)?;
    let files = dir.join("files");
    fs::create_dir(&files)?;
    for path in identity_paths(config)? {
        if is_normal(&path) && path.exists() && !path.starts_with(CONFIG_DIR) {
            let copy = mirror_parents(&path, &files)?;
            trusted::copy(&path, &copy, MAX_DEPTH, &mut omitted)?;
        }
    }
    let host = Host {
        name: config.name.clone(),
        hostname: nix::unistd::gethostname()?.to_string_lossy().into_owned(),
        addresses: fingerprint::addresses().iter().map(|one| one.address).collect(),
        is_server: config.server.is_some(),
        data_dir: config.data_dir.clone(),
        loaded_images: stead_image::loaded_images(&config.data_dir.join("images")),
        omitted,
    };
    write_atomic(&dir.join(DESCRIPTION), &serde_json::to_vec_pretty(&host)?, 0o600)
}

/// Returns whether `path` is absolute and has no `..`.
pub(crate) fn is_normal(path: &Path) -> bool {
    path.is_absolute() && path.components().all(|part| part != Component::ParentDir)
}

/// Writes a configuration directory that has the effect of `options`.
fn stage_config(options: &Options, dir: &Path, omitted: &mut Vec<PathBuf>) -> io::Result<()> {
    if options.config == [Path::new(CONFIG_DIR)] {
        trusted::copy(Path::new(CONFIG_DIR), dir, MAX_DEPTH, omitted)?;
    } else {
        fs::create_dir(dir)?;
        let files = stead_config::read::read(&options.config).map_err(io::Error::other)?;
        for (number, (name, text)) in files.iter().enumerate() {
            let stem = Path::new(name).file_stem().unwrap_or_default().to_string_lossy();
            write_atomic(&dir.join(format!("{number:03}-{stem}.hcl")), text.as_bytes(), 0o640)?;
        }
    }
    let flags = Some(flags_as_settings(options)).filter(|flags| *flags != json!({}));
    let texts = flag_settings::get().into_iter().chain(flags.map(|flags| format!("{flags:#}\n")));
    for (number, text) in texts.enumerate() {
        write_atomic(&dir.join(format!("zz-flags-{number}.json")), text.as_bytes(), 0o640)?;
    }
    Ok(())
}

/// Returns the flags of `stead agent` as a configuration file.
fn flags_as_settings(o: &Options) -> Value {
    let meta = o.meta.iter().filter_map(|pair| pair.split_once('='));
    let meta: Value = meta.collect();
    let servers: Vec<&String> = o.servers.iter().chain(&o.join).collect();
    let mut settings = json!({
        "data_dir": o.data_dir, "bind_addr": o.bind, "region": o.region, "name": o.node,
        "datacenter": o.datacenter, "log_level": o.log_level, "log_json": o.log_json,
        "acl": { "enabled": o.acl_enabled },
        "tls": { "rpc": !o.join.is_empty() },
        "server": {
            "enabled": o.server, "bootstrap_expect": o.bootstrap_expect,
            "retry_join": if o.client && !o.server { &[][..] } else { &o.join[..] },
        },
        "client": {
            "enabled": o.client, "alloc_dir": o.alloc_dir, "state_dir": o.state_dir,
            "node_class": o.node_class, "node_pool": o.node_pool, "meta": meta,
            "network_interface": o.network_interface, "servers": servers,
        },
    });
    remove_unset(&mut settings);
    settings
}

/// Removes the members that stand for a flag that was not given. Returns whether `value` is set.
fn remove_unset(value: &mut Value) -> bool {
    match value {
        Value::Object(members) => {
            members.retain(|_, member| remove_unset(member));
            !members.is_empty()
        }
        Value::Array(items) => !items.is_empty(),
        Value::Null | Value::Bool(false) => false,
        Value::Bool(true) | Value::Number(_) | Value::String(_) => true,
    }
}

/// Returns the files and directories that the agent cannot create again. Some may not exist.
fn identity_paths(config: &Config) -> io::Result<Vec<PathBuf>> {
    let mut paths = vec![config.data_dir.join("tls"), config.data_dir.join(safe_defaults::MARKER)];
    if config.server.is_none() {
        paths.push(config.data_dir.join(SERVERS_FILE));
    }
    if let Some(tls) = config.tls.as_ref().filter(|files| !files.is_own) {
        paths.extend([&tls.ca, &tls.cert, &tls.key].map(PathBuf::clone));
    }
    if let Some(https) = &config.https {
        paths.extend([&https.cert, &https.key].into_iter().chain(&https.clients).cloned());
    }
    let Some(client) = &config.client else { return Ok(paths) };
    let node = &client.node;
    paths.extend(["client-id", "secret-id", "bridge-subnet"].map(|name| node.state_dir.join(name)));
    paths.push(node.dynamic_volumes.plugin_dir.clone());
    paths.extend(node.web.ca_certificates.iter().chain(&client.registry.docker_config).cloned());
    match fs::read_dir(&node.dynamic_volumes.dir) {
        Ok(entries) => {
            let all = entries.flatten().map(|entry| entry.path());
            paths.extend(all.filter(|path| path.to_string_lossy().ends_with(".stead.json")));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(trusted::about(&node.dynamic_volumes.dir, &error)),
    }
    Ok(paths)
}

/// Creates the parents of `path` below `root` with their modes, and returns the path of the copy.
fn mirror_parents(path: &Path, root: &Path) -> io::Result<PathBuf> {
    let below = |path: &Path| root.join(path.strip_prefix("/").unwrap_or(path));
    let parents: Vec<&Path> = path.ancestors().skip(1).collect();
    for parent in parents.into_iter().rev() {
        trusted::create_dir_like(&below(parent), &fs::metadata(parent)?)?;
    }
    Ok(below(path))
}

/// A directory that [`stage_host`] wrote, restored from a backup.
#[derive(Debug)]
pub(crate) struct Staged {
    pub host: Host,
    dir: PathBuf,
}

impl Staged {
    pub(crate) fn open(dir: &Path) -> anyhow::Result<Self> {
        let read = || anyhow::Ok(stead_sys::json::from_slice(&fs::read(dir.join(DESCRIPTION))?)?);
        let host: Host = read().context("failed to read the node's description in the backup")?;
        anyhow::ensure!(is_normal(&host.data_dir), "invalid data directory in the backup");
        Ok(Self { host, dir: dir.to_owned() })
    }

    /// Returns the directory with the configuration files.
    pub(crate) fn config_dir(&self) -> PathBuf {
        self.dir.join("config")
    }

    /// Returns the paths of the files that [`Self::install_files`] writes.
    pub(crate) fn files(&self) -> io::Result<Vec<PathBuf>> {
        let root = self.dir.join("files");
        let (mut files, mut dirs) = (Vec::new(), vec![root.clone()]);
        while let Some(dir) = dirs.pop() {
            for entry in fs::read_dir(dir)? {
                let entry = entry?;
                if entry.file_type()?.is_dir() {
                    dirs.push(entry.path());
                } else if let Ok(relative) = entry.path().strip_prefix(&root) {
                    files.push(Path::new("/").join(relative));
                }
            }
        }
        Ok(files)
    }

    /// Writes the identity files to their original paths.
    pub(crate) fn install_files(&self) -> io::Result<()> {
        trusted::copy(&self.dir.join("files"), Path::new("/"), usize::MAX, &mut Vec::new())
    }

    /// Writes the configuration files into `dir`.
    pub(crate) fn install_config(&self, dir: &Path) -> io::Result<()> {
        trusted::copy(&self.config_dir(), dir, usize::MAX, &mut Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_given_flags_become_settings() {
        assert_eq!(flags_as_settings(&Options::default()), json!({}));
        let options = Options {
            client: true,
            meta: vec!["rack=a=1".to_owned()],
            join: vec!["10.0.0.1".to_owned()],
            join_token: Some("secret".to_owned()),
            ..Options::default()
        };
        let client = json!({"enabled": true, "meta": {"rack": "a=1"}, "servers": ["10.0.0.1"]});
        assert_eq!(flags_as_settings(&options), json!({"client": client, "tls": {"rpc": true}}));
    }
}
