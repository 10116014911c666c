//! The key `x-stead-app`. The loader's schema has its keys and types.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{GIT_LOGINS_VALUE, LOGIN_KEY, LOGIN_VALUE, MEDIA_VALUE};
use crate::project::{Extension, Project};
use crate::record::{Definition, MAIN_FILE, Source};
use crate::{Diagnostic, LoadOptions, MemoryFiles, Step};

pub const HEADER_KEY: &str = "x-stead-app";
/// Leaves time for a bad image to be withdrawn.
const MIN_IMAGE_AGE: &str = "1d";

/// Update ranges by service. `*` stands for the other services.
pub type UpdateRanges = BTreeMap<String, String>;

/// The header of an entry.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Header {
    pub name: String,
    pub description: String,
    pub documentation: String,
    pub tags: Vec<String>,
    /// `service:port`.
    pub web: String,
    /// The reason why the app needs a login in front of it.
    pub login: String,
    pub inputs: Vec<Input>,
    /// Names of the generated values.
    pub passwords: Vec<String>,
    /// Names of the values that are shown with the notes.
    pub show: Vec<String>,
    pub notes: String,
    /// Commands by service.
    pub dump: BTreeMap<String, String>,
    pub update: UpdateRanges,
    /// The paths of media libraries by service, separated by commas.
    pub media: BTreeMap<String, String>,
    /// `yes` or `no`: whether backups include `media`.
    pub back_up_media: String,
}

/// A field of the install form.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Input {
    /// Name of the value.
    pub name: String,
    pub label: String,
    pub help: String,
    /// Without one, the input is required.
    pub default: Option<String>,
}

impl Header {
    /// Reads the header of a Compose file without substituting variables.
    pub fn read(compose: &str) -> Result<Self, String> {
        let files = MemoryFiles::default().with(format!("/app/{MAIN_FILE}"), compose);
        let options = LoadOptions { directory: "/app".into(), ..LoadOptions::default() };
        let rendered =
            crate::render(&files, &options, &[], &[Step::Interpolation]).map_err(|all| {
                all.iter().find(|it| it.is_error()).map(ToString::to_string).unwrap_or_default()
            })?;
        let header = rendered.document.get(HEADER_KEY);
        Self::decode(header.ok_or_else(|| format!("the file has no `{HEADER_KEY}` key"))?)
    }

    /// Returns the header of a project that was installed from the catalog.
    pub fn of_project(definition: &Definition) -> Option<Self> {
        let Source::Catalog { .. } = definition.source else { return None };
        Self::read(definition.files.0.get(MAIN_FILE)?).ok()
    }

    /// Returns the values for the first login, with their names.
    pub fn shown<'a>(&self, definition: &'a Definition) -> Vec<(&'a str, &'a str)> {
        let values = definition.values.0.iter().filter(|(name, _)| self.show.contains(name));
        values.map(|(name, value)| (name.as_str(), value.as_str())).collect()
    }

    fn omits_media(&self) -> Result<bool, String> {
        match self.back_up_media.to_ascii_lowercase().as_str() {
            "" | "yes" | "true" => Ok(false),
            "no" | "false" => Ok(true),
            _ => Err(format!("invalid `back_up_media` or `{MEDIA_VALUE}`: expected `yes` or `no`")),
        }
    }

    fn decode(value: &Json) -> Result<Self, String> {
        stead_sys::json::from_ref(value).map_err(|error| format!("invalid `{HEADER_KEY}`: {error}"))
    }
}

/// Reads the values in which 0.4.0 and earlier have stored the logins of an app from the catalog or
/// from git.
pub(crate) fn keep_login(project: &mut Project, definition: &Definition) {
    if matches!(definition.source, Source::Catalog { .. })
        && let Some(value) = definition.values.0.get(LOGIN_VALUE)
    {
        let login =
            Extension { location: crate::Location::default(), value: value.as_str().into() };
        project.extensions.entry(LOGIN_KEY.to_owned()).or_insert(login);
    }
    let is_git = matches!(definition.source, Source::Git { .. });
    let Some(names) = definition.values.0.get(GIT_LOGINS_VALUE).filter(|_| is_git) else { return };
    for service in &mut project.services {
        // The file's own login may admit fewer people.
        let own = service.extensions.get(LOGIN_KEY).or_else(|| project.extensions.get(LOGIN_KEY));
        if own.is_none_or(|it| it.value == "false")
            && names.split(',').any(|it| it.trim() == service.name)
        {
            let login = Extension { location: service.location.clone(), value: "true".into() };
            service.extensions.insert(LOGIN_KEY.to_owned(), login);
        }
    }
}

/// Gives the services the header's exclusions, and its dumps and update ranges unless they set
/// their own.
pub(crate) fn apply(project: &mut Project) -> Result<(), Diagnostic> {
    let Some(Extension { location, value }) = project.extensions.get(HEADER_KEY) else {
        return Ok(());
    };
    let header = Header::decode(value).map_err(|text| Diagnostic::error(location, text))?;
    let mut names = header
        .dump
        .keys()
        .chain(header.media.keys())
        .chain(header.update.keys().filter(|name| *name != "*"));
    if let Some(name) = names
        .find(|name| project.service(name).is_none() && !project.disabled_services.contains(name))
    {
        let message = format!("`{HEADER_KEY}` names `{name}`, which is not a service");
        let hint = "rename or remove it under `dump`, `media` and `update`";
        return Err(Diagnostic::error(location, message).with_hint(hint));
    }
    let omits_media = header.omits_media().map_err(|text| Diagnostic::error(location, text))?;
    for service in &mut project.services {
        if let Some(paths) = header.media.get(&service.name).filter(|_| omits_media) {
            let empty = || Extension { location: location.clone(), value: Json::Array(Vec::new()) };
            match &mut service
                .extensions
                .entry("x-stead-backup-exclude".to_owned())
                .or_insert_with(empty)
                .value
            {
                Json::Array(own) => own.extend(paths.split(',').map(|it| Json::from(it.trim()))),
                Json::String(own) => own.extend([",", paths.as_str()]),
                _ => {}
            }
        }
        let is_fixed = service.key("build").is_set() || service.image.as_str().contains('@');
        let range = header.update.get(&service.name).or_else(|| header.update.get("*"));
        let range = (!is_fixed).then(|| range.map_or("digest", String::as_str));
        for (key, text) in [
            ("x-stead-backup-dump", header.dump.get(&service.name).map(String::as_str)),
            ("x-stead-auto-update", range),
            ("x-stead-auto-update-min-age", range.map(|_| MIN_IMAGE_AGE)),
            ("x-stead-auto-update-snapshot", Some("dependencies")),
        ] {
            let Some(text) = text else { continue };
            let extension = || Extension { location: location.clone(), value: text.into() };
            service.extensions.entry(key.to_owned()).or_insert_with(extension);
        }
    }
    Ok(())
}
