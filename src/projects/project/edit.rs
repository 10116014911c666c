//! Applies an edit to a definition, and checks the result.
//!
//! Pure: no I/O, clock or randomness.

use std::mem::discriminant;
use std::path::Path;
use std::str::FromStr;

use stead_compose::convert::{Domain, PublicPort};
use stead_compose::project::MountKind;
use stead_compose::record::{Definition, Edit, Problem, Source};
use stead_compose::{Diagnostic, MAX_FILE_BYTES, Project};
use stead_feature::fail;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_sys::error::ErrorKind;
use stead_sys::text::excerpt;

use crate::problem::{self, Rejection};

const MAX_DEFINITION_BYTES: usize = 8 << 20;
const MAX_FILES: usize = 1_000;
const MAX_VALUES: usize = 5_000;
const MAX_NAME_BYTES: usize = 1_024;
/// Limit of the domains, and of the public ports.
const MAX_ADDRESSES: usize = 1_000;
/// Names and extensions that a directory rarely has.
const FILE_NAMES: &str = "Caddyfile Corefile Dockerfile .env .htaccess .htpasswd htpasswd \
                          authorized_keys crontab hosts known_hosts passwd sshd_config";
const FILE_EXTENSIONS: &str = "cfg cnf conf crt env ini json key pem sh sql toml xml yaml yml";

fn invalid(text: impl Into<String>) -> NodeApiError {
    fail(ErrorKind::Invalid, text)
}

pub(crate) fn parse_all<T: FromStr<Err = String>>(list: &[String]) -> NodeApiResult<Vec<T>> {
    if list.len() > MAX_ADDRESSES || list.iter().any(|text| text.len() > MAX_NAME_BYTES) {
        return Err(invalid(format!(
            "a project may have {MAX_ADDRESSES} domains and public ports of {MAX_NAME_BYTES} bytes"
        )));
    }
    list.iter().map(|text| text.parse::<T>().map_err(invalid)).collect()
}

fn canonical<T: FromStr<Err = String> + ToString>(list: &[String]) -> NodeApiResult<Vec<String>> {
    let mut all: Vec<String> = parse_all::<T>(list)?.iter().map(ToString::to_string).collect();
    let mut seen = std::collections::BTreeSet::new();
    all.retain(|text| seen.insert(text.clone()));
    Ok(all)
}

/// Changes `definition`, and returns warnings.
pub(crate) fn apply(definition: &mut Definition, edit: &Edit) -> Result<Vec<Problem>, Rejection> {
    check_source(definition, edit)?;
    let (dotenv, warnings) =
        stead_compose::dotenv_values(edit.dotenv.reveal(), &definition.values.0)?;
    for (name, value) in dotenv.0.iter().chain(&edit.set_values.0) {
        check_value(name, value)?;
    }
    let (files, values) = (&mut definition.files.0, &mut definition.values.0);
    files.retain(|path, _| !edit.delete_files.contains(path));
    files.extend(edit.set_files.0.clone());
    values.retain(|name, _| !edit.delete_values.contains(name));
    values.extend(dotenv.0.into_iter().chain(edit.set_values.0.clone()));
    if let Some(source) = &edit.source {
        definition.source.clone_from(source);
    }
    if let Some(values) = &edit.source_values {
        definition.source_values.clone_from(values);
    }
    if let Some(settings) = &edit.settings {
        definition.settings.clone_from(settings);
    }
    if let Some(domains) = &edit.domains {
        definition.domains = canonical::<Domain>(domains)?;
    }
    if let Some(public) = &edit.public {
        definition.public = canonical::<PublicPort>(public)?;
    }
    check_limits(definition)?;
    Ok(warnings.iter().map(problem::located).collect())
}

/// The files of a directory or a repository change only from there.
fn check_source(old: &Definition, edit: &Edit) -> NodeApiResult<()> {
    let origin = match &old.source {
        Source::Pasted | Source::Catalog { .. } => return Ok(()),
        Source::Directory { path } => format!("the directory {path}"),
        Source::Git { url, .. } => format!("the repository {url}"),
    };
    let changes_files = edit.delete_files.iter().any(|path| old.files.0.contains_key(path))
        || edit.set_files.0.iter().any(|(path, text)| old.files.0.get(path) != Some(text));
    let is_from_source =
        edit.source.as_ref().is_some_and(|new| discriminant(new) == discriminant(&old.source));
    if !changes_files || is_from_source || edit.is_deployed {
        return Ok(());
    }
    Err(invalid(format!(
        "the files of this project come from {origin}; hint: change them there, or choose another \
         name for a new project"
    )))
}

/// The record lacks the mounted files and the images of another commit.
pub(crate) fn check_revert(current: &Source, wanted: &Source) -> NodeApiResult<()> {
    match (current, wanted) {
        (Source::Git { commit: now, .. }, Source::Git { commit, .. }) if now != commit => {
            Err(invalid(format!(
                "that version has the files of commit {commit:.7}; hint: deploy that commit again \
                 on the repository's page"
            )))
        }
        _ => Ok(()),
    }
}

/// Fails if the relative bind mounts of `project`, which `old` defines, would lose their data.
pub(crate) fn check_data(
    old: &Definition,
    project: Option<&Project>,
    new: &Definition,
) -> NodeApiResult<()> {
    let is_git = |it: &Definition| matches!(it.source, Source::Git { .. });
    if old.settings.directory == new.settings.directory && (is_git(old) || !is_git(new)) {
        return Ok(());
    }
    let has_data = |project: &Project| {
        let mut mounts = project.services.iter().flat_map(|service| &service.volumes);
        mounts
            .any(|it| !it.read_only && matches!(it.kind, MountKind::Bind { is_relative: true, .. }))
    };
    if project.is_some_and(|project| !has_data(project)) {
        return Ok(());
    }
    Err(invalid(
        "the project's relative bind mounts would refer to another place, and its services would \
         start without their data; hint: choose another name for a new project",
    ))
}

/// Fails if a relative bind mount of a project without a directory seems to name a missing file,
/// in whose place it would get an empty volume. The mounts of the `old` version stay.
pub(crate) fn check_files(project: &Project, old: Option<&Project>) -> Result<(), Rejection> {
    let is_file = |path: &Path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let has_extension = path.extension().and_then(|it| it.to_str());
        FILE_NAMES.split(' ').any(|known| known == name)
            || has_extension.is_some_and(|it| FILE_EXTENSIONS.split(' ').any(|known| known == it))
    };
    let before = || old.iter().flat_map(|it| &it.services).flat_map(|it| &it.volumes);
    for mount in project.services.iter().flat_map(|service| &service.volumes) {
        if let MountKind::Bind { source, is_relative: true, .. } = &mount.kind
            && (is_file(source) || is_file(Path::new(&mount.target)))
            && before().all(|other| other.kind != mount.kind)
        {
            let error =
                Diagnostic::error(&mount.location, "the project lacks the file of this mount");
            let hint = "use `configs` with `content`, or a named volume if it is a directory";
            return Err(vec![error.with_hint(hint)].into());
        }
    }
    Ok(())
}

fn check_value(name: &str, value: &str) -> NodeApiResult<()> {
    let is_allowed = |c: char| c.is_alphanumeric() || "_.-[]".contains(c);
    if !(1..=MAX_NAME_BYTES).contains(&name.len()) || !name.chars().all(is_allowed) {
        // The rest may be a value that was typed into the wrong field.
        let start = excerpt(name.split('=').next().unwrap_or_default());
        return Err(invalid(format!("invalid name `{start}`: expected letters, digits and `_`")));
    }
    if value.contains('\0') {
        return Err(invalid(format!("the value of `{name}` contains a NUL character")));
    }
    Ok(())
}

fn check_limits(definition: &Definition) -> NodeApiResult<()> {
    if definition.files.0.is_empty() {
        return Err(invalid("the project has no Compose file"));
    }
    for (path, text) in &definition.files.0 {
        if !(1..=MAX_NAME_BYTES).contains(&path.len()) || path.contains(char::is_control) {
            return Err(invalid(format!("invalid file name `{}`", excerpt(path))));
        }
        if text.len() > MAX_FILE_BYTES {
            return Err(invalid(format!("{path} is larger than {} MiB", MAX_FILE_BYTES >> 20)));
        }
    }
    if definition.settings.directory.as_ref().is_some_and(|path| !path.starts_with('/')) {
        return Err(invalid("invalid directory: expected an absolute path"));
    }
    if definition.files.0.len() > MAX_FILES
        || definition.values.0.len() > MAX_VALUES
        || serde_json::json!(definition).to_string().len() > MAX_DEFINITION_BYTES
    {
        return Err(invalid(format!(
            "a project may have {MAX_FILES} files, {MAX_VALUES} values and {} MiB; hint: keep \
             large files in a volume",
            MAX_DEFINITION_BYTES >> 20
        )));
    }
    Ok(())
}
