//! Writes the pulled image as an OCI layout, and verifies an unpacked copy.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use stead_image::{Digest, Platform};
use tar::{Builder, EntryType, Header};

use crate::content::Content;

/// Files and megabytes of each layer: a distribution, a runtime, dependencies and an app.
const LAYERS: [(usize, usize); 4] = [(5000, 80), (5000, 190), (15_000, 200), (2000, 30)];
const FILES_PER_DIRECTORY: usize = 10;
/// One of this many files is a binary. The binaries get the bytes that the other files leave.
const FILES_PER_BINARY: usize = 500;

pub(crate) struct Layer {
    pub(crate) diff_id: Digest,
    pub(crate) compressed_bytes: usize,
    descriptor: Value,
    files: Vec<(String, Digest)>,
}

impl Layer {
    fn write(dir: &Path, content: &mut Content, count: usize, megabytes: usize) -> Self {
        let (mut archive, mut files) = (Builder::new(Vec::new()), Vec::new());
        let (top, mut total) = (format!("usr/lib/{megabytes}"), 0);
        for path in ["usr", "usr/lib", &top] {
            append(&mut archive, EntryType::Directory, path, &[]);
        }
        for number in 1..=count {
            let parent = format!("{top}/package-{}", number.div_ceil(FILES_PER_DIRECTORY));
            if number % FILES_PER_DIRECTORY == 1 {
                append(&mut archive, EntryType::Directory, &parent, &[]);
            }
            let length = if number.is_multiple_of(FILES_PER_BINARY) {
                megabytes * 1_000_000 * number / count - total
            } else {
                let limit = 512 << content.below(8);
                content.below(limit)
            };
            total += length;
            let (path, bytes) = (format!("{parent}/file-{number}"), content.bytes(length));
            append(&mut archive, EntryType::Regular, &path, &bytes);
            files.push((path, Digest::of(&bytes)));
        }
        let plain = archive.into_inner().unwrap();
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&plain).unwrap();
        let blob = encoder.finish().unwrap();
        let descriptor = write_blob(dir, "layer.v1.tar+gzip", &blob);
        Self { diff_id: Digest::of(&plain), compressed_bytes: blob.len(), descriptor, files }
    }

    /// Panics unless stead's image store has every file with its content.
    pub(crate) fn verify(&self, store: &Path) {
        let root = store.join("layers").join(self.diff_id.hex()).join("diff");
        for (path, digest) in &self.files {
            assert_eq!(Digest::of(&fs::read(root.join(path)).unwrap()), *digest, "{path}");
        }
    }
}

/// Writes the image to `dir`, and returns its layers.
pub(crate) fn write(dir: &Path) -> [Layer; 4] {
    fs::create_dir_all(dir.join("blobs/sha256")).unwrap();
    let mut content = Content::new();
    let layers = LAYERS.map(|(count, megabytes)| Layer::write(dir, &mut content, count, megabytes));
    let config = json!({
        "os": "linux",
        "architecture": Platform::host().architecture,
        "config": {},
        "rootfs": { "type": "layers", "diff_ids": layers.each_ref().map(|it| it.diff_id) },
    });
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": write_blob(dir, "config.v1+json", config.to_string().as_bytes()),
        "layers": layers.each_ref().map(|it| &it.descriptor),
    });
    let manifest = write_blob(dir, "manifest.v1+json", manifest.to_string().as_bytes());
    let index = json!({ "schemaVersion": 2, "manifests": [manifest] });
    fs::write(dir.join("index.json"), index.to_string()).unwrap();
    fs::write(dir.join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#).unwrap();
    layers
}

fn append(archive: &mut Builder<Vec<u8>>, kind: EntryType, path: &str, bytes: &[u8]) {
    let mut header = Header::new_ustar();
    header.set_entry_type(kind);
    header.set_mode(if kind.is_dir() { 0o755 } else { 0o644 });
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(1_700_000_000);
    header.set_size(bytes.len() as u64);
    archive.append_data(&mut header, path, bytes).unwrap();
}

/// Returns the blob's descriptor.
fn write_blob(dir: &Path, kind: &str, bytes: &[u8]) -> Value {
    let digest = Digest::of(bytes);
    fs::write(dir.join("blobs/sha256").join(digest.hex()), bytes).unwrap();
    let media_type = format!("application/vnd.oci.image.{kind}");
    json!({ "mediaType": media_type, "digest": digest, "size": bytes.len() })
}
