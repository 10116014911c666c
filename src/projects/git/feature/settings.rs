//! Adds a repository, and changes its settings. The caller becomes its grantor.

use std::{fs, io};

use stead_api_client::v1;
use stead_compose::convert::Domain;
use stead_feature::{Caller, decode, fail};
use stead_http::feature_api::FeatureRequest;
use stead_http::node_api::NodeApiResult;
use stead_model::acl::Secret;
use stead_project::{UserApi, is_valid_name};
use stead_sys::command::command;
use stead_sys::error::ErrorKind;
use stead_sys::ids;
use stead_sys::tasks::blocking;
use stead_view::git::{Change, ExtendedChange};

use super::leader::project;
use super::record::{self, Record, Request};
use super::routes::{find, namespace};
use super::{Git, invalid};
use crate::address::{check_branch, normalize_path, parse_url};
use crate::fetch::{self, INSTALL_HINT};

const MAX_REPOSITORIES: usize = 200;
const MAX_NAME_BYTES: usize = 63;
const MAX_VALUES_BYTES: usize = 16 << 10;
const MAX_TEXT_BYTES: usize = 2000;
const DEFAULT_POLL_SECONDS: u64 = 60;

pub(super) async fn put(git: &Git, request: FeatureRequest<'_>) -> NodeApiResult<Record> {
    let store = git.store()?;
    let extended: ExtendedChange = decode(request.body)?;
    let ExtendedChange { change, webhook_secret, .. } = &extended;
    let _changing = git.changing.lock().await;
    let mut record = if change.is_new { new(git, request)? } else { find(git, request)? };
    let caller = authorize(git, request, &mut record)?;
    let api = UserApi::new(git, caller, &record.namespace);
    let existing = api.project(&record.name, &[]).await?;
    if existing.is_some() && (change.values.is_some() || change.domains.is_some()) {
        return Err(invalid("the project exists; hint: change its values and domains there"));
    }
    apply(&mut record, change).map_err(invalid)?;
    record.dockerfile.apply(&extended).map_err(invalid)?;
    if let Some(secret) = webhook_secret {
        record.webhook_secret = crate::webhook::parse_secret(secret.reveal()).map_err(invalid)?;
    }
    if change.is_new {
        api.send(v1::namespace(&record.namespace)).await?;
        if let Some(view) = &existing {
            project::check_source(view, Some(&record.remote.url))?;
        }
    }
    if parse_url(&record.remote.url).map_err(invalid)?.scheme() == "ssh"
        && record.public_key.is_empty()
    {
        (record.remote.key, record.public_key) =
            generate_key(git, &record.name).await.map_err(|error| {
                fail(
                    ErrorKind::Conflict,
                    format!("failed to run ssh-keygen: {error}; hint: {INSTALL_HINT}"),
                )
            })?;
    }
    if !record.is_paused {
        let user = Some(record.grantor.clone());
        record.request =
            Some(Request { id: ids::random_u64(), user, is_grantor: true, ..Request::default() });
    }
    record.seen.clear();
    store.put(&record.storage_path(), &record).await?;
    Ok(record)
}

/// Makes the caller the grantor.
pub(super) fn authorize(
    git: &Git,
    request: FeatureRequest<'_>,
    record: &mut Record,
) -> NodeApiResult<Caller> {
    let caller = Caller::resume(git, &Caller::of(&request).grant())?;
    (record.grant, record.grantor) = (caller.grant(), record::shorten(caller.name(), 60));
    Ok(caller)
}

fn new(git: &Git, request: FeatureRequest<'_>) -> NodeApiResult<Record> {
    let (name, namespace) = (request.id(), namespace(request));
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if name.len() > MAX_NAME_BYTES || !is_valid_name(name) {
        return Err(invalid(
            "invalid name: expected up to 63 lower-case letters, digits, `-` and `_`",
        ));
    }
    if !namespace.chars().all(is_allowed) {
        return Err(invalid("invalid namespace: expected the name of one namespace"));
    }
    let all = record::all(&git.store()?)?;
    if all.iter().any(|it| it.name == name && it.namespace == namespace) {
        let text = format!("a repository named `{name}` exists; hint: choose another name");
        return Err(fail(ErrorKind::Conflict, text));
    }
    if all.len() >= MAX_REPOSITORIES {
        return Err(invalid(format!(
            "a cluster can follow at most {MAX_REPOSITORIES} repositories"
        )));
    }
    Ok(Record {
        id: ids::uuid(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        poll_seconds: DEFAULT_POLL_SECONDS,
        holds_risks: true,
        webhook_secret: ids::uuid().into(),
        ..Record::default()
    })
}

fn apply(record: &mut Record, change: &Change) -> Result<(), String> {
    let remote = &mut record.remote;
    if let Some(url) = change.url.as_deref().map(str::trim).filter(|url| *url != remote.url) {
        let new = parse_url(url)?;
        if !parse_url(&remote.url).is_ok_and(|old| old.authority() == new.authority()) {
            remote.known_hosts.clear();
        }
        // The credentials may open more than the repository for which they were given.
        (remote.token, remote.key, record.public_key) = Default::default();
        url.clone_into(&mut remote.url);
    }
    if change.accepts_host_key {
        remote.known_hosts.clear();
    }
    if let Some(branch) = change.branch.as_deref().map(str::trim) {
        check_branch(branch)?;
        branch.clone_into(&mut remote.branch);
    }
    if let Some(token) = change.token.as_ref().map(|it| it.reveal().trim()) {
        if token.len() > MAX_TEXT_BYTES || !parse_url(&remote.url)?.scheme().starts_with("http") {
            return Err(
                "invalid access token: expected at most 2000 bytes, and an HTTPS URL".into()
            );
        }
        token.clone_into(&mut remote.token);
    }
    if let Some(path) = &change.path {
        record.path = normalize_path(path.trim())?;
    }
    record.poll_seconds = change.poll_seconds.unwrap_or(record.poll_seconds);
    if !matches!(record.poll_seconds, 0 | 5..=86_400) {
        return Err("invalid polling interval: expected 5 seconds to 24 hours, or 0".into());
    }
    if let Some(values) = &change.values {
        if values.reveal().len() > MAX_VALUES_BYTES {
            return Err(
                "the values exceed 16 KiB; hint: add the others to the project later".into()
            );
        }
        record.values = Secret::clone(values);
    }
    if let Some(domains) = &change.domains {
        if domains.concat().len() > MAX_TEXT_BYTES {
            return Err(
                "there are too many domains; hint: add the others to the project later".into()
            );
        }
        for domain in domains {
            let service = if domain.contains('=') { "" } else { "web=" };
            format!("{service}{domain}").parse::<Domain>()?;
        }
        record.domains.clone_from(domains);
    }
    Ok(())
}

/// Returns a new private key and its public key.
async fn generate_key(git: &Git, name: &str) -> io::Result<(String, String)> {
    // `ssh-keygen` writes only to files, and this file system is in memory.
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| fetch::scratch(git))?;
    let comment = format!("stead-{name}");
    blocking(move || {
        let (path, mut keygen) = (dir.path().join("key"), command("ssh-keygen"));
        keygen
            .args(["-q", "-t", "ed25519", "-N", "", "-C", comment.as_str(), "-f"])
            .arg(&path)
            .output()?;
        let public = fs::read_to_string(path.with_extension("pub"))?;
        Ok((fs::read_to_string(path)?, public.trim().to_owned()))
    })
    .await
}
