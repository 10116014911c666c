//! Pulls an image into the store: resolves the manifest, fetches missing layers and writes the
//! image record.
//!
//! ```text
//! reference → manifest → [index: platform → manifest] → config → layers (3 at a time) → sync → image → name
//! ```
//!
//! The image is pinned before its first layer is fetched and published after its last, so garbage
//! collection and concurrent pulls never see a partial image.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::{StreamExt as _, TryStreamExt as _};
use tokio::sync::{OwnedMutexGuard, mpsc};

use super::config::Config;
use super::digest::Digest;
use super::disk::{Disk, Staged};
use super::error::ImageError;
use super::inventory::{Layer, Record, Target};
use super::layers::{self, Expected, LayerError};
use super::local::{ArchiveSource, FileRange, LocalError, LocalImage, MAX_JSON_BYTES};
use super::manifest::{Descriptor, Manifest, ManifestError, Platform};
use super::progress::{Event, Notice, Progress};
use super::reference::{Name, Reference};
use super::registry::{BlobReader, RegistryError, RemoteImage};
use super::reserve::ReserveReached;
use super::store::{Image, Inner, Lease, Request, Store, blocking};
use super::writeback::Writeback;

/// Capacity, in chunks, of the channel between a download and its unpacking thread.
const CHUNK_CHANNEL_CAPACITY: usize = 32;
/// Layers of one image that are requested concurrently. The store's semaphore limits the total
/// across images.
const MAX_CONCURRENT_LAYERS_PER_IMAGE: usize = 3;
/// Maximum number of indexes between a tag and its image manifest.
pub(crate) const MAX_INDEX_DEPTH: usize = 4;

/// Local input that contains images.
pub(crate) enum LocalInput {
    Path(PathBuf),
    /// An uploaded archive.
    Uploaded(File),
}

/// The config of an image and the sources of its layers.
struct PullPlan {
    manifest: Option<Digest>,
    /// The digest that the registry reported for the tag.
    reported: Option<Digest>,
    config: Vec<u8>,
    /// Base layer first.
    layers: Vec<LayerSource>,
    /// Whether the image comes from `image load`.
    loaded: bool,
}

enum LayerSource {
    Remote(Arc<RemoteImage>, Descriptor),
    Local(Option<Digest>, Result<FileRange, LocalError>),
}

/// Resolves `request` at its source and pulls the image. `guard` is the name's fetch lock, if the
/// caller holds it.
pub(crate) async fn pull(
    inner: &Arc<Inner>,
    request: &Request,
    mut guard: Option<OwnedMutexGuard<()>>,
    progress: &Progress,
) -> Result<(Arc<Record>, Lease), ImageError> {
    let image = request.name();
    let platform = request.platform();
    let plan = match &request.reference {
        Reference::Registry(name) => {
            match from_registry(inner, name, request, &mut guard, progress).await? {
                Resolution::Unchanged(record, lease) => return Ok((record, lease)),
                Resolution::PullPlan(plan) => plan,
            }
        }
        Reference::Layout { path, tag } | Reference::OciArchive { path, tag } => {
            let tag = tag.clone();
            let find = move |tree: &ArchiveSource| tree.oci_image(tag.as_deref(), &platform);
            from_files(inner, &image, LocalInput::Path(path.clone()), find).await?.into()
        }
        Reference::DockerArchive { path, name } => {
            let name = name.clone();
            let find = move |tree: &ArchiveSource| tree.docker_image(name.as_deref(), &platform);
            from_files(inner, &image, LocalInput::Path(path.clone()), find).await?.into()
        }
        Reference::Id(_) => return Err(ImageError::NotPresent { image }),
    };
    install(inner, &image, plan, std::slice::from_ref(&image), progress).await
}

/// Loads every image in an archive or layout directory.
pub(crate) async fn load(
    store: &Store,
    files: LocalInput,
    name: Option<&Reference>,
    progress: &Progress,
) -> Result<Vec<Image>, ImageError> {
    let inner = &store.inner;
    let image = match &files {
        LocalInput::Path(path) => path.display().to_string(),
        LocalInput::Uploaded(_) => "archive".to_owned(),
    };
    let found = from_files(inner, &image, files, |tree| tree.images(&Platform::host())).await?;
    if name.is_some() && found.len() != 1 {
        let names: Vec<String> = found.iter().flat_map(|found| found.names.clone()).collect();
        return Err(ImageError::Local { image, source: LocalError::Several(names.join(", ")) });
    }
    let mut images = Vec::new();
    for found in found {
        let names: Vec<Reference> = match name {
            Some(name) => vec![name.clone()],
            None => found.names.iter().filter_map(|name| name.parse().ok()).collect(),
        };
        let canonical_names: Vec<String> = names.iter().map(Reference::to_string).collect();
        let plan = PullPlan { loaded: true, ..found.into() };
        let (record, lease) = install(inner, &image, plan, &canonical_names, progress).await?;
        let reference = names.into_iter().next().unwrap_or(Reference::Id(record.id));
        images.push(store.image(reference, &record, lease));
    }
    Ok(images)
}

/// Loads one image of an open archive without giving it a name. `wanted` selects the image if there
/// are several.
pub(crate) async fn load_unnamed(
    store: &Store,
    (file, path): (File, &std::path::Path),
    wanted: String,
    platform: Platform,
) -> Result<Image, ImageError> {
    let (inner, image) = (&store.inner, path.display().to_string());
    let find = move |tree: &ArchiveSource| {
        let named = tree.docker_image(Some(&wanted), &platform);
        named.or_else(|error| tree.docker_image(None, &platform).map_err(|_| error))
    };
    let found = from_files(inner, &image, LocalInput::Uploaded(file), find).await?;
    let (record, lease) = install(inner, &image, found.into(), &[], &Progress::none()).await?;
    Ok(store.image(Reference::Id(record.id), &record, lease))
}

impl From<LocalImage> for PullPlan {
    fn from(found: LocalImage) -> Self {
        let layers = found
            .layers
            .into_iter()
            .map(|(digest, range)| LayerSource::Local(digest, range))
            .collect();
        Self {
            manifest: found.manifest,
            reported: None,
            config: found.config,
            layers,
            loaded: false,
        }
    }
}

async fn from_files<T, F>(
    inner: &Arc<Inner>,
    image: &str,
    files: LocalInput,
    find: F,
) -> Result<T, ImageError>
where
    T: Send + 'static,
    F: FnOnce(&ArchiveSource) -> Result<T, LocalError> + Send + 'static,
{
    let (scratch, max_bytes, name) = (inner.disk.tmp(), inner.config.limit.bytes, image.to_owned());
    blocking(image, move || {
        let tree = match files {
            LocalInput::Path(path) => ArchiveSource::open(&path, &scratch, max_bytes),
            LocalInput::Uploaded(file) => ArchiveSource::archive(file, &scratch, max_bytes),
        };
        tree.and_then(|tree| find(&tree))
            .map_err(|source| ImageError::Local { image: name, source })
    })
    .await
    .map_err(|error| prefer_no_room(inner, error))
}

enum Resolution {
    /// The stored image matches the registry's.
    Unchanged(Arc<Record>, Lease),
    PullPlan(PullPlan),
}

/// Resolves a reference in its registry. Takes the name's fetch lock, unless `guard` already holds
/// it, once a HEAD request shows that the stored image is outdated.
async fn from_registry(
    inner: &Arc<Inner>,
    name: &Name,
    request: &Request,
    guard: &mut Option<OwnedMutexGuard<()>>,
    progress: &Progress,
) -> Result<Resolution, ImageError> {
    let image = request.name();
    let to_error = |source: RegistryError| ImageError::Registry { image: image.clone(), source };
    let manifest_error = |source| ImageError::Manifest { image: image.clone(), source };
    let remote = inner.registries.remote(name, &request.auth, progress).await.map_err(to_error)?;
    let supports_head = inner.inventory().name(&image).is_some_and(|it| it.reported.is_some());
    if supports_head && let Some(current) = remote.current_digest().await.map_err(to_error)? {
        let unchanged = || find_unchanged(inner, &image, |target| target.reported == Some(current));
        if guard.is_none() && unchanged().is_none() {
            progress.notify(Notice::Outdated);
            *guard = Some(inner.fetch_lock(image.clone()).await);
        }
        if let Some((record, lease)) = unchanged() {
            return Ok(Resolution::Unchanged(record, lease));
        }
    }
    let fetched = remote.manifest(name.digest()).await.map_err(to_error)?;
    let (mut digest, reported) = (Digest::of(&fetched.bytes), fetched.reported);
    let mut parsed = Manifest::parse(&fetched.bytes).map_err(manifest_error)?;
    for _ in 0..=MAX_INDEX_DEPTH {
        if let Manifest::Index(entries) = &parsed {
            digest = request.platform().choose(entries).map_err(manifest_error)?.digest;
        }
        let manifest = Some(digest);
        if let Some((record, lease)) = find_unchanged(inner, &image, |it| it.manifest == manifest) {
            // The index changes whenever the image of another platform does.
            inner
                .inventory()
                .set_name(image.clone(), Target { image: record.id, manifest, reported });
            if let Err(error) = inner.save_names().await {
                tracing::warn!(image, %error, "failed to store the digest of an unchanged image");
            }
            return Ok(Resolution::Unchanged(record, lease));
        }
        if let Manifest::Image { config, layers } = parsed {
            progress.notify(Notice::Outdated);
            let config = remote.blob(&config, MAX_JSON_BYTES).await.map_err(to_error)?;
            let remote = Arc::new(remote);
            let layers = layers.into_iter().map(|it| LayerSource::Remote(Arc::clone(&remote), it));
            let plan =
                PullPlan { manifest, reported, config, layers: layers.collect(), loaded: false };
            return Ok(Resolution::PullPlan(plan));
        }
        let fetched = remote.manifest(Some(&digest)).await.map_err(to_error)?;
        parsed = Manifest::parse(&fetched.bytes).map_err(manifest_error)?;
    }
    Err(manifest_error(ManifestError::MediaType("deeply nested index".to_owned())))
}

/// Returns the stored image, already pinned, if `is_current` accepts the target of its name.
fn find_unchanged(
    inner: &Arc<Inner>,
    image: &str,
    is_current: impl Fn(&Target) -> bool,
) -> Option<(Arc<Record>, Lease)> {
    let id = inner.inventory().name(image).filter(|target| is_current(target))?.image;
    let lease = inner.lease(id);
    let record = inner.inventory().image(&id).map(Arc::clone)?;
    inner.is_intact(&record).then_some((record, lease))
}

/// Replaces an error whose cause is the disk reserve.
fn prefer_no_room(inner: &Inner, error: ImageError) -> ImageError {
    match ReserveReached::find(&error) {
        Some(ReserveReached { free, reserve }) => {
            ImageError::NoRoom { path: inner.disk.tmp(), free, reserve }
        }
        None => error,
    }
}

/// Protects layers from garbage collection until an image references them.
#[derive(Debug)]
pub(crate) struct LayerPins {
    inner: Arc<Inner>,
    diff_ids: Vec<Digest>,
}

impl LayerPins {
    pub(crate) fn new(inner: &Arc<Inner>, diff_ids: &[Digest]) -> Self {
        inner.inventory().pin_layers(diff_ids);
        Self { inner: Arc::clone(inner), diff_ids: diff_ids.to_vec() }
    }
}

impl Drop for LayerPins {
    fn drop(&mut self) {
        self.inner.inventory().unpin_layers(&self.diff_ids);
    }
}

/// Fetches the layers, stores the image and points `names` at it.
async fn install(
    inner: &Arc<Inner>,
    image: &str,
    plan: PullPlan,
    names: &[String],
    progress: &Progress,
) -> Result<(Arc<Record>, Lease), ImageError> {
    let id = Digest::of(&plan.config);
    let config_error = |source| ImageError::Config { image: image.to_owned(), digest: id, source };
    let config = Config::parse(&plan.config).map_err(config_error)?;
    let text = String::from_utf8(plan.config)
        .map_err(|error| config_error(serde::de::Error::custom(error)))?;
    check_config(image, &config, plan.layers.len())?;
    let lease = inner.lease(id);
    let _pins = LayerPins::new(inner, &config.diff_ids);
    progress.emit(Event::Layers(config.diff_ids.len()));
    let writeback = Writeback::open(inner)?;
    let progress = &writeback.counting(progress.clone());
    let layers = futures::stream::iter(config.diff_ids.iter().copied().zip(plan.layers))
        .map(|(diff_id, source)| layer(&writeback, image, diff_id, source, progress))
        .buffer_unordered(MAX_CONCURRENT_LAYERS_PER_IMAGE)
        .try_for_each(|()| std::future::ready(Ok(())));
    writeback.during(image, layers).await?;
    let record = Arc::new(record(inner, image, id, config, plan.loaded)?);
    write_record(inner, image, &record, text, writeback).await?;
    add_image(inner, image, &record)?;
    for name in names {
        let target = Target { image: id, manifest: plan.manifest, reported: plan.reported };
        inner.inventory().set_name(name.clone(), target);
    }
    inner.save_names().await?;
    Ok((record, lease))
}

/// Publishes a written image. Until then, a failed sync of another image can discard its layers.
pub(crate) fn add_image(
    inner: &Inner,
    image: &str,
    record: &Arc<Record>,
) -> Result<(), ImageError> {
    inner.inventory().add_image(Arc::clone(record), inner.now_ms());
    let missing = || ImageError::NotPresent { image: image.to_owned() };
    inner.is_intact(record).then_some(()).ok_or_else(missing)
}

fn check_config(image: &str, config: &Config, layers: usize) -> Result<(), ImageError> {
    let os = &config.image.os;
    if !os.is_empty() && os != "linux" {
        return Err(ImageError::System { image: image.to_owned(), os: os.clone() });
    }
    if config.diff_ids.len() != layers {
        let source = ManifestError::Count { diff_ids: config.diff_ids.len(), layers };
        return Err(ImageError::Manifest { image: image.to_owned(), source });
    }
    let (architecture, host) = (&config.image.architecture, Platform::host());
    if !architecture.is_empty() && *architecture != host.architecture {
        // Only a warning: emulation may be configured, and some build tools record the wrong
        // architecture.
        tracing::warn!(image, %architecture, host = %host, "image architecture differs from the host's");
    }
    Ok(())
}

fn record(
    inner: &Arc<Inner>,
    image: &str,
    id: Digest,
    config: Config,
    loaded: bool,
) -> Result<Record, ImageError> {
    let inventory = inner.inventory();
    // A loaded image stays exempt from collection even if it is pulled later.
    let loaded = loaded || inventory.image(&id).is_some_and(|known| known.loaded);
    let layers = config.diff_ids.iter().map(|diff_id| {
        // The layer is pinned, so it is missing only if its files were deleted externally.
        let size = inventory
            .layer(diff_id)
            .ok_or_else(|| ImageError::NotPresent { image: image.to_owned() })?;
        Ok(Layer { diff_id: *diff_id, size })
    });
    let layers = layers.collect::<Result<_, ImageError>>()?;
    Ok(Record {
        id,
        config: Arc::new(config.image),
        details: Arc::new(config.details),
        layers,
        loaded,
    })
}

/// Writes the image record, after syncing any layers that are not yet durable.
pub(crate) async fn write_record(
    inner: &Arc<Inner>,
    image: &str,
    record: &Arc<Record>,
    config: String,
    writeback: Arc<Writeback>,
) -> Result<(), ImageError> {
    // Pulls of two different names may resolve to this image concurrently.
    let _guard = inner.fetch_lock(format!("image {}", record.id)).await;
    let must_sync = {
        let inventory = inner.inventory();
        if inventory.image(&record.id).is_some_and(|known| known.loaded == record.loaded) {
            return Ok(());
        }
        record.layers.iter().any(|layer| !inventory.is_durable(&layer.diff_id))
    };
    let (inner, record) = (Arc::clone(inner), Arc::clone(record));
    blocking(image, move || {
        if inner.disk.write_parents(&record)? {
            writeback.sync().inspect_err(|_| Disk::sweep(vec![inner.disk.parents(&record.id)]))?;
        } else if must_sync {
            writeback.sync()?;
        }
        inner.disk.write_image(&record, &config)
    })
    .await
}

/// Fetches one layer into the store, or waits for a concurrent fetch of the same layer.
async fn layer(
    writeback: &Arc<Writeback>,
    image: &str,
    diff_id: Digest,
    source: LayerSource,
    progress: &Progress,
) -> Result<(), ImageError> {
    let inner = &writeback.inner;
    let _guard = inner.fetch_lock(diff_id.to_string()).await;
    if inner.inventory().layer(&diff_id).is_some() {
        progress.emit(Event::Present(diff_id));
        return Ok(());
    }
    let stopped = |_| ImageError::Stopped { image: image.to_owned() };
    let _slot = inner.slots.acquire().await.map_err(stopped)?;
    match source {
        LayerSource::Remote(remote, blob) => {
            // Some tools omit the size.
            let length = if blob.size == 0 { u64::MAX } else { blob.size };
            let bytes = (blob.size > 0).then_some(blob.size);
            progress.emit(Event::Started { layer: diff_id, bytes });
            let expected = Expected { blob: Some((blob.digest, length)), diff_id };
            let (sender, receiver) = mpsc::channel(CHUNK_CHANNEL_CAPACITY);
            // Moving the sender into the future drops it on completion, which unblocks the reader.
            let sending = async move { remote.send(&blob, &sender).await };
            let unpacking = unpack(writeback, image, BlobReader::new(receiver), expected, progress);
            let (sent, unpacked) = futures::join!(sending, unpacking);
            sent.map_err(|source| ImageError::Registry { image: image.to_owned(), source })?;
            unpacked
        }
        LayerSource::Local(digest, range) => {
            let range =
                range.map_err(|source| ImageError::Local { image: image.to_owned(), source })?;
            progress.emit(Event::Started { layer: diff_id, bytes: Some(range.length) });
            let expected = Expected { blob: digest.map(|digest| (digest, range.length)), diff_id };
            unpack(writeback, image, range, expected, progress).await
        }
    }
}

/// Unpacks a blob on a blocking thread and publishes the layer.
async fn unpack<R: Read + Send + 'static>(
    writeback: &Arc<Writeback>,
    image: &str,
    blob: R,
    expected: Expected,
    progress: &Progress,
) -> Result<(), ImageError> {
    let (writeback, name, reporter) = (Arc::clone(writeback), image.to_owned(), progress.clone());
    blocking(image, move || {
        let inner = &writeback.inner;
        let to_error = |source| {
            let (image, layer) = (name.clone(), expected.diff_id);
            prefer_no_room(inner, ImageError::Layer { image, layer, source: Box::new(source) })
        };
        let staged = Staged::new(inner.disk.scratch()?)?;
        let clone = |file: &File| file.try_clone().map_err(LayerError::Store).map_err(to_error);
        let (root, discard) = (clone(&staged.root)?, clone(&staged.discard)?);
        let blob = ProgressReader { reader: blob, layer: expected.diff_id, progress: &reporter, inner };
        let unpacked = layers::unpack(blob, &expected, root, discard, inner.config.limit).map_err(to_error)?;
        let layer = Layer { diff_id: expected.diff_id, size: unpacked.size };
        inner.disk.publish_layer(&staged, &layer, &unpacked.implicit_dirs)?;
        inner.inventory().add_layer(layer);
        // This thread outlives a pull that has failed.
        writeback.check(Some(layer.diff_id))?;
        tracing::debug!(image = %name, layer = %layer.diff_id, size = layer.size, entries = unpacked.entries, "layer unpacked");
        reporter.emit(Event::Done(layer.diff_id));
        Ok(())
    })
    .await
}

/// A reader that reports the bytes read as progress events.
struct ProgressReader<'a, R> {
    reader: R,
    layer: Digest,
    progress: &'a Progress,
    inner: &'a Inner,
}

impl<R: Read> Read for ProgressReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.reader.read(buffer)?;
        self.inner.bytes_read.fetch_add(read as u64, Ordering::Relaxed);
        self.progress.emit(Event::Read { layer: self.layer, bytes: read as u64 });
        Ok(read)
    }
}
