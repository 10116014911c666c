//! The body of `PUT /v1/client/images/build`: a line of JSON, and then possibly a tar archive.
//!
//! A caller first sends the identity of its files. If the node has the same files, BuildKit reads
//! only those that the build needs. Otherwise the response is 409, and the caller sends the archive.

use std::fs::{self, File};
use std::io::{self, BufWriter, Seek as _, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures::channel::mpsc;
use futures::stream::BoxStream;
use futures::{SinkExt as _, StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use stead_sys::fs::{anonymous_file, free_bytes};
use stead_sys::tasks::blocking;
use stead_sys::tree::{MAX_DEPTH, located};
use tokio::io::AsyncWriteExt as _;

use crate::error::failed_to;
use crate::ignore::Rules;
use crate::{BuildError, Request};

const MAX_HEAD_BYTES: usize = 16 << 20;
/// Disk space that an upload must leave free once it is unpacked.
const RESERVED_DISK_BYTES: u64 = 512 << 20;
const CHUNK_BYTES: usize = 128 << 10;

/// A streamed body.
pub type Chunks = BoxStream<'static, io::Result<Bytes>>;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Head {
    request: Request,
    /// The identity of the caller's files. `None` if an archive follows.
    files: Option<Vec<String>>,
}

fn identify(request: &Request) -> io::Result<Vec<String>> {
    let mut parts = vec![fs::read_to_string("/proc/sys/kernel/random/boot_id")?];
    for path in request.paths() {
        let found = path.metadata().map_err(|error| located(path, &error))?;
        parts.push(format!("{}:{}", found.dev(), found.ino()));
    }
    Ok(parts)
}

fn head(request: &Request, files: Option<Vec<String>>) -> io::Result<Bytes> {
    Ok((serde_json::to_string(&Head { request: request.clone(), files })? + "\n").into())
}

/// Returns the body for a node that has the caller's files.
pub fn without_files(request: &Request) -> io::Result<Bytes> {
    head(request, Some(identify(request)?))
}

/// Returns the body for any node.
pub fn with_files(request: Request) -> Chunks {
    written(move |out| {
        out.write_all(&head(&request, None)?)?;
        pack(&request, out)
    })
}

struct Pipe(mpsc::Sender<io::Result<Bytes>>, tokio::runtime::Handle);

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.1.block_on(self.0.send(Ok(Bytes::copy_from_slice(bytes))));
        sent.map(|()| bytes.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Streams the output and the error of a blocking function.
pub(crate) fn written(
    write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
) -> Chunks {
    let (sender, chunks) = mpsc::channel(1);
    let result = stream::once(blocking(move || {
        let pipe = Pipe(sender, tokio::runtime::Handle::current());
        let mut out = BufWriter::with_capacity(CHUNK_BYTES, pipe);
        write(&mut out)?;
        out.flush()
    }));
    stream::select(chunks, result.filter_map(|result| std::future::ready(result.err().map(Err))))
        .boxed()
}

/// Returns the place of an absolute path in the archive.
pub(crate) fn relative(path: &Path) -> &Path {
    path.strip_prefix("/").unwrap_or(path)
}

type Archive<'a> = tar::Builder<&'a mut dyn Write>;

fn pack(request: &Request, out: &mut dyn Write) -> io::Result<()> {
    let mut archive = Archive::new(out);
    archive.follow_symlinks(false);
    archive.sparse(false);
    let mut packed = std::collections::BTreeSet::new();
    for target in &request.targets {
        let own = target.local_dockerfile().map(|path| path.with_added_extension("dockerignore"));
        let mut files: Vec<PathBuf> =
            target.local_dockerfile().map(Path::to_owned).into_iter().collect();
        for dir in target.directories() {
            let own = own.clone().filter(|own| own.exists() && dir == Path::new(&target.context));
            let file = own.unwrap_or_else(|| dir.join(".dockerignore"));
            let mut rules = Rules::default();
            if file.exists() {
                let text = stead_sys::text_file::read(&file);
                let parsed = text.and_then(|text| Rules::parse(&text).map_err(io::Error::other));
                rules = parsed.map_err(|error| located(&file, &error))?;
                files.push(file.clone());
            }
            if packed.insert((dir, file)) {
                archive.append_dir(relative(dir), dir)?;
                pack_dir(&mut archive, dir, Path::new(""), &rules)?;
            }
        }
        for file in files {
            archive.append_file(relative(&file), &mut File::open(&file)?)?;
        }
    }
    archive.finish()
}

fn pack_dir(archive: &mut Archive<'_>, root: &Path, below: &Path, rules: &Rules) -> io::Result<()> {
    if below.components().count() > MAX_DEPTH {
        return Err(io::Error::other(format!("directories are nested {MAX_DEPTH} deep")));
    }
    let entries = match fs::read_dir(root.join(below)) {
        Err(_) if rules.excludes(&below.to_string_lossy()) => return Ok(()),
        entries => entries.map_err(|error| located(&root.join(below), &error))?,
    };
    for entry in entries {
        let entry = entry?;
        let (kind, path, name) = (entry.file_type()?, entry.path(), below.join(entry.file_name()));
        let text = name.to_string_lossy();
        let is_wanted = !rules.excludes(&text) || (kind.is_dir() && rules.may_include_below(&text));
        if is_wanted && (kind.is_dir() || kind.is_file() || kind.is_symlink()) {
            archive
                .append_path_with_name(&path, relative(&path))
                .map_err(|error| located(&path, &error))?;
            if kind.is_dir() {
                pack_dir(archive, root, &name, rules)?;
            }
        }
    }
    Ok(())
}

/// Reads a body. Its archive goes to an unlinked file in `dir`.
pub(crate) async fn receive(
    mut body: Chunks,
    dir: &Path,
) -> Result<(Request, Option<File>), BuildError> {
    let failed = failed_to("receive the files of the build");
    let invalid = || {
        BuildError::Invalid(
            "invalid build request: expected a line of JSON of at most 16 MiB".into(),
        )
    };
    let mut line = Vec::new();
    let rest = loop {
        let chunk = body.try_next().await.map_err(&failed)?;
        let chunk = chunk.filter(|_| line.len() < MAX_HEAD_BYTES).ok_or_else(invalid)?;
        let end = chunk.iter().position(|byte| *byte == b'\n');
        line.extend_from_slice(&chunk[..end.unwrap_or(chunk.len())]);
        if let Some(end) = end {
            break chunk.slice(end + 1..);
        }
    };
    let Head { request, files } = stead_sys::json::from_slice(&line).map_err(|_| invalid())?;
    request.validate()?;
    if files.is_some() {
        let found = blocking(move || Ok((identify(&request).ok(), request)));
        let (found, request) = found.await.map_err(&failed)?;
        return if found == files { Ok((request, None)) } else { Err(BuildError::NeedsUpload) };
    }
    let is_local = |cache: &String| cache.split(',').any(|field| field == "type=local");
    if request
        .targets
        .iter()
        .any(|it| !it.ssh.is_empty() || it.cache_from.iter().chain(&it.cache_to).any(is_local))
    {
        let text = "`ssh` and local caches are not uploaded; hint: run this command on the node";
        return Err(BuildError::Invalid(text.to_owned()));
    }
    let archive = spool(stream::iter([Ok(rest)]).chain(body).boxed(), dir).await;
    Ok((request, Some(archive.map_err(failed)?)))
}

async fn spool(mut chunks: Chunks, dir: &Path) -> io::Result<File> {
    let (mut file, mut length) = (tokio::fs::File::from_std(anonymous_file(dir)?), 0);
    while let Some(chunk) = chunks.try_next().await? {
        length += chunk.len() as u64;
        if free_bytes(dir).is_some_and(|free| free < length + RESERVED_DISK_BYTES) {
            return Err(io::Error::other(
                "the node's disk is too full; hint: list large files in `.dockerignore`",
            ));
        }
        file.write_all(&chunk).await?;
    }
    file.flush().await?;
    Ok(file.into_std().await)
}

/// Unpacks an archive below `root`. Blocks.
pub(crate) fn unpack(mut file: File, root: &Path) -> io::Result<()> {
    file.rewind()?;
    let mut archive = tar::Archive::new(io::BufReader::new(file));
    archive.set_preserve_permissions(true);
    // BuildKit skips a file whose size and time are unchanged, and tar has only whole seconds.
    archive.set_preserve_mtime(false);
    archive.unpack(root)
}
