//! `GET /v1/client/ingress/logs`: the last lines of this node's access log, and new ones.
//!
//! The proxy's user can write the directory, so its files are opened and read as untrusted.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_proxy::observe::LOG_FILES;
use stead_routes::access_log::Entry;
use stead_sys::error::ErrorKind;
use stead_sys::fs::{open_beneath, reopen_regular_file};
use stead_sys::tasks::blocking;

use crate::feature::Ingress;

const DEFAULT_LINES: usize = 100;
const MAX_LINES: usize = 10_000;
const MAX_LINE_BYTES: u64 = 32 * 1024;
/// Only this much of the end of each file is searched.
const MAX_SEARCHED_BYTES: u64 = 16 << 20;
/// Maximum total size of the lines in one part of the response.
const MAX_BATCH_BYTES: usize = 8 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A position in the log.
struct Reader {
    dir: PathBuf,
    /// A route or a host. Empty for all.
    name: String,
    /// The inode that was read last, and the offset after its last complete line.
    position: Option<(u64, u64)>,
}

fn open(dir: &Path, name: &str) -> io::Result<File> {
    let path = open_beneath(File::open(dir)?, Path::new(name), OFlag::O_PATH, Mode::empty())?;
    Ok(reopen_regular_file(path, OFlag::O_RDONLY)?.into())
}

impl Reader {
    fn matches(&self, line: &[u8]) -> bool {
        let Ok(entry) = stead_sys::json::from_slice::<Entry>(line) else { return false };
        let route = stead_routes::routes::original_name(&entry.route).trim_end_matches("+http");
        let short = route.split_once('/').map_or(route, |(_, name)| name);
        self.name.is_empty() || [route, short, &entry.route, &entry.host].contains(&&*self.name)
    }

    /// Returns the last `count` matching lines after the position, and moves that to the end.
    fn read(&mut self, count: usize) -> io::Result<Bytes> {
        let mut files = Vec::new();
        for name in LOG_FILES {
            let file = match open(&self.dir, name) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                file => file?,
            };
            let metadata = file.metadata()?;
            let known = self.position.filter(|(inode, _)| *inode == metadata.ino());
            // An offset beyond the end belongs to a deleted file with the same inode.
            let offset = known.map(|(_, offset)| offset).filter(|it| *it <= metadata.len());
            let start = offset.unwrap_or(0).max(metadata.len().saturating_sub(MAX_SEARCHED_BYTES));
            files.push((file, metadata, start));
            if offset.is_some() {
                break;
            }
        }
        let (mut lines, mut size) = (VecDeque::new(), 0);
        for (mut file, metadata, mut offset) in files.into_iter().rev() {
            file.seek(SeekFrom::Start(offset))?;
            let mut file = BufReader::new(file.take(metadata.len() - offset));
            loop {
                let mut line = Vec::new();
                let length = (&mut file).take(MAX_LINE_BYTES).read_until(b'\n', &mut line)? as u64;
                if !line.ends_with(b"\n") && length < MAX_LINE_BYTES {
                    break;
                }
                offset += length;
                if line.ends_with(b"\n") && self.matches(&line) {
                    size += line.len();
                    lines.push_back(line);
                }
                while lines.len() > count || size > MAX_BATCH_BYTES {
                    size -= lines.pop_front().map_or(size, |line| line.len());
                }
            }
            self.position = Some((metadata.ino(), offset));
        }
        Ok(lines.into_iter().flatten().collect())
    }

    async fn next(mut self, count: usize) -> NodeApiResult<(Bytes, Self)> {
        let read = blocking(move || Ok((self.read(count)?, self))).await;
        read.map_err(|error| NodeApiError {
            kind: ErrorKind::Internal,
            text: format!("failed to read the access log: {error}"),
        })
    }
}

pub(crate) async fn read(
    ingress: &Ingress,
    request: &FeatureRequest<'_>,
) -> NodeApiResult<FeatureResponse> {
    let invalid = |text: String| NodeApiError { kind: ErrorKind::Invalid, text };
    let count = match request.param("lines") {
        "" => Some(DEFAULT_LINES),
        text => text.parse().ok().filter(|count| *count <= MAX_LINES),
    };
    let count =
        count.ok_or_else(|| invalid(format!("invalid lines: expected 0 to {MAX_LINES}")))?;
    let (dir, name) = (ingress.proxy.log_dir(), request.param("name").to_owned());
    let (past, reader) = Reader { dir, name, position: None }.next(count).await?;
    let follows = request.param("follow") == "true";
    if (follows || reader.position.is_none()) && ingress.settings().access_log.is_none() {
        let text = "the access log is disabled on this node; hint: set `ingress { access_log = \
                    true }` and reload the agent";
        return Err(invalid(text.to_owned()));
    }
    let new = stream::try_unfold(reader, |mut reader| async move {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let (lines, moved) = reader.next(usize::MAX).await?;
            if !lines.is_empty() {
                return Ok(Some((lines, moved)));
            }
            reader = moved;
        }
    });
    let new = new.take(if follows { usize::MAX } else { 0 });
    let lines =
        stream::iter([Ok(past)]).chain(new.take_until(ingress.stop.clone().cancelled_owned()));
    Ok(FeatureResponse::Stream("application/x-ndjson", lines.boxed()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn reading_continues_across_a_rotation_and_skips_other_lines() {
        let dir = tempfile::tempdir().unwrap();
        let [newest, older] = LOG_FILES.map(|name| dir.path().join(name));
        let line =
            |route: &str, status: u16| format!("{{\"route\":\"{route}\",\"status\":{status}}}\n");
        let [a, b, c, d] = [1, 2, 3, 4].map(|status| line("default/web", status));
        fs::write(&older, format!("{a}not JSON\n{b}")).unwrap();
        fs::write(&newest, line("default/db", 9) + &c + &d[..5]).unwrap();
        let mut reader = Reader { dir: dir.path().into(), name: "web".into(), position: None };
        assert_eq!(reader.read(2).unwrap(), b + &c);

        fs::write(&newest, line("default/db", 9) + &c + &d).unwrap();
        fs::rename(&newest, &older).unwrap();
        fs::write(&newest, &a).unwrap();
        assert_eq!(reader.read(9).unwrap(), d + &a);
        assert!(reader.read(9).unwrap().is_empty());

        fs::remove_file(&newest).unwrap();
        std::os::unix::fs::symlink("../outside", &newest).unwrap();
        assert!(reader.read(9).is_err());
    }
}
