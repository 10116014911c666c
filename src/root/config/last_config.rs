//! Keeps a copy of the configuration files that the agent last started with.
//!
//! `agent -end-tasks` uses the copy if the current files are invalid, so that a typo cannot block
//! uninstalling. Defaults would not do: they may select other roles, directories and cgroups.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use stead_sys::fs::write_atomic;

use crate::admin_socket::LOCK;
use crate::{DATA_DIR, Options};

/// Name of the copy in the data directory.
const FILE: &str = "last-config.json";

#[derive(Serialize, Deserialize)]
struct LastConfig {
    /// The `-config` arguments.
    paths: Vec<PathBuf>,
    /// Name and content of each file.
    files: Vec<(String, String)>,
}

/// Substitute for invalid configuration files.
#[derive(Debug, PartialEq, Eq)]
pub enum Fallback {
    /// The files that the agent last started with.
    Files(Vec<(String, String)>),
    /// No agent has used the data directory, so it has no tasks.
    Unused,
    /// There is no copy for these `-config` arguments.
    None,
}

/// Stores the copy, unless it is unchanged.
pub fn save(data_dir: &Path, options: &Options, files: &[(String, String)]) -> io::Result<()> {
    let copy =
        serde_json::to_vec(&LastConfig { paths: options.config.clone(), files: files.to_vec() })?;
    let path = data_dir.join(FILE);
    if fs::read(&path).is_ok_and(|stored| stored == copy) {
        return Ok(());
    }
    write_atomic(&path, &copy, 0o600)
}

/// Returns the `-config` arguments of the agent that last started with `data_dir`.
#[doc(hidden)]
pub fn paths(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(stead_sys::json::from_slice::<LastConfig>(&fs::read(data_dir.join(FILE))?)?.paths)
}

/// Finds a substitute for the invalid `files`.
pub fn fallback(options: &Options, files: &[(String, String)]) -> Fallback {
    let named = files.iter().rev().find_map(|(_, text)| scan_data_dir(text));
    let data_dir = options.data_dir.clone().or(named).unwrap_or_else(|| DATA_DIR.into());
    if !data_dir.is_absolute() {
        return Fallback::None;
    }
    if data_dir.join(LOCK).try_exists().is_ok_and(|exists| !exists) {
        return Fallback::Unused;
    }
    let copy = fs::read(data_dir.join(FILE)).unwrap_or_default();
    match stead_sys::json::from_slice::<LastConfig>(&copy) {
        Ok(copy) if copy.paths == options.config => Fallback::Files(copy.files),
        Ok(_) | Err(_) => Fallback::None,
    }
}

/// Finds the value of `data_dir` in HCL or JSON that may not parse.
fn scan_data_dir(text: &str) -> Option<PathBuf> {
    let lines = text.lines().map(str::trim_start);
    let mut settings = lines.filter(|line| !line.starts_with('#') && !line.starts_with("//"));
    settings.find_map(|line| {
        let (_, value) = line.split_once("data_dir")?;
        let value = value.trim_start_matches(['"', '=', ':', ' ', '\t']);
        Some(value.split('"').next()?.trim_end().into())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_dir_is_found_in_files_that_do_not_parse() {
        for text in [
            "# data_dir = \"/old\"\ndata_dir = \"/srv/a b\"\nclient {",
            "{\"name\": \"x\", \"data_dir\": \"/srv/a b\",,",
            "data_dir = /srv/a b",
        ] {
            assert_eq!(scan_data_dir(text), Some("/srv/a b".into()), "{text}");
        }
        assert_eq!(scan_data_dir("// data_dir = \"/old\""), None);
    }

    #[test]
    fn copy_is_used_only_for_the_same_arguments() {
        let dir = tempfile::tempdir().unwrap();
        let options = |path: &str| Options { config: vec![path.into()], ..Options::default() };
        let good = vec![("a.hcl".to_owned(), format!("data_dir = \"{}\"", dir.path().display()))];
        let broken = [("a.hcl".to_owned(), format!("{}\n}}", good[0].1))];
        assert_eq!(fallback(&options("a.hcl"), &broken), Fallback::Unused);
        let relative = [("a.hcl".to_owned(), "data_dir = \"var/lib/stead\"".to_owned())];
        assert_eq!(fallback(&options("a.hcl"), &relative), Fallback::None);
        fs::write(dir.path().join(LOCK), "").unwrap();
        assert_eq!(fallback(&options("a.hcl"), &broken), Fallback::None);
        save(dir.path(), &options("a.hcl"), &good).unwrap();
        assert_eq!(fallback(&options("b.hcl"), &broken), Fallback::None);
        assert_eq!(fallback(&options("a.hcl"), &broken), Fallback::Files(good));
    }
}
