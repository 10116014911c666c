//! Downloads an artifact over HTTP or HTTPS.

use std::collections::BTreeMap;

use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use reqwest::{Client, Url};
use stead_sys::http_client::Download;
use tokio::fs::File;
use tokio::io::AsyncWriteExt as _;

use super::FetchFailure;
use super::checksum::Checksum;

/// Streams `url` into `file` and verifies the checksum, if there is one.
pub(super) async fn download(
    client: &Client,
    url: Url,
    headers: &BTreeMap<String, String>,
    file: std::fs::File,
    max_bytes: u64,
    checksum: Option<&Checksum>,
) -> Result<(), FetchFailure> {
    let mut file = File::from_std(file);
    let mut hasher = checksum.map(Checksum::hasher);
    let mut response = Download::ask(client, url, self::headers(headers)?, max_bytes).await?;
    while let Some(chunk) = response.next().await? {
        if let Some(hasher) = &mut hasher {
            hasher.update(&chunk);
        }
        file.write_all(&chunk).await.map_err(FetchFailure::Scratch)?;
    }
    file.flush().await.map_err(FetchFailure::Scratch)?;
    match (checksum, hasher) {
        (Some(checksum), Some(hasher)) => {
            checksum.verify(&hasher.finalize()).map_err(FetchFailure::ChecksumMismatch)
        }
        (_, None) | (None, _) => Ok(()),
    }
}

pub(super) fn headers(configured: &BTreeMap<String, String>) -> Result<HeaderMap, FetchFailure> {
    let header = |(name, value): (&String, &String)| {
        let invalid = || FetchFailure::Header(name.clone());
        let key: HeaderName = name.parse().map_err(|_| invalid())?;
        let mut value = HeaderValue::from_str(value).map_err(|_| invalid())?;
        value.set_sensitive(true);
        Ok((key, value))
    };
    configured.iter().map(header).collect()
}
