//! The `image load` command.

use std::fs::File;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures::TryStreamExt as _;
use stead_api_client::v1;
use tokio_util::io::ReaderStream;

use super::progress::Display;
use super::{follow, print_images};
use crate::client::{ClientError, RequestBody, buffered, streamed};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::request::failed;

/// Read buffer size for uploading an archive.
const CHUNK_BYTES: usize = 256 * 1024;

/// Import images from an archive or OCI layout directory
///
/// An archive (`docker save` or OCI; plain, gzip or zstd) is uploaded to the node. A directory must
/// be on the node's own host. Images keep the names recorded in the archive.
///
/// Examples:
///
///   stead image load app.tar
///
///   docker save app:1 | stead image load -
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// Archive, OCI layout directory, or `-` for stdin
    file: PathBuf,
    /// Name to give the image; the archive must contain exactly one
    #[arg(long)]
    name: Option<String>,
    /// Print only the image IDs
    #[arg(long)]
    quiet: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let context = format!("Error loading {}", args.file.display());
    let mut display = Display::new(args.quiet);
    let mut query: Vec<(&str, &str)> = Vec::new();
    if let Some(name) = &args.name {
        query.push(("name", name));
    }
    let unreadable = |error: std::io::Error| Failure::with_context(&context, &error);
    let path;
    let body = if args.file == Path::new("-") {
        let stdin = std::io::stdin().as_fd().try_clone_to_owned().map_err(unreadable)?;
        archive(tokio::fs::File::from_std(File::from(stdin)), None, &mut display)
    } else if args.file.is_dir() {
        path = std::fs::canonicalize(&args.file).map_err(unreadable)?;
        let text = path
            .to_str()
            .ok_or_else(|| Failure::new(format!("{context}: the path is not valid UTF-8")))?;
        query.push(("path", text));
        buffered(Bytes::new())
    } else {
        let file = tokio::fs::File::open(&args.file).await.map_err(unreadable)?;
        let length = file.metadata().await.map_err(unreadable)?.len();
        archive(file, Some(length), &mut display)
    };
    let client = connection.client();
    let mut sent = client.upload(&v1::load_image().query(&query), body).await;
    // An agent that refuses the caller closes the connection during the upload. An empty request gets
    // the reason.
    if sent.as_ref().is_err_and(|error| !matches!(error, ClientError::Status { .. }))
        && let Err(denied @ ClientError::Status { status: 403, .. }) =
            client.respond(&v1::load_image()).await
    {
        sent = Err(denied);
    }
    let sent = sent.map_err(|error| {
        display.clear();
        failed(&context)(error)
    });
    let images = follow(sent?, &context, &mut display).await?;
    print_images(&images, args.quiet);
    Ok(0)
}

/// Streams an archive as a request body, and advances a progress bar.
fn archive(
    reader: impl tokio::io::AsyncRead + Send + 'static,
    length: Option<u64>,
    display: &mut Display,
) -> RequestBody {
    let bar = display.upload_bar(length);
    let chunks = ReaderStream::with_capacity(reader, CHUNK_BYTES);
    streamed(chunks.inspect_ok(move |chunk| bar.inc(chunk.len() as u64)))
}
