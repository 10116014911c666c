//! `/v1/operator/snapshot`: saves and restores the state.
//!
//! Both directions use an unnamed temporary file in the server's data directory. Nomad's clients
//! need the digest before the first byte, and a restore validates the entire snapshot before it
//! changes anything. If that disk is full, a snapshot is saved in memory instead.

use std::fs::File;
use std::io::{self, Seek as _, Write};

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, Request, header};
use axum::response::IntoResponse as _;
use base64::Engine as _;
use futures::TryStreamExt as _;
use sha2::{Digest as _, Sha256};
use stead_api::snapshot::{self, Snapshot, SnapshotError};
use stead_model::acl::Permission;
use stead_model::{Manifest, StoredRow, Timestamp};
use stead_server::{Server, ServerError};
use stead_state::Table;
use stead_sys::error::{self, ErrorKind};
use stead_sys::{clock, fs};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::mpsc;
use tokio_util::io::ReaderStream;

use crate::context::Context;
use crate::error::HttpError;
use crate::middleware::min_rate::{self, MinRateBody};
use crate::query::Query;
use crate::response::HandlerResult;

/// Header with the passphrase that wraps the snapshot's keys. A restore also accepts the key
/// itself.
const PASSPHRASE_HEADER: &str = "x-stead-passphrase";
/// Approximate size of the rows in one Raft entry during a restore.
const RESTORE_BATCH_BYTES: usize = 256 * 1024;

fn passphrase(headers: &HeaderMap) -> Option<String> {
    let text = headers.get(PASSPHRASE_HEADER)?.as_bytes();
    Some(String::from_utf8_lossy(text).into_owned()).filter(|text| !text.is_empty())
}

fn io_error(error: &io::Error) -> HttpError {
    HttpError::nomad(ErrorKind::Internal, format!("snapshot I/O failed: {error}"))
}

/// Runs disk- or CPU-bound work on the blocking pool.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, HttpError> + Send + 'static,
) -> Result<T, HttpError> {
    let done = stead_sys::tasks::spawn_blocking(work).await;
    done.unwrap_or_else(|error| Err(HttpError::nomad(ErrorKind::Internal, error.to_string())))
}

/// A writer that hashes its output.
struct HashingWriter<W>(W, Sha256);

impl<W: Write> Write for HashingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.0.write(bytes)?;
        self.1.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// `GET /v1/operator/snapshot`.
pub(crate) async fn save(cx: &Context, query: &Query, headers: &HeaderMap) -> HandlerResult {
    let (server, passphrase) = (cx.server()?.clone(), passphrase(headers));
    // The passphrase unwraps the key, and with it every variable and the management token.
    if passphrase.is_some() {
        query.require(Permission::Management)?;
    }
    // A cluster restored from this snapshot must publish the same keys.
    server.complete_rsa_keys().await;
    // With `local`, the caller keeps the snapshot on this server, beside the key.
    if passphrase.is_some() || !query.flag("local", false)? {
        server.note_snapshot(passphrase.is_some()).await;
    }
    let (body, digest) = run_blocking(move || {
        write_snapshot(&server, passphrase.as_deref()).map_err(|error| io_error(&error))
    })
    .await?;
    let digest = base64::engine::general_purpose::STANDARD.encode(digest);
    let headers = [
        (header::CONTENT_TYPE, "application/x-gzip".to_owned()),
        (header::HeaderName::from_static("digest"), format!("sha-256={digest}")),
    ];
    Ok((headers, body).into_response())
}

/// Returns the snapshot as a response body, and its SHA-256 digest.
fn write_snapshot(server: &Server, passphrase: Option<&str>) -> io::Result<(Body, Vec<u8>)> {
    if server.raft().disk_trouble().is_none() {
        match write_to_disk(server, passphrase) {
            Ok(written) => return Ok(written),
            Err(error) => {
                tracing::warn!(%error, "failed to buffer a snapshot on disk; using memory");
            }
        }
    }
    // The compressed snapshot is much smaller than the state, which is in memory already.
    let mut bytes = Vec::new();
    let digest = encode(server, passphrase, &mut bytes)?;
    Ok((Body::from(bytes), digest))
}

fn write_to_disk(server: &Server, passphrase: Option<&str>) -> io::Result<(Body, Vec<u8>)> {
    let mut out = io::BufWriter::new(fs::anonymous_file(server.directory())?);
    let digest = encode(server, passphrase, &mut out)?;
    let mut file = out.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.rewind()?;
    let chunks = ReaderStream::with_capacity(tokio::fs::File::from_std(file), 1 << 16);
    Ok((Body::from_stream(chunks), digest))
}

/// Writes the snapshot to `out`, and returns its SHA-256 digest.
fn encode(server: &Server, passphrase: Option<&str>, out: &mut dyn Write) -> io::Result<Vec<u8>> {
    let state = server.state();
    let manifest = Manifest {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        created: Timestamp(clock::unix_nanos()),
        cluster_id: state.cluster_id().unwrap_or_default().to_owned(),
        index: state.index(),
        term: server.raft().stats().term,
        keyring: server.keyring().sealed(passphrase),
        ..Manifest::default()
    };
    // Encrypt once: the rows are iterated twice, and each encryption gives a different ciphertext.
    let encrypted = server.hidden_rows(&state).map_err(io::Error::other)?;
    let encrypted_tables = [Table::Restoration, Table::AclTokens, Table::Nodes].map(Table::name);
    let others = || state.stored_rows().filter(|row| !encrypted_tables.contains(&row.0.as_str()));
    let rows = || encrypted.iter().cloned().chain(others());
    let mut out = HashingWriter(out, Sha256::new());
    snapshot::write(&mut out, manifest, rows)?;
    Ok(out.1.finalize().to_vec())
}

/// `PUT /v1/operator/snapshot`.
pub(crate) async fn restore(cx: &Context, request: Request<Body>) -> HandlerResult {
    let server = cx.server()?.clone();
    let supplied = passphrase(request.headers());
    let file =
        spool_upload(&server, request.into_body()).await.map_err(|error| io_error(&error))?;
    let validator = server.clone();
    let (file, restorable) = run_blocking(move || {
        let restorable = validate(&validator, &file, supplied.as_deref());
        restorable.map(|restorable| (file, restorable)).map_err(|error| {
            let text = format!("failed to restore from snapshot: {}", error::chain(&error));
            HttpError::nomad(error.kind(), text)
        })
    })
    .await?;
    let missing = restorable.missing().join("\n");
    let (batches, rows) = mpsc::channel(1);
    let reading = stead_sys::tasks::spawn_blocking(move || send_batches(&file, &batches));
    let restored = server.restore(restorable, rows).await;
    // The reader exits when the receiver is dropped.
    drop(reading.await);
    restored?;
    if !missing.is_empty() {
        tracing::warn!(missing, "restored a snapshot without its key, and so without its secrets");
    }
    // Nomad's clients ignore the body.
    Ok(Body::from(missing).into_response())
}

async fn spool_upload(server: &Server, body: Body) -> io::Result<File> {
    let body = body.into_data_stream().map_err(io::Error::other);
    let mut body = MinRateBody::new(body, min_rate::UPLOAD);
    let mut file = tokio::fs::File::from_std(fs::anonymous_file(server.directory())?);
    while let Some(chunk) = body.next().await {
        let chunk: Bytes = chunk?;
        file.write_all(&chunk).await?;
    }
    file.flush().await?;
    Ok(file.into_std().await)
}

fn open(mut file: &File) -> Result<Snapshot<&File>, ServerError> {
    file.rewind().map_err(|error| invalid_snapshot(&SnapshotError::Damaged(error.to_string())))?;
    Snapshot::open(file).map_err(|error| invalid_snapshot(&error))
}

fn invalid_snapshot(error: &SnapshotError) -> ServerError {
    ServerError::Invalid(error.to_string())
}

fn validate(
    server: &Server,
    file: &File,
    supplied: Option<&str>,
) -> Result<stead_server::Restorable, ServerError> {
    let mut snapshot = open(file)?;
    let manifest = snapshot.manifest.clone();
    let rows = snapshot.by_ref().map(|row| row.map_err(|error| invalid_snapshot(&error)));
    server.look_through(&manifest, supplied, rows)
}

/// Sends the snapshot's rows in batches until the receiver is dropped.
fn send_batches(file: &File, batches: &mpsc::Sender<Result<Vec<StoredRow>, ServerError>>) {
    let snapshot = match open(file) {
        Ok(snapshot) => snapshot,
        Err(error) => return batches.blocking_send(Err(error)).unwrap_or_default(),
    };
    let (mut rows, mut bytes) = (Vec::new(), 0);
    for row in snapshot {
        let row = match row {
            Ok(row) => row,
            Err(error) => {
                return batches.blocking_send(Err(invalid_snapshot(&error))).unwrap_or_default();
            }
        };
        bytes += row.2.get().len();
        rows.push(row);
        if bytes > RESTORE_BATCH_BYTES {
            if batches.blocking_send(Ok(std::mem::take(&mut rows))).is_err() {
                return;
            }
            bytes = 0;
        }
    }
    if !rows.is_empty() {
        batches.blocking_send(Ok(rows)).unwrap_or_default();
    }
}
