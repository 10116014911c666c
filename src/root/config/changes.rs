//! Compares two versions of the configuration files, for a reload.
//! Pure: no I/O, clock or randomness.

use super::error::Result;
use super::settings::Settings;
use super::syntax;

/// Returns the sorted paths of the settings whose values differ. Ignored settings are left out.
pub fn changed_settings(old: &[(String, String)], new: &[(String, String)]) -> Result<Vec<String>> {
    Ok(merge(old)?.differences(&merge(new)?))
}

/// Parses and merges `files`, which are in order of precedence.
pub(super) fn merge(files: &[(String, String)]) -> Result<Settings> {
    let mut settings = Settings::default();
    for (file, text) in files {
        settings.merge(syntax::parse(file, text)?)?;
    }
    Ok(settings)
}
