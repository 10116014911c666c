//! Downloads an index. A web server's entries are requested when they are opened, and those of a
//! repository are cached with the list.

use std::time::Duration;

use stead_compose::catalog::{IndexSource, Listing};
use stead_feature::Context;
use stead_git::fetch::{Checkout, Remote};
use stead_sys::http_client::HttpClientConfig;
use stead_sys::{error, tasks, text};
use url::Url;

use super::cache;
use crate::dokploy::Template;
use crate::entry::{Files, MAX_FILE_BYTES, read_header};
use crate::listing::{self, Contents, Format, MAX_ENTRIES, MAX_LIST_BYTES};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const MAX_URL_BYTES: usize = 2048;
/// Maximum size of all entries of a repository.
const MAX_INDEX_BYTES: usize = 32 << 20;

/// Checks a source, and reduces the URL of a list to that of its directory.
pub(super) fn normalize(mut source: IndexSource) -> Result<IndexSource, String> {
    if source.url.len() + source.branch.len() > MAX_URL_BYTES {
        return Err(format!("the URL is longer than {MAX_URL_BYTES} bytes"));
    }
    let text = source.url.trim().trim_end_matches("/index.json").trim_end_matches("/meta.json");
    source.url = String::from(text.trim_end_matches('/'));
    let url = Url::parse(&source.url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or("invalid URL: expected one that starts with https:// or http://")?;
    if !url.username().is_empty()
        || url.password().or_else(|| url.query()).or_else(|| url.fragment()).is_some()
    {
        return Err("invalid URL: expected one without a login, `?` or `#`".to_owned());
    }
    source.is_git |= !source.branch.is_empty()
        || text::has_extension(url.path(), &["git"])
        || url.host_str() == Some("github.com");
    Ok(source)
}

async fn get(source: &IndexSource, path: &str, max_bytes: usize) -> Result<String, String> {
    let (config, url) = (HttpClientConfig::default(), format!("{}/{path}", source.url));
    let cause =
        match tokio::time::timeout(REQUEST_TIMEOUT, config.small_file(&url, max_bytes)).await {
            Ok(Ok(bytes)) => {
                return text::normalize(&bytes).map_err(|cause| format!("{path}: {cause}"));
            }
            Ok(Err(cause)) => error::chain(&cause),
            Err(_) => "the request timed out".to_owned(),
        };
    Err(format!("failed to download {path}: {cause}"))
}

/// Downloads an entry from a web server.
pub(super) async fn entry(source: &IndexSource, format: Format, id: &str) -> Result<Files, String> {
    let (compose, template) = format.paths(id);
    let mut files = Files { compose: get(source, &compose, MAX_FILE_BYTES).await?, template: None };
    if let Some(path) = template {
        files.template = Some(get(source, &path, MAX_FILE_BYTES).await?);
    }
    Ok(files)
}

/// Returns the list, and the further lines of the cache.
pub(super) async fn index(
    cx: &Context,
    source: &IndexSource,
) -> Result<(Contents, String), String> {
    if source.is_git {
        let mut remote =
            Remote { url: source.url.clone(), branch: source.branch.clone(), ..Remote::default() };
        let checkout = Box::pin(remote.fetch(cx, None)).await?;
        return tasks::blocking(move || Ok(scan(&checkout))).await.map_err(|it| it.to_string())?;
    }
    let mut errors = Vec::new();
    for format in [Format::Stead, Format::Dokploy] {
        let list = get(source, format.list_file(), MAX_LIST_BYTES).await;
        match list.and_then(|list| tasks::cpu_bound(|| Contents::parse(format, list.as_bytes()))) {
            Ok(contents) => return Ok((contents, String::new())),
            Err(error) => errors.push(error),
        }
    }
    Err(format!("{}; hint: the URL of a git repository must end in .git", errors.join("; ")))
}

fn read(checkout: &Checkout, path: &str, max_bytes: usize) -> Result<String, String> {
    let bytes = checkout.read(path, max_bytes)?.ok_or_else(|| format!("{path} does not exist"))?;
    text::normalize(&bytes).map_err(|cause| format!("{path}: {cause}"))
}

/// Returns the sorted names in a directory that end in `suffix`, without it.
fn names(checkout: &Checkout, directory: &str, suffix: &str) -> Option<Vec<String>> {
    let entries = std::fs::read_dir(checkout.resolve(directory).ok()??).ok()?.flatten();
    let names =
        entries.filter_map(|it| Some(it.file_name().to_str()?.strip_suffix(suffix)?.to_owned()));
    let mut names: Vec<String> = names.take(MAX_ENTRIES + 1).collect();
    names.sort();
    Some(names)
}

fn scan(checkout: &Checkout) -> Result<(Contents, String), String> {
    let found = names(checkout, "blueprints", "").map(|ids| (Format::Dokploy, ids));
    let found = found.or_else(|| Some((Format::Stead, names(checkout, "apps", ".yaml")?)));
    let (format, ids) = found.ok_or("the repository has no directory `apps` or `blueprints`")?;
    if ids.len() > MAX_ENTRIES {
        return Err(format!("the repository has more than {MAX_ENTRIES} entries"));
    }
    let list = read(checkout, format.list_file(), MAX_LIST_BYTES);
    let list = list.and_then(|list| Contents::parse(format, list.as_bytes())).unwrap_or_default();
    let (mut contents, mut lines, mut size) =
        (Contents { format, ..Contents::default() }, String::new(), 0);
    for id in &ids {
        let described = read_files(checkout, format, id).and_then(|files| {
            let line = cache::line(id, &files);
            size += line.len();
            describe(checkout, id, &files, &list.apps).inspect(|_| lines.push_str(&line))
        });
        contents.add(id, described);
        if size > MAX_INDEX_BYTES {
            return Err(format!("the entries have more than {MAX_INDEX_BYTES} bytes"));
        }
    }
    Ok((contents, lines))
}

fn read_files(checkout: &Checkout, format: Format, id: &str) -> Result<Files, String> {
    listing::check_id(id)?;
    let (compose, template) = format.paths(id);
    Ok(Files {
        compose: read(checkout, &compose, MAX_FILE_BYTES)?,
        template: template.map(|path| read(checkout, &path, MAX_FILE_BYTES)).transpose()?,
    })
}

/// A template's description is in its own `meta.json`, or else in that of the repository.
fn describe(
    checkout: &Checkout,
    id: &str,
    files: &Files,
    list: &[Listing],
) -> Result<Listing, String> {
    let Some(template) = &files.template else {
        return listing::of_header(id, &read_header(&files.compose)?);
    };
    Template::parse(template)?;
    let found = match read(checkout, &format!("blueprints/{id}/meta.json"), MAX_FILE_BYTES) {
        Ok(own) => listing::of_json(&own)?,
        Err(_) => list.iter().find(|it| it.id == id).ok_or("no meta.json describes it")?.clone(),
    };
    Ok(Listing { id: id.to_owned(), ..found })
}
