//! Downloads an object, or all objects below a prefix, from an S3 service.
//!
//! Only the job's keys are used. The node's environment, AWS profiles and metadata service are never
//! consulted. A request's URL holds its signature, so no error contains it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Seek as _};
use std::path::Path;
use std::time::Duration;

use reqwest::header::HeaderMap;
use reqwest::{Client, StatusCode};
use rusty_s3::actions::{ListObjectsV2, ListObjectsV2Response};
use rusty_s3::{Bucket, Credentials, S3Action as _, UrlStyle};
use stead_sys::fs::anonymous_file;
use stead_sys::http_client::{Download, FetchError};
use stead_sys::tasks::blocking;

use super::checksum::Checksum;
use super::s3_location::Location;
use super::source::{Source, SourceError};
use super::{ArchiveError, FetchFailure, http};

/// Time within which a signed request must begin.
const SIGNATURE_LIFETIME: Duration = Duration::from_mins(15);
/// Maximum size of one page of a listing, which has up to 1,000 keys.
const MAX_PAGE_BYTES: u64 = 8 << 20;
/// Size of a tar header.
const HEADER_BYTES: u64 = 512;

/// What a download wrote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Object,
    /// A tar archive of the objects below the prefix.
    Directory,
}

/// Parameters of one download.
pub(super) struct Request<'a> {
    pub client: &'a Client,
    pub source: &'a Source,
    pub location: &'a Location,
    /// The artifact's `mode`.
    pub mode: &'a str,
    /// Directory for temporary files.
    pub scratch: &'a Path,
    /// Limits for all objects together.
    pub max_bytes: u64,
    pub max_files: u64,
}

/// Writes the object to `into`. If there is none, the key is a prefix. Trying the object first needs
/// no permission to list the bucket.
pub(super) async fn fetch(request: Request<'_>, into: File) -> Result<Content, FetchFailure> {
    let session = Session::new(request)?;
    session.fetch(into).await.map_err(|failure| match failure {
        FetchFailure::Fetch(FetchError::Refused(status)) if status != StatusCode::NOT_FOUND => {
            let hint = match session.credentials {
                Some(_) => "check the keys, their permissions and options { region }",
                None => {
                    "a private bucket needs options { aws_access_key_id, aws_access_key_secret }"
                }
            };
            FetchFailure::S3(format!("the server responded with {status}; hint: {hint}"))
        }
        failure => failure,
    })
}

struct Session<'a> {
    request: Request<'a>,
    bucket: Bucket,
    credentials: Option<Credentials>,
}

impl<'a> Session<'a> {
    fn new(request: Request<'a>) -> Result<Self, SourceError> {
        let Location { endpoint, region, bucket, keys, session_token, .. } =
            request.location.clone();
        let bucket = Bucket::new(endpoint, UrlStyle::Path, bucket, region)
            .map_err(|error| SourceError::Url(error.to_string()))?;
        let credentials = keys.map(|(id, secret)| match session_token {
            Some(token) => Credentials::new_with_token(id, secret, token),
            None => Credentials::new(id, secret),
        });
        Ok(Self { request, bucket, credentials })
    }

    async fn fetch(&self, into: File) -> Result<Content, FetchFailure> {
        let Request { source, location, mode, max_bytes, .. } = self.request;
        let has_no_name = location.key.is_empty() || location.key.ends_with('/');
        let is_prefix = has_no_name || (mode == "dir" && source.format.is_none());
        let must_be_object = source.checksum.is_some() || location.version.is_some();
        if is_prefix && must_be_object {
            let name = if source.checksum.is_some() { "checksum" } else { "version" };
            let reason = "it applies to one object, but the source is a directory".to_owned();
            return Err(SourceError::Option { name, reason }.into());
        }
        if !is_prefix {
            let file = into.try_clone().map_err(FetchFailure::Scratch)?;
            let may_be_prefix = !must_be_object && mode != "file" && source.format.is_none();
            match self.get(&location.key, file, max_bytes, source.checksum.as_ref()).await {
                Err(FetchFailure::Fetch(FetchError::Refused(StatusCode::NOT_FOUND)))
                    if may_be_prefix => {}
                result => return result.map(|()| Content::Object),
            }
        }
        self.get_all(into).await.map(|()| Content::Directory).map_err(|failure| match failure {
            FetchFailure::TooLarge(_) => FetchFailure::TooLarge(max_bytes),
            failure => failure,
        })
    }

    async fn get(
        &self,
        key: &str,
        into: File,
        max_bytes: u64,
        checksum: Option<&Checksum>,
    ) -> Result<(), FetchFailure> {
        let mut action = self.bucket.get_object(self.credentials.as_ref(), key);
        if let Some(version) = &self.request.location.version {
            action.query_mut().insert("versionId", version.clone());
        }
        let (url, headers) = (action.sign(SIGNATURE_LIFETIME), BTreeMap::new());
        http::download(self.request.client, url, &headers, into, max_bytes, checksum).await
    }

    /// Writes a tar archive, so that the objects are unpacked with the checks of any other archive.
    async fn get_all(&self, into: File) -> Result<(), FetchFailure> {
        let Request { location, scratch, mut max_bytes, max_files, .. } = self.request;
        let prefix = match location.key.trim_end_matches('/') {
            "" => String::new(),
            key => format!("{key}/"),
        };
        let (mut archive, mut files, mut token) = (tar::Builder::new(into), 0, None);
        loop {
            let page = self.list(&prefix, token).await?;
            for key in page.contents.into_iter().map(|object| object.key) {
                // A key that ends with a slash only marks a directory.
                let name = key.strip_prefix(&prefix).filter(|_| !key.ends_with('/'));
                let Some(name) = name.map(|name| name.trim_start_matches('/').to_owned()) else {
                    continue;
                };
                files += 1;
                if files > max_files {
                    return Err(ArchiveError::Entries.into());
                }
                if name.split('/').any(|part| part == "..") {
                    return Err(ArchiveError::Escape(name.escape_debug().to_string()).into());
                }
                let object = anonymous_file(scratch).map_err(FetchFailure::Scratch)?;
                let file = object.try_clone().map_err(FetchFailure::Scratch)?;
                self.get(&key, file, max_bytes, None).await?;
                let appended =
                    blocking(move || Ok((append(&mut archive, &name, object)?, archive)));
                let (size, rest) = appended.await.map_err(FetchFailure::Scratch)?;
                (archive, max_bytes) = (rest, max_bytes.saturating_sub(size + HEADER_BYTES));
            }
            token = page.next_continuation_token;
            if token.is_none() {
                break;
            }
        }
        if files == 0 {
            return Err(FetchFailure::S3(
                "the bucket has no object with that key or prefix".to_owned(),
            ));
        }
        archive.finish().map_err(FetchFailure::Scratch)
    }

    async fn list(
        &self,
        prefix: &str,
        token: Option<String>,
    ) -> Result<ListObjectsV2Response, FetchFailure> {
        let mut action = self.bucket.list_objects_v2(self.credentials.as_ref());
        action.with_prefix(prefix);
        if let Some(token) = token {
            action.with_continuation_token(token);
        }
        let url = action.sign(SIGNATURE_LIFETIME);
        let mut page =
            Download::ask(self.request.client, url, HeaderMap::new(), MAX_PAGE_BYTES).await?;
        let invalid = || FetchFailure::S3("the server's list of objects is invalid".to_owned());
        let mut bytes = Vec::new();
        loop {
            match page.next().await {
                Ok(Some(chunk)) => bytes.extend_from_slice(&chunk),
                Ok(None) => break,
                Err(FetchError::TooLong(_)) => return Err(invalid()),
                Err(error) => return Err(error.into()),
            }
        }
        // The parser's error could quote a response that repeats the request's signature.
        ListObjectsV2::parse_response(&String::from_utf8_lossy(&bytes)).map_err(|_| invalid())
    }
}

/// Appends an object and returns its size. It is executable, like any single downloaded file.
fn append(archive: &mut tar::Builder<File>, name: &str, mut object: File) -> io::Result<u64> {
    let (size, mut header) = (object.metadata()?.len(), tar::Header::new_gnu());
    header.set_entry_type(tar::EntryType::Regular);
    header.set_size(size);
    header.set_mode(0o755);
    header.set_uid(0);
    header.set_gid(0);
    object.rewind()?;
    archive.append_data(&mut header, name, object)?;
    Ok(size)
}
