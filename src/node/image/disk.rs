//! On-disk layout of the image store, and atomic changes to it.
//!
//! ```text
//! <root>/                 mode 0700
//!   lock                  held while a process has the store open
//!   boot                  boot ID at the time the store was last opened
//!   names.json            canonical reference → image ID, manifest digest
//!   images/<id>.json      the image config as pulled, and the layer sizes
//!   kept/<id>             the time until which an undo may need the image
//!   layers/<diff id>/
//!     diff/               the unpacked layer, an overlayfs lowerdir
//!     layer.json          the layer size
//!     implicit            directories that the archive does not list, separated by NUL
//!   parents/<id>/         top layer that restores the attributes of such directories
//!   empty/                lowerdir for images without layers
//!   tmp/                  data being created or removed; emptied on the next open
//! ```
//!
//! A layer is unpacked in `tmp` and renamed into `layers` once it is complete and verified. An
//! image record is written only after its layers are synced with syncfs(2), so referenced layers
//! survive a power failure intact. Unreferenced layers may not: they are removed after a reboot,
//! but kept after a process crash.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stead_sys::fs::{try_lock_file, write_atomic};
use stead_sys::remove_tree;

use super::config::Config;
use super::digest::Digest;
use super::error::ImageError;
use super::inventory::{Layer, Record, Target};
use super::parents::{self, LayerDirs};

const FORMAT: u32 = 1;

/// The store's directory.
#[derive(Debug)]
pub(crate) struct Disk {
    root: PathBuf,
    /// Holds the store's lock until dropped.
    _lock: File,
}

/// Contents of the store at the time it was opened.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    pub(crate) records: Vec<Arc<Record>>,
    /// Includes the tags of images that were collected.
    pub(crate) names: BTreeMap<String, Target>,
    /// Intact layers that no image references.
    pub(crate) unreferenced: Vec<Layer>,
}

#[derive(Serialize, Deserialize)]
struct ImageFile {
    format: u32,
    /// The config, byte for byte. The image ID is its digest.
    config: String,
    layers: Vec<Layer>,
    #[serde(default)]
    loaded: bool,
}

#[derive(Serialize, Deserialize)]
struct NamesFile {
    format: u32,
    names: BTreeMap<String, Target>,
}

#[derive(Serialize, Deserialize)]
struct LayerFile {
    format: u32,
    size: u64,
}

/// A temporary directory in the store, removed recursively on drop.
#[derive(Debug)]
pub(crate) struct Scratch {
    path: PathBuf,
}

impl Scratch {
    pub(crate) fn layer(&self, diff_id: &Digest) -> PathBuf {
        self.path.join(diff_id.hex())
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = remove_tree::remove(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "failed to remove temporary directory of the image store; retrying at the next start");
        }
    }
}

pub(crate) fn record_path(id: &Digest) -> String {
    format!("images/{}.json", id.hex())
}

pub(crate) fn layer_path(diff_id: &Digest) -> String {
    format!("layers/{}", diff_id.hex())
}

pub(crate) fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> ImageError {
    let path = path.to_owned();
    move |source| ImageError::Store { action, path, source }
}

pub(crate) fn create_dir(path: &Path, mode: u32) -> Result<(), ImageError> {
    let created = DirBuilder::new().recursive(true).mode(mode).create(path);
    // The directory may have existed already, or the umask may have changed its mode.
    created
        .and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode)))
        .map_err(failed("create", path))
}

impl Disk {
    /// Opens or creates the store. Fails if another process has it open.
    pub(crate) fn open(root: &Path) -> Result<Self, ImageError> {
        if let Some(parent) = root.parent() {
            fs::create_dir_all(parent).map_err(failed("create", parent))?;
        }
        create_dir(root, 0o700)?;
        for name in ["images", "layers", "parents", "tmp"] {
            create_dir(&root.join(name), 0o700)?;
        }
        create_dir(&root.join("empty"), 0o755)?;
        let path = root.join("lock");
        let lock = try_lock_file(&path).map_err(failed("lock", &path))?;
        let lock = lock.ok_or_else(|| ImageError::Locked { path: root.to_owned() })?;
        Ok(Self { root: root.to_owned(), _lock: lock })
    }

    pub(crate) fn layer(&self, diff_id: &Digest) -> PathBuf {
        self.root.join("layers").join(diff_id.hex()).join("diff")
    }

    /// Returns the path of an image's additional top layer, which most images do not have.
    pub(crate) fn parents(&self, id: &Digest) -> PathBuf {
        self.root.join("parents").join(id.hex())
    }

    /// Creates the additional top layer if the image needs it. Returns whether it was created.
    pub(crate) fn write_parents(&self, record: &Record) -> Result<bool, ImageError> {
        let dirs = |layer: &Layer| {
            let root = self.layer(&layer.diff_id);
            let listed = fs::read(root.with_file_name("implicit")).unwrap_or_default();
            let paths = listed.split(|byte| *byte == 0).filter(|path| !path.is_empty());
            LayerDirs { root, implicit: paths.map(|path| OsStr::from_bytes(path).into()).collect() }
        };
        let plan = parents::plan(&record.layers.iter().map(dirs).collect::<Vec<_>>());
        let to = self.parents(&record.id);
        if plan.is_empty() || to.exists() {
            return Ok(false);
        }
        let scratch = self.scratch()?;
        let from = scratch.path.join("parents");
        create_dir(&from, 0o755)?;
        let created = parents::create(&plan, &from).and_then(|()| fs::rename(&from, &to));
        created.map(|()| true).map_err(failed("create", &to))
    }

    pub(crate) fn empty_layer(&self) -> PathBuf {
        self.root.join("empty")
    }

    pub(crate) fn kept(&self, id: &Digest) -> PathBuf {
        self.root.join("kept").join(id.hex())
    }

    pub(crate) fn tmp(&self) -> PathBuf {
        self.root.join("tmp")
    }

    pub(crate) fn image(&self, id: &Digest) -> PathBuf {
        self.root.join(record_path(id))
    }

    /// Reads the store's contents. Discards damaged images and layers that a power failure may have
    /// left incomplete.
    pub(crate) fn load(&self) -> Result<Contents, ImageError> {
        let mut contents = Contents::default();
        let mut on_disk = self.layers_on_disk()?;
        for path in list_dir(&self.root.join("images"))? {
            match read_record(&path) {
                Ok(record)
                    if record.layers.iter().all(|layer| on_disk.contains_key(&layer.diff_id)) =>
                {
                    contents.records.push(Arc::new(record));
                }
                Ok(_) => Self::drop_damaged_image(&path, "a layer of the image is missing")?,
                Err(error) => Self::drop_damaged_image(&path, &error.to_string())?,
            }
        }
        for layer in contents.records.iter().flat_map(|record| &record.layers) {
            on_disk.remove(&layer.diff_id);
        }
        for path in list_dir(&self.root.join("parents"))? {
            let id = digest_from_file_name(&path);
            if !contents.records.iter().any(|record| Some(record.id) == id) {
                self.discard(&path)?;
            }
        }
        contents.names = self.read_names();
        let same_boot = self.is_same_boot();
        for (diff_id, path) in on_disk {
            match read_json::<LayerFile>(&path.join("layer.json")) {
                Ok(file) if same_boot => {
                    contents.unreferenced.push(Layer { diff_id, size: file.size });
                }
                Ok(_) | Err(_) => drop(self.discard(&path)?),
            }
        }
        self.write_boot()?;
        Ok(contents)
    }

    pub(crate) fn layers_on_disk(&self) -> Result<BTreeMap<Digest, PathBuf>, ImageError> {
        let paths = list_dir(&self.root.join("layers"))?;
        Ok(paths
            .into_iter()
            .filter_map(|path| Some((digest_from_file_name(&path)?, path)))
            .collect())
    }

    fn drop_damaged_image(path: &Path, reason: &str) -> Result<(), ImageError> {
        tracing::warn!(path = %path.display(), reason, "dropping damaged image from the store");
        fs::remove_file(path).map_err(failed("remove", path))
    }

    fn read_names(&self) -> BTreeMap<String, Target> {
        let path = self.root.join("names.json");
        match read_json::<NamesFile>(&path) {
            Ok(file) => file.names,
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "failed to read image names; each is restored by its next pull");
                BTreeMap::new()
            }
        }
    }

    fn is_same_boot(&self) -> bool {
        fs::read_to_string(self.root.join("boot")).is_ok_and(|boot| boot == current_boot_id())
    }

    fn write_boot(&self) -> Result<(), ImageError> {
        let path = self.root.join("boot");
        if self.is_same_boot() {
            return Ok(());
        }
        write_atomic(&path, current_boot_id().as_bytes(), 0o600).map_err(failed("write", &path))
    }

    /// Removes the given paths in `tmp`. May block for a long time.
    pub(crate) fn sweep(leftovers: Vec<PathBuf>) {
        for path in leftovers {
            let removed =
                if path.is_dir() { remove_tree::remove(&path) } else { fs::remove_file(&path) };
            if let Err(error) = removed {
                tracing::warn!(path = %path.display(), %error, "failed to remove leftover files from the image store");
            }
        }
    }

    /// Lists the paths that a previous process left in `tmp`.
    pub(crate) fn leftovers(&self) -> Result<Vec<PathBuf>, ImageError> {
        list_dir(&self.tmp())
    }

    /// Creates an empty temporary directory.
    pub(crate) fn scratch(&self) -> Result<Scratch, ImageError> {
        let path = self.tmp().join(stead_sys::ids::uuid());
        create_dir(&path, 0o700)?;
        Ok(Scratch { path })
    }

    /// Atomically moves a directory to `tmp`.
    fn discard(&self, path: &Path) -> Result<PathBuf, ImageError> {
        let to = self.tmp().join(stead_sys::ids::uuid());
        fs::rename(path, &to).map_err(failed("remove", path))?;
        Ok(to)
    }

    /// Moves a layer out of the store. Returns its new path, to be passed to [`Disk::sweep`].
    pub(crate) fn remove_layer(&self, diff_id: &Digest) -> Result<PathBuf, ImageError> {
        self.discard(&self.root.join("layers").join(diff_id.hex()))
    }

    /// Removes an image record, but not its layers. Returns a path to be passed to
    /// [`Disk::sweep`], if the image had an additional top layer.
    pub(crate) fn remove_image(&self, id: &Digest) -> Result<Option<PathBuf>, ImageError> {
        let (path, parents) = (self.image(id), self.parents(id));
        fs::remove_file(&path).map_err(failed("remove", &path))?;
        drop(fs::remove_file(self.kept(id)));
        parents.exists().then(|| self.discard(&parents)).transpose()
    }

    /// Moves a completed [`Staged`] layer into the store. Succeeds if the layer is already there.
    pub(crate) fn publish_layer(
        &self,
        staged: &Staged,
        layer: &Layer,
        implicit_dirs: &BTreeSet<PathBuf>,
    ) -> Result<(), ImageError> {
        let json = to_json(&LayerFile { format: FORMAT, size: layer.size });
        let from = staged.scratch.path.join("layer");
        let path = from.join("layer.json");
        fs::write(&path, json).map_err(failed("write", &path))?;
        if !implicit_dirs.is_empty() {
            let paths: Vec<&[u8]> =
                implicit_dirs.iter().map(|it| it.as_os_str().as_bytes()).collect();
            let path = from.join("implicit");
            fs::write(&path, paths.join(&0)).map_err(failed("write", &path))?;
        }
        self.move_layer_in(&from, &layer.diff_id)
    }

    pub(crate) fn move_layer_in(&self, from: &Path, diff_id: &Digest) -> Result<(), ImageError> {
        let to = self.root.join(layer_path(diff_id));
        match fs::rename(from, &to) {
            Err(error) if error.kind() != io::ErrorKind::DirectoryNotEmpty => {
                Err(failed("create", &to)(error))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Returns the real path of the store, and all relative paths but these records and layers.
    pub(crate) fn all_except(
        &self,
        needed: &BTreeSet<String>,
    ) -> Result<(PathBuf, Vec<String>), ImageError> {
        let root = self.root.canonicalize().map_err(failed("read", &self.root))?;
        let mut paths = list_dir(&root)?;
        for dir in [root.join("images"), root.join("layers")] {
            paths.retain(|path| *path != dir);
            paths.extend(list_dir(&dir)?);
        }
        let relative = paths.iter().filter_map(|path| path.strip_prefix(&root).ok()?.to_str());
        let others = relative.filter(|path| !needed.contains(*path)).map(str::to_owned).collect();
        Ok((root, others))
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    pub(crate) fn write_image(&self, record: &Record, config: &str) -> Result<(), ImageError> {
        let file = ImageFile {
            format: FORMAT,
            config: config.to_owned(),
            layers: record.layers.clone(),
            loaded: record.loaded,
        };
        let path = self.image(&record.id);
        write_atomic(&path, &to_json(&file), 0o600).map_err(failed("write", &path))
    }

    pub(crate) fn write_names(&self, names: &BTreeMap<String, Target>) -> Result<(), ImageError> {
        let path = self.root.join("names.json");
        let file = NamesFile { format: FORMAT, names: names.clone() };
        write_atomic(&path, &to_json(&file), 0o600).map_err(failed("write", &path))
    }
}

/// A layer that is being unpacked.
#[derive(Debug)]
pub(crate) struct Staged {
    scratch: Scratch,
    pub(crate) root: File,
    pub(crate) discard: File,
}

impl Staged {
    pub(crate) fn new(scratch: Scratch) -> Result<Self, ImageError> {
        let (layer, discard) = (scratch.path.join("layer"), scratch.path.join("discard"));
        create_dir(&layer, 0o700)?;
        let root = layer.join("diff");
        create_dir(&root, 0o755)?;
        create_dir(&discard, 0o700)?;
        let open = |path: &Path| File::open(path).map_err(failed("open", path));
        Ok(Self { root: open(&root)?, discard: open(&discard)?, scratch })
    }
}

fn list_dir(path: &Path) -> Result<Vec<PathBuf>, ImageError> {
    fs::read_dir(path)
        .and_then(|entries| entries.map(|entry| entry.map(|entry| entry.path())).collect())
        .map_err(failed("read", path))
}

fn digest_from_file_name(path: &Path) -> Option<Digest> {
    Digest::from_hex(path.file_name()?.to_str()?).ok()
}

pub(crate) fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> io::Result<T> {
    Ok(stead_sys::json::from_slice(&fs::read(path)?)?)
}

pub(crate) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("store records have string keys and always serialize")
}

fn read_record(path: &Path) -> io::Result<Record> {
    let id = path.file_stem().and_then(|stem| Digest::from_hex(stem.to_str()?).ok());
    Ok(parse_record(id, &fs::read(path)?)?.0)
}

/// Returns the record of the image `id`, and its config.
pub(crate) fn parse_record(id: Option<Digest>, json: &[u8]) -> io::Result<(Record, String)> {
    let file: ImageFile = stead_sys::json::from_slice(json)?;
    if id != Some(Digest::of(file.config.as_bytes())) {
        return Err(io::Error::other("the config digest does not match the file name"));
    }
    let config = Config::parse(file.config.as_bytes())?;
    if !config.diff_ids.iter().eq(file.layers.iter().map(|layer| &layer.diff_id)) {
        return Err(io::Error::other("the layer list does not match the config"));
    }
    let id = Digest::of(file.config.as_bytes());
    let ImageFile { layers, loaded, config: text, .. } = file;
    let record = Record {
        id,
        config: Arc::new(config.image),
        details: Arc::new(config.details),
        layers,
        loaded,
    };
    Ok((record, text))
}

fn current_boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

/// Returns the names of the images that came from archives. Works while the store is open. Blocks.
pub fn loaded_images(store: &Path) -> Vec<String> {
    let is_loaded = |target: &Target| {
        let file = store.join(format!("images/{}.json", target.image.hex()));
        target.reported.is_none() && read_json::<ImageFile>(&file).is_ok_and(|it| it.loaded)
    };
    let names = read_json::<NamesFile>(&store.join("names.json")).map(|it| it.names);
    names.into_iter().flatten().filter(|it| is_loaded(&it.1)).map(|it| it.0).collect()
}
