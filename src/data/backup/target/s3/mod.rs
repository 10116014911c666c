//! A repository in S3-compatible storage.
//!
//! Requests use presigned path-style URLs, so no error may contain a request's URL. An object is
//! uploaded in one request with its MD5 digest, which makes the write atomic and verified.

mod refusal;
mod transfer;

use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use md5::{Digest as _, Md5};
use refusal::Refusal;
use reqwest::header::{CONTENT_LENGTH, CONTENT_RANGE, RANGE};
use reqwest::{Client, RequestBuilder, StatusCode};
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Bucket, S3Action, UrlStyle};
use serde::{Deserialize, Serialize};
use stead_sys::http_client::HttpClientConfig;
use stead_sys::{clock, error};
use transfer::Response;
use url::Url;

use super::backend::{self, Entry, IoThread, MAX_FILE_BYTES, Store, StoreResult, found};
use super::location::{BUCKET_HINT, S3Location};
use super::{Failure, TargetError};
use crate::lock;

const DEFAULT_REGION: &str = "us-east-1";
/// Time within which a signed request must begin.
const SIGNATURE_LIFETIME: Duration = Duration::from_hours(1);
/// Clock difference from which the server's time is used for signatures.
const MAX_SKEW_SECONDS: i64 = 60;
/// Maximum size of a page of a listing, which has up to 1,000 keys.
const MAX_PAGE_BYTES: u64 = 8 << 20;

/// Keys and connection settings. It has no `Debug`, because it holds secrets.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Credentials {
    #[serde(rename = "AccessKeyID")]
    pub access_key_id: String,
    pub secret_access_key: String,
    pub session_token: String,
    /// Empty to derive it from the endpoint or the server's response.
    pub region: String,
    /// Additional trusted certificates, in PEM format.
    #[serde(rename = "CACertificates")]
    pub ca_certificates: String,
}

impl Credentials {
    pub(super) fn validate(&self) -> StoreResult<()> {
        if self.access_key_id.is_empty() || self.secret_access_key.is_empty() {
            return Err(TargetError::invalid("an S3 target needs an access key and a secret key")
                .with_hint(
                    "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or pass -credentials-file; \
                     `sudo` drops the variables",
                ));
        }
        if !self.region.is_empty() && !refusal::is_word(&self.region) {
            return Err(TargetError::invalid("invalid S3 region: expected a name such as `fsn1`"));
        }
        Ok(())
    }
}

/// Signing parameters that a server's response can correct.
#[derive(Clone, PartialEq, Eq)]
struct Signer {
    bucket: Bucket,
    /// The server's clock minus this host's.
    skew_seconds: i64,
}

impl Signer {
    fn sign<'a>(&self, action: &impl S3Action<'a>) -> Url {
        let now = jiff::Timestamp::from_second(unix_seconds().saturating_add(self.skew_seconds));
        // The signer uses another major version of `jiff`.
        match now.ok().and_then(|now| now.to_string().parse().ok()) {
            Some(now) => action.sign_with_time(SIGNATURE_LIFETIME, &now),
            None => action.sign(SIGNATURE_LIFETIME),
        }
    }
}

pub(super) struct S3 {
    location: S3Location,
    keys: rusty_s3::Credentials,
    signer: Mutex<Signer>,
    client: Client,
    io: IoThread,
}

impl S3 {
    pub(super) fn new(
        location: &S3Location,
        credentials: &Credentials,
        outbound: &HttpClientConfig,
    ) -> StoreResult<Self> {
        let Credentials { access_key_id, secret_access_key, session_token, region, .. } =
            credentials;
        let region = Some(region.as_str()).filter(|region| !region.is_empty());
        let region = location.region().or(region).unwrap_or(DEFAULT_REGION);
        let client = outbound.upload_client(&credentials.ca_certificates);
        Ok(Self {
            location: location.clone(),
            keys: rusty_s3::Credentials::new_with_token(
                access_key_id.clone(),
                secret_access_key.clone(),
                session_token.clone(),
            ),
            signer: Mutex::new(Signer { bucket: bucket(location, region)?, skew_seconds: 0 }),
            client: client.map_err(|cause| TargetError::invalid(error::chain(&cause)))?,
            io: IoThread::start()?,
        })
    }

    fn key(&self, path: &str) -> String {
        match self.location.prefix.as_str() {
            "" => path.to_owned(),
            prefix => format!("{prefix}/{path}"),
        }
    }

    /// Sends a request, and repeats it if the response corrects the region or the time.
    fn send(
        &self,
        request: impl Fn(&Signer) -> RequestBuilder,
        body: Option<&[Bytes]>,
        max_bytes: u64,
    ) -> StoreResult<Response> {
        let mut corrections = 0;
        loop {
            let used = lock(&self.signer).clone();
            let response = self.io.block_on(transfer::send(request(&used), body, max_bytes))?;
            if response.status.is_success() {
                return Ok(response);
            }
            let refusal = Refusal::parse(response.status, &response.headers, &response.body);
            let mut corrected = used.clone();
            if let Some(region) = &refusal.region {
                corrected.bucket = bucket(&self.location, region)?;
            }
            let skew = refusal.server_time.map(|time| time - unix_seconds());
            if let Some(skew) = skew.filter(|it| (it - used.skew_seconds).abs() > MAX_SKEW_SECONDS)
            {
                corrected.skew_seconds = skew;
            }
            if corrected == used || corrections == 2 {
                return Err(refusal.explain(body.is_some()));
            }
            corrections += 1;
            *lock(&self.signer) = corrected;
        }
    }

    fn list_page(&self, prefix: &str, token: Option<&str>) -> StoreResult<Response> {
        let request = |signer: &Signer| {
            let mut action = signer.bucket.list_objects_v2(Some(&self.keys));
            action.with_prefix(prefix);
            if let Some(token) = token {
                action.with_continuation_token(token);
            }
            self.client.get(signer.sign(&action))
        };
        self.send(request, None, MAX_PAGE_BYTES)
    }
}

impl Store for S3 {
    fn create(&self) -> StoreResult<()> {
        // Keys that are limited to one bucket may not create it, even if it exists.
        if found(self.list_page(&self.key("keys/"), None))?.is_some() {
            return Ok(());
        }
        let request = |signer: &Signer| {
            let action = signer.bucket.create_bucket(&self.keys);
            let body = action.body();
            self.client.put(signer.sign(&action)).header(CONTENT_LENGTH, body.len()).body(body)
        };
        self.send(request, None, MAX_PAGE_BYTES).map_err(|error| {
            error.with_hint(format!("check that the bucket exists, and {BUCKET_HINT}"))
        })?;
        // With a bucket in the host name, the server takes both requests for those of an object.
        found(self.list_page(&self.key("keys/"), None))?.map(drop).ok_or_else(not_s3)
    }

    fn list(&self, dir: &str, _is_nested: bool) -> StoreResult<Vec<Entry>> {
        let prefix = self.key(&format!("{dir}/"));
        let (mut files, mut token) = (Vec::new(), None::<String>);
        for _ in 0..backend::MAX_FILES / 100 {
            let response = match self.list_page(&prefix, token.as_deref()) {
                Err(error) if error.failure == Failure::NotFound && token.is_none() => {
                    return Ok(files);
                }
                response => response?,
            };
            // The parser's error could quote a response that repeats the signature.
            let text = String::from_utf8_lossy(&response.body);
            let page = ListObjectsV2::parse_response(&text).map_err(|_| not_s3())?;
            // A prune would delete the data of the snapshots that the listing lacks.
            if page.next_continuation_token.is_none() && text.contains("<IsTruncated>true<") {
                return Err(TargetError::new(Failure::Other, "the listing is incomplete")
                    .with_hint("use a server that supports ListObjectsV2"));
            }
            files.extend(page.contents.into_iter().map(|object| Entry {
                name: object.key.rsplit('/').next().unwrap_or_default().to_owned(),
                size: object.size.unwrap_or_default(),
                modified: None,
            }));
            backend::check_count(files.len())?;
            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(files);
            }
        }
        Err(TargetError::new(Failure::Other, "the listing has more than 20,000 pages"))
    }

    fn size(&self, path: &str) -> StoreResult<u64> {
        // The response to a HEAD request would have no error code, and the file is small.
        self.read(path, None).map(|bytes| bytes.len() as u64)
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> StoreResult<Bytes> {
        let key = self.key(path);
        let request = |signer: &Signer| {
            let action = signer.bucket.get_object(Some(&self.keys), &key);
            let request = self.client.get(signer.sign(&action));
            match &range {
                Some(it) => request.header(RANGE, format!("bytes={}-{}", it.start, it.end - 1)),
                None => request,
            }
        };
        let Response { status, headers, body } = self.send(request, None, MAX_FILE_BYTES)?;
        let Some(range) = range else { return Ok(body) };
        // A server may ignore the range, and send the complete object. rclone sends a range with
        // the status 200.
        let is_range = status == StatusCode::PARTIAL_CONTENT || headers.contains_key(CONTENT_RANGE);
        let skipped = if is_range { range.start } else { 0 };
        let index = |offset: u64| usize::try_from(offset - skipped).unwrap_or(usize::MAX);
        if index(range.end) > body.len() {
            return Err(TargetError::too_short());
        }
        Ok(body.slice(index(range.start)..index(range.end)))
    }

    fn write(&self, path: &str, content: &[Bytes]) -> StoreResult<()> {
        let key = self.key(path);
        let digest = content.iter().fold(Md5::new(), Md5::chain_update).finalize();
        let digest = data_encoding::BASE64.encode(&digest);
        let request = |signer: &Signer| {
            let mut action = signer.bucket.put_object(Some(&self.keys), &key);
            action.headers_mut().insert("content-md5", digest.as_str());
            self.client.put(signer.sign(&action)).header("content-md5", &digest)
        };
        self.send(request, Some(content), MAX_PAGE_BYTES).map(drop)
    }

    fn remove(&self, path: &str) -> StoreResult<()> {
        let key = self.key(path);
        let request = |signer: &Signer| {
            self.client.delete(signer.sign(&signer.bucket.delete_object(Some(&self.keys), &key)))
        };
        self.send(request, None, MAX_PAGE_BYTES).map(drop)
    }
}

/// Returns the bucket in `region`. Amazon S3 serves a bucket only at its region's endpoint.
fn bucket(location: &S3Location, region: &str) -> StoreResult<Bucket> {
    let mut endpoint = location.endpoint.clone();
    let is_amazon = endpoint.host_str().is_some_and(|host| host.ends_with(".amazonaws.com"));
    if is_amazon && location.region() != Some(region) {
        let moved = endpoint.set_host(Some(&format!("s3.{region}.amazonaws.com")));
        moved.map_err(|_| TargetError::invalid(format!("invalid S3 region `{region}`")))?;
    }
    Bucket::new(endpoint, UrlStyle::Path, location.bucket.clone(), region.to_owned())
        .map_err(|error| TargetError::invalid(format!("invalid S3 endpoint: {error}")))
}

fn not_s3() -> TargetError {
    TargetError::new(Failure::Other, "the response is not an S3 listing")
        .with_hint(format!("{BUCKET_HINT}; the host and the port must be those of the S3 API"))
}

fn unix_seconds() -> i64 {
    clock::unix_nanos() / 1_000_000_000
}
