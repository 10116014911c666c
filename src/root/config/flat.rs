//! Lists the settings of configuration files as they are written. Pure: no I/O, clock or randomness.

use serde_json::Value;

use super::error::Result;
use super::syntax;

/// Returns the path and the last value of each setting in `files`.
pub fn settings(files: &[(String, String)]) -> Result<Vec<(Vec<String>, Value)>> {
    let mut all: Vec<(Vec<String>, Value)> = Vec::new();
    for (file, text) in files {
        for setting in syntax::parse(file, text)? {
            all.retain(|(path, _)| *path != setting.path);
            all.push((setting.path, setting.value));
        }
    }
    Ok(all)
}

/// Marks a server that `server move -retire` has stopped, and holds its IDs.
pub const RETIRED_FILE: &str = "/etc/stead/retired";
