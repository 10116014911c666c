//! Packs a stored image again, so that a build can start from it.
//!
//! The store keeps no archives, so the digests differ from those of the original. They stay the same
//! for as long as the image is stored. All calls block.

use std::collections::HashMap;
use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use ::tar::{Builder, EntryType, Header};
use nix::sys::stat::{SFlag, major, minor};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use stead_sys::tree::{Entry, InodeId, Shape};
use stead_sys::user_namespace::overlay_opaque_xattr;

use super::digest::Digest;
use super::store::{Image, Store};

/// The media type of [`Export::manifest`].
pub const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";

/// An image in the form in which a registry serves it.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Export {
    pub manifest: String,
    pub config: String,
    /// The directory of each layer, and the size of its archive.
    pub layers: HashMap<Digest, (PathBuf, u64)>,
}

#[derive(Default)]
struct Hasher(Sha256, u64);

impl Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        self.1 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Store {
    /// Describes an image. Reads all of its files.
    pub fn export(&self, image: &Image) -> io::Result<Export> {
        let record: Value =
            stead_sys::json::from_slice(&std::fs::read(self.inner.disk.image(&image.id))?)?;
        let mut config: serde_json::Map<String, Value> =
            stead_sys::json::from_str(record["config"].as_str().unwrap_or_default())?;
        let describe = |kind: &str, digest: Digest, size: u64| {
            let kind = format!("application/vnd.oci.image.{kind}");
            json!({ "mediaType": kind, "digest": digest, "size": size })
        };
        let (mut layers, mut descriptors, mut digests) = (HashMap::new(), Vec::new(), Vec::new());
        for dir in &image.layers {
            let mut hasher = Hasher::default();
            pack_layer(dir, &mut hasher)?;
            let digest = Digest::from_hash(hasher.0);
            layers.insert(digest, (dir.clone(), hasher.1));
            descriptors.push(describe("layer.v1.tar", digest, hasher.1));
            digests.push(digest);
        }
        // The history must have an entry for each layer, and their number may have changed.
        let created =
            config.get("created").cloned().unwrap_or_else(|| "1970-01-01T00:00:00Z".into());
        config.insert("history".into(), vec![json!({ "created": created }); digests.len()].into());
        config.insert("rootfs".into(), json!({ "type": "layers", "diff_ids": digests }));
        let config = Value::Object(config).to_string();
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST_TYPE,
            "config": describe("config.v1+json", Digest::of(config.as_bytes()), config.len() as u64),
            "layers": descriptors,
        });
        Ok(Export { manifest: manifest.to_string(), config, layers })
    }
}

/// Writes the archive of an unpacked layer.
pub fn pack_layer(dir: &Path, out: &mut dyn Write) -> io::Result<()> {
    let mut packer = Packer { archive: Builder::new(out), linked: HashMap::new() };
    Entry::root(&dir.canonicalize()?)?.walk(&mut |path, entry| packer.add(path, entry))?;
    packer.archive.into_inner()?.flush()
}

struct Packer<'a> {
    archive: Builder<&'a mut dyn Write>,
    /// The first path of each file that has several.
    linked: HashMap<InodeId, PathBuf>,
}

fn header(entry: &Entry, kind: EntryType) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(entry.meta.mode() & 0o7777);
    header.set_uid(entry.meta.uid().into());
    header.set_gid(entry.meta.gid().into());
    header.set_mtime(entry.meta.mtime().try_into().unwrap_or(0));
    header.set_size(0);
    header
}

impl Packer<'_> {
    fn add(&mut self, path: &Path, entry: &Entry) -> io::Result<()> {
        let Some(name) = path.file_name() else { return Ok(()) };
        match entry.shape()? {
            Shape::Directory => {
                let is_opaque = self.add_xattrs(entry)?;
                self.add_empty(path, header(entry, EntryType::Directory))?;
                if is_opaque {
                    self.add_empty(&path.join(".wh..wh..opq"), header(entry, EntryType::Regular))?;
                }
                Ok(())
            }
            Shape::File => {
                if let Some(first) = self.linked.get(&entry.id()) {
                    return self.archive.append_link(
                        &mut header(entry, EntryType::Link),
                        path,
                        first,
                    );
                }
                self.linked.extend((entry.meta.nlink() > 1).then(|| (entry.id(), path.to_owned())));
                self.add_xattrs(entry)?;
                let mut header = header(entry, EntryType::Regular);
                header.set_size(entry.meta.len());
                self.archive.append_data(&mut header, path, entry.read()?)
            }
            Shape::Symlink(target) => {
                let mut header = header(entry, EntryType::Symlink);
                // `append_link` would normalize a short target.
                match header.set_link_name_literal(target.as_os_str().as_encoded_bytes()) {
                    Ok(()) => self.add_empty(path, header),
                    Err(_) => self.archive.append_link(&mut header, path, target),
                }
            }
            Shape::Special { format, device: 0 } if format == SFlag::S_IFCHR.bits() => {
                let mut whiteout = OsString::from(".wh.");
                whiteout.push(name);
                self.add_empty(&path.with_file_name(whiteout), header(entry, EntryType::Regular))
            }
            Shape::Special { format, device } => {
                let kinds = [(SFlag::S_IFCHR, EntryType::Char), (SFlag::S_IFBLK, EntryType::Block)];
                let kind = kinds.into_iter().find(|(flag, _)| flag.bits() == format);
                let mut header = header(entry, kind.map_or(EntryType::Fifo, |(_, kind)| kind));
                header.set_device_major(major(device).try_into().map_err(io::Error::other)?)?;
                header.set_device_minor(minor(device).try_into().map_err(io::Error::other)?)?;
                self.add_empty(path, header)
            }
        }
    }

    fn add_empty(&mut self, path: &Path, mut header: Header) -> io::Result<()> {
        self.archive.append_data(&mut header, path, io::empty())
    }

    /// Adds the extended attributes of the next entry. Returns whether it hides the lower layers.
    fn add_xattrs(&mut self, entry: &Entry) -> io::Result<bool> {
        let (mut records, mut is_opaque) = (Vec::new(), false);
        for name in xattr::list_deref(entry.path())?.filter_map(|name| name.into_string().ok()) {
            is_opaque |= name == overlay_opaque_xattr();
            if !name.contains(".overlay.") && name != "security.selinux" {
                let value = xattr::get_deref(entry.path(), &name)?.unwrap_or_default();
                records.push((format!("SCHILY.xattr.{name}"), value));
            }
        }
        records.sort();
        let records = records.iter().map(|(key, value)| (key.as_str(), value.as_slice()));
        self.archive.append_pax_extensions(records)?;
        Ok(is_opaque)
    }
}
