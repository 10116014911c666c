//! The node's image store: lookup, pull, load, removal and garbage collection.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use stead_sys::clock;
use tokio::sync::{Notify, OwnedMutexGuard, Semaphore};

use super::config::ImageConfig;
use super::credentials::Auth;
use super::digest::Digest;
use super::disk::Disk;
use super::error::ImageError;
use super::inventory::{Inventory, Record, Removal, RemoveError, Target};
use super::manifest::Platform;
use super::progress::Progress;
use super::pull::LocalInput;
use super::reference::{Name, Reference};
use super::registry::{Registries, RegistryConfig, RegistrySources};
use super::unpack::UnpackLimit;
use super::upload::Upload;

/// Maximum number of layers fetched and unpacked concurrently, across all images.
const MAX_CONCURRENT_LAYERS: usize = 3;

/// Operator settings of the store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreConfig {
    pub registry: RegistryConfig,
    pub limit: UnpackLimit,
}

/// Controls whether the source is consulted when the store already has an image of that name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PullPolicy {
    /// Pull only if the image is missing. Local files are always re-read, because that is cheap.
    #[default]
    IfNotPresent,
    /// Always resolve the reference; layers already stored are reused. Used for Nomad's
    /// `force_pull` and the tag `latest`.
    Always,
    /// Never pull.
    Never,
}

/// Parameters of [`Store::ensure`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub reference: Reference,
    pub auth: Auth,
    pub policy: PullPolicy,
    /// Defaults to the host's platform.
    pub platform: Option<Platform>,
}

impl Request {
    /// Creates a request for the host's platform, with the configured credentials and
    /// `IfNotPresent`.
    pub fn new(reference: Reference) -> Self {
        Self { reference, auth: Auth::default(), policy: PullPolicy::default(), platform: None }
    }

    #[must_use]
    pub fn policy(self, policy: PullPolicy) -> Self {
        Self { policy, ..self }
    }

    #[must_use]
    pub fn auth(self, auth: Auth) -> Self {
        Self { auth, ..self }
    }

    /// Sets the platform. `None` selects the host's.
    #[must_use]
    pub fn for_platform(self, platform: Option<Platform>) -> Self {
        Self { platform, ..self }
    }

    pub(crate) fn platform(&self) -> Platform {
        self.platform.clone().unwrap_or_else(Platform::host)
    }

    /// Returns the inventory key. It includes any non-host platform, because one reference resolves
    /// to a different image on each.
    pub(crate) fn name(&self) -> String {
        match &self.platform {
            Some(platform) if *platform != Platform::host() => {
                format!("{} {platform}", self.reference)
            }
            Some(_) | None => self.reference.to_string(),
        }
    }
}

/// The node's image store. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub struct Store {
    pub(crate) inner: Arc<Inner>,
}

#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) disk: Disk,
    pub(crate) config: StoreConfig,
    pub(crate) registries: Registries,
    pub(crate) slots: Semaphore,
    /// Bytes of layer blobs read since the store was opened.
    pub(crate) bytes_read: AtomicU64,
    /// Never held across an await, or for I/O slower than a rename.
    inventory: Mutex<Inventory>,
    /// One lock per image or layer being fetched, to deduplicate concurrent fetches.
    fetching: Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>,
    /// Last contents written to `names.json`. The lock also serializes writes to that file.
    saved_names: Arc<tokio::sync::Mutex<Option<BTreeMap<String, Target>>>>,
    opened: Instant,
    /// Notified when a lease is dropped.
    released: Notify,
}

/// An image that is ready to run. It stays in the store while any clone exists.
#[derive(Debug, Clone)]
pub struct Image {
    /// Digest of the image config.
    pub id: Digest,
    /// The reference that was requested.
    pub reference: Reference,
    /// Layer directories for use as overlayfs lowerdirs, base layer first. Never empty.
    pub layers: Vec<PathBuf>,
    pub config: Arc<ImageConfig>,
    /// Uncompressed size in bytes, including shared layers.
    pub size: u64,
    leases: Vec<Arc<Lease>>,
}

impl Image {
    /// Keeps `other` in the store for as long as this value.
    pub fn hold(&mut self, other: Self) {
        self.leases.extend(other.leases);
    }
}

/// Pins an image in the store until dropped.
#[derive(Debug)]
pub(crate) struct Lease {
    inner: Arc<Inner>,
    id: Digest,
}

impl Drop for Lease {
    fn drop(&mut self) {
        let now = self.inner.now_ms();
        self.inner.inventory().unpin(&self.id, now);
        self.inner.released.notify_one();
    }
}

/// One entry of the image list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    pub id: Digest,
    /// Canonical references. Empty if later pulls have moved all of them to other images.
    pub references: Vec<String>,
    pub size: u64,
    pub layers: usize,
    pub in_use: bool,
}

/// Result of a removal or garbage collection.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Removed {
    pub images: Vec<Digest>,
    pub layers: usize,
    /// Uncompressed size of the removed layers, in bytes.
    pub bytes: u64,
}

impl Inner {
    pub(crate) fn inventory(&self) -> MutexGuard<'_, Inventory> {
        self.inventory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn now_ms(&self) -> u64 {
        let since = clock::monotonic().saturating_duration_since(self.opened);
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }

    /// Acquires the fetch lock for `name`, waiting for any concurrent fetch to finish.
    pub(crate) async fn fetch_lock(&self, name: String) -> OwnedMutexGuard<()> {
        let lock = {
            let mut fetching = self.fetching.lock().unwrap_or_else(PoisonError::into_inner);
            fetching.retain(|_, lock| lock.strong_count() > 0);
            let entry = fetching.entry(name).or_default();
            entry.upgrade().unwrap_or_else(|| {
                let lock = Arc::new(tokio::sync::Mutex::new(()));
                *entry = Arc::downgrade(&lock);
                lock
            })
        };
        lock.lock_owned().await
    }

    /// Pins an image. The image does not have to be in the inventory yet.
    pub(crate) fn lease(self: &Arc<Self>, id: Digest) -> Lease {
        let now = self.now_ms();
        self.inventory().pin(id, now);
        Lease { inner: Arc::clone(self), id }
    }

    /// Whether all layers of an image are still on disk. Drops externally deleted layers from the
    /// inventory.
    pub(crate) fn is_intact(&self, record: &Record) -> bool {
        let diff_ids = record.layers.iter().map(|layer| layer.diff_id);
        let missing: BTreeSet<Digest> =
            diff_ids.filter(|diff_id| !self.disk.layer(diff_id).is_dir()).collect();
        if !missing.is_empty() {
            tracing::warn!(image = %record.id, ?missing, "layers are missing from the image store");
            self.inventory().drop_missing_layers(&missing);
        }
        missing.is_empty()
    }

    /// Writes `names.json` if the names have changed. Every task start may call this, so a
    /// redundant write would delay it.
    pub(crate) async fn save_names(self: &Arc<Self>) -> Result<(), ImageError> {
        let inner = Arc::clone(self);
        let mut saved = Arc::clone(&self.saved_names).lock_owned().await;
        blocking("image names", move || {
            let names = inner.inventory().names();
            // `take` clears the cached copy, because a failed write may still have replaced the
            // file.
            if saved.take().as_ref() != Some(&names) {
                inner.disk.write_names(&names)?;
            }
            *saved = Some(names);
            Ok(())
        })
        .await
    }
}

/// Runs `work` on the blocking thread pool.
pub(crate) async fn blocking<T, F>(image: &str, work: F) -> Result<T, ImageError>
where
    T: Send + 'static,
    F: FnOnce() -> Result<T, ImageError> + Send + 'static,
{
    match stead_sys::tasks::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => Err(ImageError::Stopped { image: image.to_owned() }),
        },
    }
}

impl Store {
    /// Opens or creates the store in `dir` and removes files left by a crash. Fails if another
    /// process has it open.
    pub fn open(dir: &Path, config: StoreConfig) -> Result<Self, ImageError> {
        Self::open_with(dir, config, RegistrySources::default())
    }

    /// Like [`Store::open`], with mirrors and a credential helper.
    pub fn open_with(
        dir: &Path,
        config: StoreConfig,
        sources: RegistrySources,
    ) -> Result<Self, ImageError> {
        let disk = Disk::open(dir)?;
        let contents = disk.load()?;
        let mut inventory = Inventory::default();
        for record in contents.records {
            inventory.add_image(record, 0);
        }
        for layer in contents.unreferenced {
            inventory.add_layer(layer);
        }
        for (name, target) in contents.names {
            if inventory.image(&target.image).is_some() {
                inventory.set_name(name, target);
            } else {
                inventory.set_collected(name, target);
            }
        }
        let leftovers = disk.leftovers()?;
        // Removing large leftovers is slow, so do it in the background if there is a runtime.
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) if !leftovers.is_empty() => {
                drop(runtime.spawn_blocking(|| Disk::sweep(leftovers)));
            }
            Ok(_) | Err(_) => Disk::sweep(leftovers),
        }
        let registries = Registries::new(&config.registry, sources);
        Ok(Self {
            inner: Arc::new(Inner {
                disk,
                config,
                registries,
                slots: Semaphore::new(MAX_CONCURRENT_LAYERS),
                bytes_read: AtomicU64::new(0),
                inventory: Mutex::new(inventory),
                fetching: Mutex::default(),
                saved_names: Arc::default(),
                opened: clock::monotonic(),
                released: Notify::new(),
            }),
        })
    }

    /// Returns the requested image, pulling it if necessary. Concurrent requests for one image
    /// share a single pull.
    ///
    /// Dropping the future cancels the pull. Only completed layers remain.
    pub async fn ensure(
        &self,
        request: &Request,
        progress: &Progress,
    ) -> Result<Image, ImageError> {
        self.ensure_boxed(request, progress).await
    }

    /// Compiles the pull in this crate. An `async fn` is compiled in each crate that awaits it.
    #[inline(never)]
    fn ensure_boxed<'a>(
        &'a self,
        request: &'a Request,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Image, ImageError>> {
        Box::pin(self.find_or_pull(request, progress))
    }

    async fn find_or_pull(
        &self,
        request: &Request,
        progress: &Progress,
    ) -> Result<Image, ImageError> {
        if let Some(image) = self.present(request) {
            return Ok(image);
        }
        let name = request.name();
        if request.policy == PullPolicy::Never || matches!(request.reference, Reference::Id(_)) {
            return Err(ImageError::NotPresent { image: name });
        }
        // Checks of a stored image run concurrently, so that a slow one does not delay the others.
        let is_check =
            matches!(request.reference, Reference::Registry(_)) && self.find(request).is_some();
        let guard = if is_check { None } else { Some(self.inner.fetch_lock(name).await) };
        // A concurrent pull may have finished while this one waited. `Always` still contacts the
        // registry, at the cost of one request.
        if let Some(image) = self.present(request) {
            return Ok(image);
        }
        let (record, lease) = super::pull::pull(&self.inner, request, guard, progress).await?;
        Ok(self.image(request.reference.clone(), &record, lease))
    }

    /// Returns the number of layer bytes that all pulls and loads have read. It grows for as long
    /// as any of them makes progress.
    pub fn bytes_read(&self) -> u64 {
        self.inner.bytes_read.load(Ordering::Relaxed)
    }

    /// Returns the stored image for `reference` without pulling. Used to inspect an image, or to
    /// pin it again after a restart.
    pub fn get(&self, reference: &Reference) -> Option<Image> {
        self.find(&Request::new(reference.clone()))
    }

    /// Returns the stored image for `request`, ignoring its pull policy.
    pub fn find(&self, request: &Request) -> Option<Image> {
        self.present(&request.clone().policy(PullPolicy::Never))
    }

    fn present(&self, request: &Request) -> Option<Image> {
        let reference = &request.reference;
        if must_check_source(request) {
            return None;
        }
        let record = {
            let inventory = self.inner.inventory();
            let id = match reference {
                Reference::Id(id) => *id,
                _ => inventory.name(&request.name())?.image,
            };
            Arc::clone(inventory.image(&id)?)
        };
        let lease = self.inner.lease(record.id);
        self.inner.is_intact(&record).then(|| self.image(reference.clone(), &record, lease))
    }

    pub(crate) fn image(&self, reference: Reference, record: &Record, lease: Lease) -> Image {
        // overlayfs rejects duplicate lowerdirs, and builders emit the same empty layer for every
        // step that changes nothing. Keep the topmost copy, which hides the lower ones completely.
        let mut seen = BTreeSet::new();
        let from_top = record.layers.iter().rev().filter(|layer| seen.insert(layer.diff_id));
        let mut layers: Vec<PathBuf> =
            from_top.map(|layer| self.inner.disk.layer(&layer.diff_id)).collect();
        layers.reverse();
        if layers.is_empty() {
            layers.push(self.inner.disk.empty_layer());
        }
        layers.extend(Some(self.inner.disk.parents(&record.id)).filter(|path| path.is_dir()));
        Image {
            id: record.id,
            reference,
            layers,
            config: Arc::clone(&record.config),
            size: record.size(),
            leases: vec![Arc::new(lease)],
        }
    }

    /// Loads the images of an archive or layout directory under their recorded names. `name`
    /// overrides the recorded name and requires exactly one image. Images without a usable name are
    /// reachable by ID only.
    pub async fn load(
        &self,
        path: &Path,
        name: Option<&Reference>,
        progress: &Progress,
    ) -> Result<Vec<Image>, ImageError> {
        super::pull::load(self, LocalInput::Path(path.to_owned()), name, progress).await
    }

    /// Starts receiving an archive for [`Store::load_upload`].
    pub fn upload(&self) -> Result<Upload, ImageError> {
        Upload::new(self.inner.disk.tmp(), self.inner.config.limit.bytes)
    }

    /// Like [`Store::load`], for an uploaded archive.
    pub async fn load_upload(
        &self,
        upload: Upload,
        name: Option<&Reference>,
        progress: &Progress,
    ) -> Result<Vec<Image>, ImageError> {
        let file = upload.finish().await?;
        super::pull::load(self, LocalInput::Uploaded(file), name, progress).await
    }

    /// Lists all images, sorted by ID.
    pub fn list(&self) -> Vec<Summary> {
        let inventory = self.inner.inventory();
        let summary = |record: &Arc<Record>| Summary {
            id: record.id,
            references: inventory.names_of(&record.id),
            size: record.size(),
            layers: record.layers.len(),
            in_use: inventory.is_pinned(&record.id),
        };
        inventory.images().map(summary).collect()
    }

    /// Returns the registry's digest of the image `id`, if it was pulled under `name` and the name
    /// still refers to it.
    pub fn pulled_digest(&self, name: &Name, id: &Digest) -> Option<Digest> {
        let target = *self.inner.inventory().name(&name.to_string())?;
        target.reported.or(target.manifest).filter(|_| target.image == *id)
    }

    /// Returns the time at which an image was pulled or loaded.
    pub fn stored_at(&self, id: &Digest) -> Option<std::time::SystemTime> {
        self.inner.disk.image(id).metadata().ok()?.modified().ok()
    }

    /// Removes a name, and the image too if that was its last name. An ID removes the image with
    /// all its names. Removing an image that is in use fails.
    pub async fn remove(&self, reference: &Reference) -> Result<Removed, ImageError> {
        self.remove_for(&Request::new(reference.clone())).await
    }

    /// Like [`Store::remove`], but honours the platform of `request`.
    pub async fn remove_for(&self, request: &Request) -> Result<Removed, ImageError> {
        let name = request.name();
        let (inner, reference, inventory_name) =
            (Arc::clone(&self.inner), request.reference.clone(), name.clone());
        let removed = blocking(&name, move || {
            let mut inventory = inner.inventory();
            let removal = match &reference {
                Reference::Id(id) => inventory.remove_image(id),
                _ => inventory.remove_name(&inventory_name),
            };
            let removal = removal.map_err(|error| match error {
                RemoveError::Unknown => ImageError::NotPresent { image: inventory_name.clone() },
                RemoveError::InUse => ImageError::InUse { image: inventory_name.clone() },
            })?;
            apply_removal(&inner.disk, &removal)
        })
        .await?;
        // Sweep first, so that a full disk has space for `names.json`.
        let removed = self.sweep_removed(removed).await?;
        self.inner.save_names().await?;
        Ok(removed)
    }

    /// Removes images that are not pinned by an [`Image`], not in `in_use`, and idle for at least
    /// `min_idle`. Then removes unreferenced layers.
    pub async fn gc(
        &self,
        in_use: &BTreeSet<Digest>,
        min_idle: Duration,
    ) -> Result<Removed, ImageError> {
        let (inner, in_use) = (Arc::clone(&self.inner), in_use.clone());
        let removed = blocking("garbage collection", move || {
            let idle_ms = u64::try_from(min_idle.as_millis()).unwrap_or(u64::MAX);
            // Usage before the store was opened is unknown, so idle time counts from then.
            let since_ms = inner.now_ms().checked_sub(idle_ms).map_or(0, |since| since + 1);
            let mut inventory = inner.inventory();
            let removal = inventory.collect(&in_use, since_ms);
            apply_removal(&inner.disk, &removal)
        })
        .await?;
        // Sweep first, so that a full disk has space for `names.json`.
        let removed = self.sweep_removed(removed).await?;
        self.inner.save_names().await?;
        Ok(removed)
    }

    /// Records that a task uses the image, which makes it eligible for [`Store::collect_spent`].
    pub fn note_task(&self, image: &Image) {
        self.inner.inventory().record_task_use(image.id);
    }

    /// Removes task images that have been unused for `delay`, except loaded ones. Also returns the
    /// time until the next one expires.
    pub async fn collect_spent(
        &self,
        delay: Duration,
    ) -> Result<(Removed, Option<Duration>), ImageError> {
        let inner = Arc::clone(&self.inner);
        let (removed, next) = blocking("garbage collection", move || {
            let (now, delay) = (inner.now_ms(), delay.as_millis().try_into().unwrap_or(u64::MAX));
            let mut inventory = inner.inventory();
            let (removal, next) = inventory.collect_expired(now, delay);
            let next = next.map(|due| Duration::from_millis(due.saturating_sub(now)));
            Ok((apply_removal(&inner.disk, &removal)?, next))
        })
        .await?;
        if removed.0.images.is_empty() {
            return Ok((Removed::default(), next));
        }
        let removed = self.sweep_removed(removed).await?;
        self.inner.save_names().await?;
        Ok((removed, next))
    }

    /// Completes once an image has been released since the previous call. Supports a single waiter.
    pub async fn released(&self) {
        self.inner.released.notified().await;
    }

    async fn sweep_removed(
        &self,
        (removed, trash): (Removed, Vec<PathBuf>),
    ) -> Result<Removed, ImageError> {
        blocking("garbage collection", move || {
            Disk::sweep(trash);
            Ok(removed)
        })
        .await
    }
}

/// Whether the image's source must be consulted even if the store has the image.
fn must_check_source(request: &Request) -> bool {
    match (request.policy, &request.reference) {
        (_, Reference::Id(_)) | (PullPolicy::Never, _) => false,
        (PullPolicy::Always, _) => true,
        (PullPolicy::IfNotPresent, Reference::Registry(_)) => false,
        (
            PullPolicy::IfNotPresent,
            Reference::Layout { path, .. }
            | Reference::OciArchive { path, .. }
            | Reference::DockerArchive { path, .. },
        ) => path.exists(),
    }
}

/// Deletes image records and moves layers to `tmp`. The caller holds the inventory lock, so nothing
/// can start using them meanwhile.
fn apply_removal(disk: &Disk, removal: &Removal) -> Result<(Removed, Vec<PathBuf>), ImageError> {
    let mut trash = Vec::new();
    for id in &removal.images {
        trash.extend(disk.remove_image(id)?);
    }
    for layer in &removal.layers {
        trash.push(disk.remove_layer(&layer.diff_id)?);
    }
    let removed = Removed {
        images: removal.images.clone(),
        layers: removal.layers.len(),
        bytes: removal.layers.iter().map(|layer| layer.size).sum(),
    };
    Ok((removed, trash))
}
