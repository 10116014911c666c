//! The backend that `rustic_core` sees: the target, with a cache, verification of whole files, and
//! a record of the current request's first failure.
//!
//! `rustic_core` loses the types of errors. After a recorded failure the store refuses
//! to write a snapshot, so an incomplete one never exists.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use rustic_core::repofile::BlobType;
use rustic_core::{
    BytesList, ErrorKind, FileType, Id, ReadBackend, RusticError, RusticResult, WriteBackend,
};

use super::cache::Cache;
use super::cipher::sha256;
use crate::error::{EngineError, Failure, Result, one_line, unless_lost};
use crate::lock;
use crate::target::{self, Backend, TargetError};

const MAX_WARNINGS: usize = 20;

pub(super) struct Store {
    backend: Arc<Backend>,
    cache: Option<Cache>,
    /// Whether reads bypass the cache.
    pub(super) uncached: AtomicBool,
    failure: Mutex<Option<EngineError>>,
    warnings: Mutex<Vec<String>>,
}

impl Store {
    pub(super) fn new(backend: Arc<Backend>, cache: Option<Cache>) -> Self {
        Self {
            backend,
            cache,
            uncached: AtomicBool::new(false),
            failure: Mutex::default(),
            warnings: Mutex::default(),
        }
    }

    pub(super) fn reset(&self) {
        *self.failure() = None;
        self.take_warnings();
        self.uncached.store(false, Ordering::Relaxed);
    }

    fn failure(&self) -> MutexGuard<'_, Option<EngineError>> {
        lock(&self.failure)
    }

    /// Records a failure, unless there is an earlier one.
    pub(super) fn fail(&self, error: EngineError) {
        let mut failure = self.failure();
        // Some requests tolerate damage, so it must not hide another failure.
        failure.take_if(|old| old.failure == Failure::Damaged && error.failure != Failure::Damaged);
        failure.get_or_insert(error);
    }

    /// Returns the recorded failure.
    pub(super) fn status(&self) -> Result<()> {
        self.failure().clone().map_or(Ok(()), Err)
    }

    /// Clears the recorded failure if it is damage, and otherwise returns it.
    pub(super) fn tolerate_damage(&self) -> Result<()> {
        self.failure().take_if(|error| error.failure == Failure::Damaged);
        self.status()
    }

    /// Maps the failure to read a damaged or missing file to `None`.
    pub(super) fn unless_damaged<T>(&self, read: RusticResult<T>) -> Result<Option<T>> {
        match read.map_err(|error| describe(&error)) {
            Ok(file) => Ok(Some(file)),
            Err(text) if crate::worker::is_out_of_memory(&text) => {
                Err(EngineError::new(Failure::OutOfMemory, text))
            }
            Err(_) => self.tolerate_damage().map(|()| None),
        }
    }

    pub(super) fn warn(&self, text: &str) {
        let mut warnings = lock(&self.warnings);
        match warnings.len() {
            ..MAX_WARNINGS => warnings.push(one_line(text)),
            MAX_WARNINGS => warnings.push("further warnings are omitted".to_owned()),
            _ => {}
        }
    }

    pub(super) fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut lock(&self.warnings))
    }

    /// Returns the recorded failure, or else `error`.
    pub(super) fn explain(&self, error: &RusticError) -> EngineError {
        self.status().err().unwrap_or_else(|| EngineError::new(Failure::Other, describe(error)))
    }

    /// Returns the recorded failure, or else `error` as damage: the target has returned the data.
    pub(super) fn damage(&self, error: &RusticError) -> EngineError {
        self.status().err().unwrap_or_else(|| EngineError::damaged(describe(error)))
    }

    /// Returns the sorted IDs of a type of file.
    pub(super) fn ids(&self, kind: FileType) -> Result<Vec<Id>> {
        let mut ids = self.list(kind).map_err(|error| self.explain(&error))?;
        ids.sort_unstable();
        Ok(ids)
    }

    pub(super) fn pack_sizes(&self) -> Result<HashMap<Id, u32>> {
        let packs = self.list_with_size(FileType::Pack).map_err(|error| self.explain(&error))?;
        Ok(packs.into_iter().collect())
    }

    /// Reads a range of a pack. Returns `None`, and records no failure, if these bytes are lost.
    pub(super) fn range(
        &self,
        id: &Id,
        kind: BlobType,
        offset: u32,
        length: u32,
    ) -> Result<Option<Bytes>> {
        self.proceed().map_err(|error| self.explain(&error))?;
        let read = self.read_range(id, kind == BlobType::Tree, offset, length);
        unless_lost(read).inspect_err(|error| self.fail(error.clone()))
    }

    /// Reads a pack without verifying it. A missing one is empty.
    pub(super) fn whole_pack(&self, id: &Id) -> Result<Bytes> {
        match self.backend.read(FileType::Pack, id, None) {
            Err(error) if error.failure == target::Failure::NotFound => Ok(Bytes::new()),
            // The error can be temporary, so the operator decides.
            Err(error) if error.failure == target::Failure::Damaged => {
                Err(EngineError::from(error)
                    .with_hint("replace the file with a copy of its readable parts, or delete it"))
            }
            read => Ok(read?),
        }
    }

    pub(super) fn get(&self, kind: FileType, id: &Id) -> Result<Bytes> {
        self.read_full(kind, id).map_err(|error| self.explain(&error))
    }

    pub(super) fn put(&self, kind: FileType, content: Vec<u8>) -> Result<Id> {
        let id = sha256(&content);
        self.write_bytes(kind, &id, false, content.into()).map_err(|error| self.explain(&error))?;
        Ok(id)
    }

    pub(super) fn delete(&self, kind: FileType, id: &Id) -> Result<()> {
        self.remove(kind, id, false).map_err(|error| self.explain(&error))
    }

    pub(super) fn remove_stale_temporaries(&self) {
        // A file that remains is removed by the next prune.
        drop(self.backend.remove_stale_temporaries());
    }

    fn record<T>(&self, result: RusticResult<T>) -> RusticResult<T> {
        result.inspect_err(|error| {
            let other = || EngineError::new(Failure::Other, describe(error));
            self.fail(self.backend.last_error().map_or_else(other, EngineError::from));
        })
    }

    /// Fails after a failure other than damage, so that an outage costs one timeout and not one for
    /// each file.
    pub(super) fn proceed(&self) -> RusticResult<()> {
        match self.status() {
            Err(error) if error.failure != Failure::Damaged => Err(refusal()),
            _ => Ok(()),
        }
    }

    fn cache(&self) -> Option<&Cache> {
        self.cache.as_ref().filter(|_| !self.uncached.load(Ordering::Relaxed))
    }

    /// Reads a range of a pack. Trees are read through the cache, which holds whole packs.
    fn read_range(&self, id: &Id, is_tree: bool, offset: u32, length: u32) -> Result<Bytes> {
        if let Some(cache) = self.cache().filter(|_| is_tree) {
            let mut range = cache.get_range(id, offset, length);
            if range.is_none() && !cache.is_full() {
                cache.insert(id, &self.backend.read(FileType::Pack, id, None)?);
                range = cache.get_range(id, offset, length);
            }
            if let Some(range) = range {
                return Ok(range.into());
            }
        }
        let start = u64::from(offset);
        Ok(self.backend.read(FileType::Pack, id, Some(&(start..start + u64::from(length))))?)
    }

    /// Records a failure, and returns the error for `rustic_core`.
    fn refuse(&self, error: EngineError) -> Box<RusticError> {
        self.fail(error.clone());
        RusticError::with_source(ErrorKind::Backend, "the backup target failed", error)
    }
}

pub(super) fn refusal() -> Box<RusticError> {
    RusticError::new(ErrorKind::Backend, "the operation has failed")
}

/// Returns the message of an error on one line.
pub(super) fn describe(error: &RusticError) -> String {
    let log = error.display_log();
    let (message, rest) = log.split_once(" (kind: ").unwrap_or((&log, ""));
    let mut text = message.trim_start_matches("Error: ").replace('\n', " ");
    if let Some((_, cause)) = rest.split_once("caused by: ") {
        text = format!("{text}: {}", condense(cause));
    }
    text
}

/// Replaces the multi-line report of a nested `RusticError` with its message and its last cause.
pub(super) fn condense(text: &str) -> String {
    let Some((before, report)) = text.split_once("`rustic_core` experienced") else {
        return text.replace('\n', " ");
    };
    let after = |heading: &str| report.rsplit_once(heading)?.1.lines().next();
    let parts: Vec<_> =
        [after("Message:\n"), after("Caused by:\n")].into_iter().flatten().collect();
    format!("{before}{}", parts.join(" "))
}

impl ReadBackend for Store {
    fn location(&self) -> String {
        self.backend.location()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        self.proceed()?;
        self.record(self.backend.list_with_size(kind))
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        self.proceed()?;
        let cache = self.cache().filter(|_| matches!(kind, FileType::Snapshot | FileType::Index));
        if let Some(content) = cache.and_then(|cache| cache.get(id)) {
            return Ok(content.into());
        }
        let content = self.backend.read(kind, id, None).map_err(|it| self.refuse(it.into()))?;
        if kind != FileType::Config && sha256(&content) != *id {
            let name = format!("{}/{}", kind.dirname(), id.to_hex().as_str());
            self.fail(EngineError::damaged(format!("{name} does not match its checksum")));
            return Err(refusal());
        }
        if let Some(cache) = cache {
            cache.insert(id, &content);
        }
        Ok(content)
    }

    fn read_partial(
        &self,
        _kind: FileType,
        id: &Id,
        cacheable: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        self.proceed()?;
        self.read_range(id, cacheable, offset, length).map_err(|error| self.refuse(error))
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        self.backend.warmup_path(kind, id)
    }
}

impl WriteBackend for Store {
    fn create(&self) -> RusticResult<()> {
        self.record(self.backend.create())
    }

    fn write_bytes(
        &self,
        kind: FileType,
        id: &Id,
        cacheable: bool,
        content: BytesList,
    ) -> RusticResult<()> {
        if kind == FileType::Snapshot {
            self.proceed()?;
        }
        let is_metadata = cacheable || matches!(kind, FileType::Snapshot | FileType::Index);
        let cached = self.cache().filter(|_| is_metadata).map(|cache| (cache, content.clone()));
        self.record(self.backend.write_bytes(kind, id, cacheable, content)).inspect_err(|_| {
            // A directory or bucket that is missing for a write has been detached, not damaged.
            if let Some(TargetError { failure: target::Failure::NotFound, message, .. }) =
                self.backend.last_error()
            {
                self.fail(EngineError::new(Failure::Unreachable, message));
            }
        })?;
        if let Some((cache, content)) = cached {
            cache.insert(id, &content.slice().concat());
        }
        Ok(())
    }

    fn remove(&self, kind: FileType, id: &Id, cacheable: bool) -> RusticResult<()> {
        self.record(self.backend.remove(kind, id, cacheable))
    }
}
