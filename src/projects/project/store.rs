//! The record of a project, in encrypted variables.
//!
//! ```text
//! projects/NAMESPACE/NAME/head        the list of versions; its write commits a change
//!                        /deleted     the same, after a deletion and before the first version
//!                        /BLOB/CHUNK  immutable JSON, which versions share if it is unchanged
//! ```
//!
//! Blobs are written before the head that names them, and deleted after it has dropped them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use stead_compose::access::Access;
use stead_compose::record::{Definition, Source, Version};
use stead_feature::{Items, Store, Variables, api_error, fail, now};
use stead_http::node_api::NodeApiResult;
use stead_model::acl::MAINTENANCE_NAMESPACE;
use stead_model::project::{RECORD_HEAD, RECORDS_PREFIX, is_project, record_prefix};
use stead_model::{Job, JobKey, VariableKey};
use stead_state::State;
use stead_sys::error::ErrorKind;
use stead_sys::sort::{CollectMap as _, Order as _};

use crate::fingerprint::{fingerprint, matches};
use crate::variables::{self, Managed};

const DELETED: &str = "deleted";
const ITEM: &str = "json";
const CHUNK_BYTES: usize = 60 << 10;
const MAX_VERSIONS: usize = 40;
/// Size of a history above which its oldest versions are dropped, down to [`MIN_VERSIONS`].
const MAX_HISTORY_BYTES: usize = 16 << 20;
const MIN_VERSIONS: usize = 3;
const MAX_NOTE_BYTES: usize = 200;
const MAX_AUTHOR_BYTES: usize = 100;

/// A reference to a stored JSON text. Its ID is random, because paths are not encrypted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Blob {
    id: String,
    bytes: usize,
}

/// One version of a project.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Entry {
    pub version: Version,
    /// The fingerprint of the job that runs this version.
    pub(crate) job: String,
    pub(crate) files: Blob,
    /// The definition without its files.
    pub(crate) rest: Blob,
    /// The variables that the job reads.
    pub(crate) variables: Blob,
    /// `None` in a version of 0.3.0, and in one that no change has installed or replaced.
    #[serde(default)]
    pub(crate) images: Option<Blob>,
    /// The record of access. `None` if that has only the rules of the files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) access: Option<Blob>,
    /// The step of an operation that has added it.
    #[serde(default)]
    pub(crate) step: String,
    /// Whether its new code has failed.
    #[doc(hidden)]
    #[serde(default)]
    pub has_failed: bool,
}

impl Entry {
    fn blobs(&self) -> [&Blob; 3] {
        [&self.files, &self.rest, &self.variables]
    }

    /// Returns the same contents as a new version.
    pub(crate) fn again(&self, author: &str, note: &str) -> Self {
        let version = unnumbered(author, note);
        Self { version, images: None, step: String::new(), has_failed: false, ..self.clone() }
    }
}

/// A change whose variables may be written, and whose job may be registered.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Pending {
    /// The fingerprint of the job before the change.
    pub(crate) job: String,
    /// The variables before the change, and those that it writes.
    pub(crate) variables: Blob,
    /// The version to add once the job is registered.
    pub(crate) entry: Option<Entry>,
}

/// The remains of a deleted project.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Deletion {
    /// The names of its volumes.
    pub(crate) volumes: Option<Blob>,
    /// Whether it mounted paths of the host, whose deletion cannot be noticed.
    pub(crate) has_host_data: bool,
    /// When the volumes were first found to be gone, in Unix seconds.
    pub(crate) unused_since: Option<i64>,
    /// Whether its namespace was deleted. A new one of that name may belong to other people.
    pub(crate) is_orphan: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Head {
    /// Oldest first.
    pub(crate) entries: Vec<Entry>,
    pub(crate) pending: Option<Pending>,
    pub(crate) deletion: Option<Deletion>,
    /// ID of the job's last node, for a start after the job was purged.
    pub(crate) node: Option<String>,
    /// The last job, with its images and its access settings. It outlasts a purge.
    pub(crate) job: Option<Blob>,
    /// See [`crate::images`].
    pub(crate) restores: Option<Blob>,
    pub(crate) holds_risks: bool,
    /// See [`stead_plan::version::Version::keeps_access`].
    pub(crate) keeps_access: bool,
}

impl Head {
    fn blobs(&self) -> BTreeSet<&Blob> {
        let pending = self.pending.iter().filter_map(|it| it.entry.as_ref());
        let of_entries = self
            .entries
            .iter()
            .chain(pending)
            .flat_map(|it| it.blobs().into_iter().chain(&it.images).chain(&it.access));
        let of_deletion = self.deletion.iter().filter_map(|it| it.volumes.as_ref());
        of_entries
            .chain(self.pending.iter().map(|it| &it.variables))
            .chain(of_deletion)
            .chain(&self.job)
            .chain(&self.restores)
            .collect()
    }

    /// Adds a version unless it equals the current one, and returns the current number.
    fn push(&mut self, mut entry: Entry) -> u64 {
        let was_deleted = self.deletion.take().is_some();
        let last = self.entries.last();
        let number = last.map_or(0, |last| last.version.number);
        let is_same = |it: &Entry| {
            let has_same_images = entry.images.is_none() || it.images == entry.images;
            matches(&it.job, &entry.job)
                && (it.blobs(), &it.access) == (entry.blobs(), &entry.access)
                && if entry.step.is_empty() { has_same_images } else { it.step == entry.step }
        };
        if !was_deleted && last.is_some_and(is_same) {
            return number;
        }
        entry.version.number = number + 1;
        self.entries.push(entry);
        while self.entries.len() > MAX_VERSIONS
            || (self.entries.len() > MIN_VERSIONS
                && self.blobs().iter().map(|it| it.bytes).sum::<usize>() > MAX_HISTORY_BYTES)
        {
            self.entries.remove(0);
        }
        number + 1
    }
}

/// A version with the fingerprint of its job and its record of access.
type Decoded = (Definition, String, Option<Access>);

/// The record of one project as it was read, which may have no version.
pub struct Record {
    pub(crate) store: Store,
    pub(crate) key: JobKey,
    pub(crate) head: Head,
    /// The snapshot that has the head's blobs, even if a later change drops them.
    state: Arc<State>,
}

stead_sys::redacted_debug!(Record, key);

/// Returns the projects that have a record, even a deleted one, with the index of its last change.
pub(crate) fn keys(state: &State) -> BTreeMap<JobKey, u64> {
    let all = state.variables_by_prefix(MAINTENANCE_NAMESPACE, RECORDS_PREFIX);
    all.filter_map(|sealed| {
        let mut parts = sealed.metadata.key.path.split('/').skip(1);
        let (namespace, name) = (parts.next()?, parts.next()?);
        let is_head = matches!(parts.next()?, RECORD_HEAD | DELETED);
        is_head.then(|| (JobKey::new(namespace, name), sealed.metadata.modify_index))
    })
    .collect_map()
}

fn unnumbered(author: &str, note: &str) -> Version {
    let clean = |text: &str, max: usize| {
        text[..text.floor_char_boundary(max)].replace(char::is_control, " ")
    };
    let (author, note) = (clean(author, MAX_AUTHOR_BYTES), clean(note, MAX_NOTE_BYTES));
    Version { number: 0, time: now(), author, note }
}

/// Decodes the variables at or below `path`. Omits the parser's message, which can quote a secret.
fn join<T: DeserializeOwned>(all: &BTreeMap<String, Items>, path: &str) -> NodeApiResult<T> {
    let chunks = all.iter().filter(|(other, _)| other.starts_with(path));
    let text: String =
        chunks.filter_map(|(_, items)| items.get(ITEM)).map(String::as_str).collect();
    stead_sys::json::from_str(&text)
        .map_err(|_| fail(ErrorKind::Internal, format!("the record `{path}` is damaged")))
}

impl Record {
    /// Reads the list of versions.
    pub fn read(store: &Store, key: &JobKey) -> NodeApiResult<Self> {
        let head = Head { deletion: Some(Deletion::default()), ..Head::default() };
        let mut record =
            Self { store: store.clone(), key: key.clone(), head, state: store.0.state() };
        if let Some(name) = [RECORD_HEAD, DELETED].into_iter().find(|it| record.index(it) > 0) {
            record.head = record.open(name)?;
        }
        Ok(record)
    }

    /// Reads a copy of a project's variables, which are given by path. Returns the version of the job
    /// with this fingerprint, or else the current one.
    pub(crate) fn decode(
        key: &JobKey,
        variables: &BTreeMap<String, Items>,
        job: &str,
    ) -> NodeApiResult<Option<Decoded>> {
        let path = |name: &str| record_prefix(key) + name;
        if !variables.contains_key(&path(RECORD_HEAD)) {
            return Ok(None);
        }
        let head: Head = join(variables, &path(RECORD_HEAD))?;
        let entry =
            head.entries.iter().rfind(|it| matches(&it.job, job)).or_else(|| head.entries.last());
        let Some(entry) = entry else { return Ok(None) };
        let files = join(variables, &path(&entry.files.id))?;
        let rest = join(variables, &path(&entry.rest.id))?;
        let access = entry.access.as_ref().map(|it| join(variables, &path(&it.id))).transpose()?;
        Ok(Some((Definition { files, ..rest }, entry.job.clone(), access)))
    }

    /// Returns the current version, unless the project is deleted or was never created.
    pub fn current(&self) -> Option<&Entry> {
        self.head.entries.last().filter(|_| self.head.deletion.is_none())
    }

    /// Whether a change is in progress, or was interrupted.
    pub fn is_changing(&self) -> bool {
        self.head.pending.is_some()
    }

    /// Decrypts a version.
    pub fn definition(&self, entry: &Entry) -> NodeApiResult<Definition> {
        Ok(Definition { files: self.load(&entry.files)?, ..self.load(&entry.rest)? })
    }

    /// Adds a version that describes the stored job and its variables, unless nothing has changed.
    /// Returns the current number.
    pub async fn append(
        &mut self,
        definition: &Definition,
        author: &str,
        note: &str,
    ) -> NodeApiResult<u64> {
        self.append_as(definition, None, author, note, "").await
    }

    /// Like [`Self::append`] for the `step` of an operation, which gets a version in any case.
    pub(crate) async fn append_as(
        &mut self,
        definition: &Definition,
        access: Option<&Access>,
        author: &str,
        note: &str,
        step: &str,
    ) -> NodeApiResult<u64> {
        self.forget_orphan();
        let mut entry = self.stage(definition, &variables::read(self)?, author, note).await?;
        if let Some(access) = access {
            entry.access = self.write_access(access).await?;
        }
        self.commit(Entry { step: step.to_owned(), ..entry }).await
    }

    pub(crate) fn is_orphan(&self) -> bool {
        self.head.deletion.as_ref().is_some_and(|it| it.is_orphan)
    }

    /// Drops the versions from a deleted namespace, so that a new project does not get them.
    pub(crate) fn forget_orphan(&mut self) {
        if self.is_orphan() {
            self.head = Head { deletion: Some(Deletion::default()), ..Head::default() };
        }
    }

    pub(crate) fn require_current(&self) -> NodeApiResult<&Entry> {
        let missing = || fail(ErrorKind::NotFound, format!("project {:?} not found", self.key.id));
        self.current().ok_or_else(missing)
    }

    pub fn entry(&self, number: u64) -> NodeApiResult<&Entry> {
        self.head.entries.iter().find(|it| it.version.number == number).ok_or_else(|| {
            fail(ErrorKind::NotFound, format!("project {:?} has no version {number}", self.key.id))
        })
    }

    pub(crate) fn source(&self, entry: &Entry) -> NodeApiResult<Source> {
        Ok(self.load::<Definition>(&entry.rest)?.source)
    }

    /// Returns the project's job as it is now.
    pub(crate) fn job(&self) -> Option<Arc<Job>> {
        self.store.0.state().job(&self.key).filter(|job| is_project(job)).cloned()
    }

    /// Returns the fingerprint of [`Self::job`], or an empty string.
    pub(crate) fn fingerprint(&self) -> String {
        self.job().as_deref().map(fingerprint).unwrap_or_default()
    }

    pub(crate) fn load<T: DeserializeOwned>(&self, blob: &Blob) -> NodeApiResult<T> {
        self.open(&blob.id)
    }

    /// Writes the contents of a version, which [`Self::commit`] adds. It has today's record of access.
    pub(crate) async fn stage(
        &self,
        definition: &Definition,
        variables: &Managed,
        author: &str,
        note: &str,
    ) -> NodeApiResult<Entry> {
        let (last, mut rest) = (self.head.entries.last(), definition.clone());
        let files = std::mem::take(&mut rest.files);
        Ok(Entry {
            version: unnumbered(author, note),
            job: String::new(),
            images: None,
            access: self.current().and_then(|it| it.access.clone()),
            step: String::new(),
            has_failed: false,
            files: self.write(json!(files), last.map(|it| &it.files)).await?,
            rest: self.write(json!(rest), last.map(|it| &it.rest)).await?,
            variables: self.write(json!(variables), last.map(|it| &it.variables)).await?,
        })
    }

    /// Makes `entry` the version of the stored job, and returns its number.
    pub(crate) async fn commit(&mut self, entry: Entry) -> NodeApiResult<u64> {
        self.head.pending = None;
        self.note_job().await?;
        let job = self.fingerprint();
        let number = self.head.push(Entry { job, ..entry });
        self.save().await.map(|()| number)
    }

    /// Copies the job and its node into the head. Returns whether that has changed.
    pub(crate) async fn note_job(&mut self) -> NodeApiResult<bool> {
        let Some(job) = self.job() else { return Ok(false) };
        self.head.node = stead_compose::convert::Options::of_job(&job).node;
        let kept = self.head.job.as_ref().and_then(|it| self.load::<Job>(it).ok());
        if kept.is_some_and(|it| (it.create_index, it.version) == (job.create_index, job.version)) {
            return Ok(false);
        }
        self.head.job = Some(self.write(json!(*job), None).await?);
        Ok(true)
    }

    /// Writes a blob, unless the `earlier` one has the same value.
    pub(crate) async fn write(
        &self,
        value: serde_json::Value,
        earlier: Option<&Blob>,
    ) -> NodeApiResult<Blob> {
        let is_same =
            |blob: &&Blob| self.load::<serde_json::Value>(blob).is_ok_and(|it| it == value);
        if let Some(blob) = earlier.filter(is_same) {
            return Ok(blob.clone());
        }
        let text = value.to_string();
        let blob = Blob { id: format!("{:016x}", stead_sys::ids::random_u64()), bytes: text.len() };
        let (mut rest, mut number) = (text.as_str(), 0);
        while !rest.is_empty() {
            let (chunk, after) = rest.split_at(rest.floor_char_boundary(CHUNK_BYTES));
            self.put(&format!("{}/{number:05}", blob.id), chunk.to_owned()).await?;
            (rest, number) = (after, number + 1);
        }
        Ok(blob)
    }

    /// Writes the head unless another writer has changed it, and deletes what it no longer names.
    pub(crate) async fn save(&mut self) -> NodeApiResult<()> {
        let name = if self.head.deletion.is_some() { DELETED } else { RECORD_HEAD };
        let mut kept = BTreeSet::new();
        if !self.head.entries.is_empty() || self.is_changing() {
            self.put(name, json!(self.head).to_string()).await?;
            kept.extend(self.head.blobs().into_iter().map(|blob| blob.id.clone()));
            kept.insert(name.to_owned());
        }
        // Only the paths of the old snapshot are candidates: newer ones may be another writer's.
        let (prefix, mut unused) = (record_prefix(&self.key), Vec::new());
        for sealed in self.state.variables_by_prefix(MAINTENANCE_NAMESPACE, &prefix) {
            let rest = &sealed.metadata.key.path[prefix.len()..];
            if !kept.contains(rest.split('/').next().unwrap_or(rest)) {
                unused.push(rest.to_owned());
            }
        }
        self.state = self.store.0.state();
        // A head goes before its blobs.
        unused.order_by_key(|rest| rest.contains('/'));
        for rest in unused {
            self.store.delete(&format!("{prefix}{rest}")).await?;
        }
        self.state = self.store.0.state();
        Ok(())
    }

    fn variable_key(&self, name: &str) -> VariableKey {
        VariableKey::new(MAINTENANCE_NAMESPACE, record_prefix(&self.key) + name)
    }

    fn index(&self, name: &str) -> u64 {
        self.state.variable(&self.variable_key(name)).map_or(0, |it| it.metadata.modify_index)
    }

    fn open<T: DeserializeOwned>(&self, name: &str) -> NodeApiResult<T> {
        let path = record_prefix(&self.key) + name;
        let all = Variables::new(&self.store.0, MAINTENANCE_NAMESPACE);
        join(&all.select(&self.state, &path, |_| true).map_err(|it| api_error(&it))?, &path)
    }

    async fn put(&self, name: &str, text: String) -> NodeApiResult<()> {
        let items = stead_model::Items([(ITEM.to_owned(), text)].into());
        let (key, index) = (self.variable_key(name), self.index(name));
        let written = self.store.0.put_reserved_variable(key, &items, Some(index)).await;
        written.map_err(|error| api_error(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_is_bounded_and_fits_one_variable() {
        let long = "\"".repeat(1000);
        for (bytes, expected) in [(1000, MAX_VERSIONS), (1 << 20, 16), (9 << 20, MIN_VERSIONS)] {
            let mut head = Head::default();
            for number in 1..=100_u64 {
                let blob = || Blob { id: format!("{number:016x}"), bytes };
                let (version, job) = (unnumbered(&long, &long), "f".repeat(72));
                let entry = Entry {
                    version,
                    job,
                    files: blob(),
                    rest: blob(),
                    variables: blob(),
                    images: None,
                    access: Some(blob()),
                    step: format!("{number:045}"),
                    has_failed: false,
                };
                assert_eq!(head.push(entry.clone()), number);
                assert_eq!(head.push(entry), number, "an unchanged version is not added");
            }
            assert_eq!(head.entries.len(), expected);
            assert!(json!(head).to_string().len() < CHUNK_BYTES);
        }
    }
}
