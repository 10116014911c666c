//! The indexes. The replicated state has only their sources, so each leader downloads them itself.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::join_all;
use stead_compose::catalog::{BUILT_IN, Found, IndexSource, IndexStatus, Listing};
use stead_feature::{fail, now};
use stead_http::node_api::NodeApiResult;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::cpu_bound;
use stead_sys::text::excerpt;

use super::{Apps, cache, download, invalid};
use crate::built_in;
use crate::entry::{Entry, Files, read_header};
use crate::listing::{self, Contents};

const SOURCES_PATH: &str = "catalog/indexes";
const MAX_INDEXES: usize = 16;
/// Age from which a use of an index downloads it again.
const MAX_AGE_SECS: i64 = 24 * 3600;
const RETRY_SECS: i64 = 600;
/// Time for which a request waits for an index that this server does not have.
const WAIT: std::time::Duration = std::time::Duration::from_secs(10);

/// The last download of an index that has not succeeded.
#[derive(Debug)]
pub(crate) struct Attempt {
    time: i64,
    /// `None` while it runs.
    error: Option<String>,
}

impl Apps {
    fn sources(&self) -> NodeApiResult<BTreeMap<String, IndexSource>> {
        Ok(self.cx.store()?.get(SOURCES_PATH)?.unwrap_or_default())
    }

    fn source(&self, name: &str) -> NodeApiResult<IndexSource> {
        let missing = || fail(ErrorKind::NotFound, format!("index `{}` not found", excerpt(name)));
        self.sources()?.remove(name).ok_or_else(missing)
    }

    fn cache_path(&self, source: &IndexSource) -> PathBuf {
        cache::path(&self.cx.config.data_dir, source)
    }

    async fn save(&self, sources: &BTreeMap<String, IndexSource>) -> NodeApiResult<()> {
        let store = self.cx.store()?;
        store.put(SOURCES_PATH, sources).await?;
        self.attempts.lock().await.retain(|name, _| sources.contains_key(name));
        let kept = sources.values().map(|source| self.cache_path(source)).collect();
        cache::prune(&self.cx.config.data_dir, kept).await;
        Ok(())
    }

    /// Downloads an index. A failure leaves the previous copy.
    async fn fetch(&self, source: &IndexSource) -> Result<Contents, String> {
        let (mut contents, lines) = Box::pin(download::index(&self.cx, source)).await?;
        if contents.apps.is_empty() {
            let cause = contents.skipped.first().map_or("it is empty", String::as_str);
            return Err(format!("the index has no valid entry: {cause}"));
        }
        contents.fetched = now();
        let written = cache::write(self.cache_path(source), &contents, lines).await;
        written.map_err(|error| format!("failed to store the index: {error}"))?;
        Ok(contents)
    }

    async fn last_error(&self, name: &str) -> Option<String> {
        self.attempts.lock().await.get(name)?.error.clone()
    }

    /// Returns whether a download is due, and records its start.
    async fn begin_attempt(&self, name: &str) -> bool {
        let mut attempts = self.attempts.lock().await;
        let is_due = attempts.get(name).is_none_or(|it| (now() - it.time).abs() > RETRY_SECS);
        if is_due {
            attempts.insert(name.to_owned(), Attempt { time: now(), error: None });
        }
        is_due
    }
}

fn status(name: &str, source: IndexSource, contents: Contents) -> IndexStatus {
    let Contents { apps, skipped, fetched, .. } = contents;
    IndexStatus {
        name: name.to_owned(),
        source,
        apps: apps.len(),
        fetched,
        skipped,
        error: String::new(),
    }
}

pub(crate) async fn add(
    apps: &Apps,
    name: &str,
    source: IndexSource,
) -> NodeApiResult<IndexStatus> {
    listing::check_id(name).map_err(invalid)?;
    let source = download::normalize(source).map_err(invalid)?;
    let _changing = apps.changing.lock().await;
    let mut sources = apps.sources()?;
    if name.eq_ignore_ascii_case(BUILT_IN)
        || sources.insert(name.to_owned(), source.clone()).is_some()
    {
        return Err(fail(
            ErrorKind::Conflict,
            format!("the index `{name}` exists; hint: choose another name"),
        ));
    }
    if sources.len() > MAX_INDEXES {
        return Err(invalid(format!("at most {MAX_INDEXES} indexes can be added")));
    }
    let contents = apps.fetch(&source).await.map_err(invalid)?;
    apps.save(&sources).await?;
    Ok(status(name, source, contents))
}

pub(crate) async fn remove(apps: &Apps, name: &str) -> NodeApiResult<()> {
    let _changing = apps.changing.lock().await;
    apps.source(name)?;
    let mut sources = apps.sources()?;
    sources.remove(name);
    apps.save(&sources).await
}

pub(crate) async fn refresh(apps: &Apps, name: &str) -> NodeApiResult<IndexStatus> {
    let _changing = apps.changing.lock().await;
    let source = apps.source(name)?;
    let fetched = apps.fetch(&source).await;
    let mut attempts = apps.attempts.lock().await;
    match &fetched {
        Ok(_) => attempts.remove(name),
        Err(error) => {
            attempts.insert(name.to_owned(), Attempt { time: now(), error: Some(error.clone()) })
        }
    };
    Ok(status(name, source, fetched.map_err(invalid)?))
}

/// Returns the cached list. Downloads an old one again in the background.
async fn contents(apps: &Arc<Apps>, name: &str, source: &IndexSource) -> Result<Contents, String> {
    let mut cached = cache::contents(apps.cache_path(source)).await;
    let is_old = cached.as_ref().is_none_or(|it| (now() - it.fetched).abs() > MAX_AGE_SECS);
    if is_old && apps.begin_attempt(name).await {
        let (own, own_name) = (Arc::clone(apps), name.to_owned());
        let (sender, done) = tokio::sync::oneshot::channel();
        apps.cx.spawn("catalog index", async move {
            drop(sender.send(refresh(&own, &own_name).await));
        });
        if cached.is_none() && tokio::time::timeout(WAIT, done).await.is_ok() {
            cached = cache::contents(apps.cache_path(source)).await;
        }
    }
    let Some(mut contents) = cached else {
        let cause = apps.last_error(name).await;
        return Err(format!(
            "the index `{name}` is not available: {}",
            cause.as_deref().unwrap_or("its download is still running")
        ));
    };
    for app in &mut contents.apps {
        name.clone_into(&mut app.index);
    }
    Ok(contents)
}

/// Reads all indexes at once, so that their waits do not add up.
async fn all_contents(
    apps: &Arc<Apps>,
    sources: &BTreeMap<String, IndexSource>,
) -> Vec<Result<Contents, String>> {
    let mut reads = Vec::new();
    for (name, source) in sources {
        reads.push(contents(apps, name, source));
    }
    join_all(reads).await
}

pub(crate) async fn list(apps: &Arc<Apps>) -> NodeApiResult<Vec<IndexStatus>> {
    let (sources, mut all) = (apps.sources()?, Vec::new());
    for (read, (name, source)) in all_contents(apps, &sources).await.into_iter().zip(sources) {
        let error = apps.last_error(&name).await.or_else(|| read.as_ref().err().cloned());
        all.push(IndexStatus {
            error: error.unwrap_or_default(),
            ..status(&name, source, read.unwrap_or_default())
        });
    }
    Ok(all)
}

fn built_in_listing(id: &str, compose: &str) -> Result<Listing, String> {
    Ok(Listing { index: BUILT_IN.to_owned(), ..listing::of_header(id, &read_header(compose)?)? })
}

pub(crate) async fn search(apps: &Arc<Apps>, query: &str) -> NodeApiResult<Found> {
    let own: Result<_, _> =
        cpu_bound(|| built_in::ALL.iter().map(|(id, text)| built_in_listing(id, text)).collect());
    let mut found = Found { apps: own.map_err(invalid)?, errors: Vec::new() };
    let sources = apps.sources()?;
    for read in all_contents(apps, &sources).await {
        match read {
            Ok(contents) => found.apps.extend(contents.apps),
            Err(error) => found.errors.push(error),
        }
    }
    listing::search(&mut found.apps, query);
    Ok(found)
}

/// Returns the entry `[INDEX/]ID`. An ID alone never selects an added index.
pub(crate) async fn entry(apps: &Arc<Apps>, reference: &str) -> NodeApiResult<Entry> {
    let (index, id) = reference.split_once('/').unwrap_or((BUILT_IN, reference));
    let missing =
        || fail(ErrorKind::NotFound, format!("the catalog has no app `{}`", excerpt(reference)));
    let (listing, files) = if index == BUILT_IN {
        let (_, compose) = built_in::ALL.iter().find(|it| it.0 == id).ok_or_else(missing)?;
        (
            built_in_listing(id, compose).map_err(invalid)?,
            Files { compose: (*compose).to_owned(), template: None },
        )
    } else {
        let source = apps.source(index)?;
        let contents = contents(apps, index, &source).await.map_err(invalid)?;
        let listing = contents.apps.into_iter().find(|app| app.id == id).ok_or_else(missing)?;
        let files = if source.is_git {
            cache::files(apps.cache_path(&source), id).await.ok_or_else(missing)?
        } else {
            Box::pin(download::entry(&source, contents.format, id)).await.map_err(invalid)?
        };
        (listing, files)
    };
    cpu_bound(|| Entry::parse(listing, files))
        .map_err(|error| invalid(format!("the entry `{reference}` is invalid: {error}")))
}
