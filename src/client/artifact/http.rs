//! Downloads an artifact over HTTP or HTTPS.

use std::collections::BTreeMap;

use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use reqwest::{Client, Url};
use stead_sys::http_client::Fetched;
use tokio::fs::File;
use tokio::io::AsyncWriteExt as _;

use super::Fault;
use super::checksum::Sum;

/// Streams `url` into `file` and verifies the checksum, if there is one.
pub(super) async fn download(
    client: &Client,
    url: Url,
    headers: &BTreeMap<String, String>,
    (file, most): (std::fs::File, u64),
    sum: Option<&Sum>,
) -> Result<(), Fault> {
    let mut file = File::from_std(file);
    let mut hasher = sum.map(Sum::hasher);
    let mut fetched = Fetched::ask(client, url, self::headers(headers)?, most).await?;
    while let Some(chunk) = fetched.next().await? {
        if let Some(hasher) = &mut hasher {
            hasher.update(&chunk);
        }
        file.write_all(&chunk).await.map_err(Fault::Keep)?;
    }
    file.flush().await.map_err(Fault::Keep)?;
    match (sum, hasher) {
        (Some(sum), Some(hasher)) => sum.compare(&hasher.finalize()).map_err(Fault::Sum),
        (_, None) | (None, _) => Ok(()),
    }
}

fn headers(said: &BTreeMap<String, String>) -> Result<HeaderMap, Fault> {
    let header = |(name, value): (&String, &String)| {
        let wrong = || Fault::Header(name.clone());
        let key: HeaderName = name.parse().map_err(|_| wrong())?;
        let mut value = HeaderValue::from_str(value).map_err(|_| wrong())?;
        value.set_sensitive(true);
        Ok((key, value))
    };
    said.iter().map(header).collect()
}
