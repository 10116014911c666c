//! Settings from flags such as `-vault-address`, which act as a last configuration file.
//!
//! They belong to the process, so they also apply to a reload and to the checks of `doctor`.

use std::sync::OnceLock;

/// Name of the file in messages.
const FILE_NAME: &str = "command line";

/// The settings as a configuration file in JSON.
static TEXT: OnceLock<String> = OnceLock::new();

/// Sets the settings of this process. Only the first call has an effect.
pub(crate) fn set(json: String) {
    TEXT.get_or_init(|| json);
}

pub(super) fn get() -> Option<String> {
    TEXT.get().cloned()
}

/// Returns `files`, followed by the settings of the flags.
pub(super) fn after(files: &[(String, String)]) -> Vec<(String, String)> {
    files.iter().cloned().chain(get().map(|text| (FILE_NAME.to_owned(), text))).collect()
}
