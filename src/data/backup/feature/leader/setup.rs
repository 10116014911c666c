//! Sets up a target from a form, in two requests. The test proposes a recovery key and stores
//! nothing. Saving needs that key, so a lost response cannot leave backups whose key is unknown.

use std::time::Duration;

use stead_feature::calls::within;
use stead_feature::{Store, fail};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::acl::Secret;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::tasks::blocking;
use stead_view::{
    BackupConfigured, BackupSetup, BackupSetupRequest, BackupSetupTest, BackupTargetForm,
};

use super::configure::{self, Change};
use super::records::{MAIN, SETTINGS, Settings};
use crate::feature::{Backups, node};
use crate::target::Target;
use crate::target::form::{self, Filled};
use crate::{EngineError, Failure, Session};

const TEST_TIMEOUT: Duration = Duration::from_mins(1);

fn stored(store: &Store, name: &str) -> NodeApiResult<Option<Settings>> {
    let name = if name.is_empty() { MAIN } else { name };
    Ok(Settings::all(store)?.into_iter().find(|it| it.name == name))
}

pub(crate) fn read(store: &Store, name: &str) -> NodeApiResult<BackupSetup> {
    let own = stored(store, name)?;
    let target = own.as_ref().map(|it| form::describe(&it.target));
    // A new target starts with the retention of the first.
    let model = if own.is_some() { own } else { stored(store, MAIN)? };
    Ok(BackupSetup { target, config: model.map_or_else(configure::defaults, |it| it.config) })
}

async fn complete(
    cx: &Backups,
    fields: BackupTargetForm,
    stored: Option<Target>,
) -> NodeApiResult<Filled> {
    let key_dir = cx.config.data_dir.join("backup");
    let filled = blocking(move || Ok(form::complete(&fields, stored.as_ref(), &key_dir))).await;
    let filled = filled.map_err(|error| fail(ErrorKind::Internal, error.to_string()))?;
    Ok(filled.map_err(EngineError::from)?)
}

/// Validates the settings, and writes, reads and deletes a file on the target.
pub(crate) async fn test(
    cx: &Backups,
    store: &Store,
    name: &str,
    request: BackupSetupRequest,
) -> NodeApiResult<BackupSetupTest> {
    let BackupSetupRequest { target, mut settings } = request;
    let filled = complete(cx, target, stored(store, name)?.map(|it| it.target)).await?;
    settings.target = Some(serde_json::json!(filled.target));
    let change = Change::new(store, name, &settings)?;
    let repository = change.repository(&settings)?;
    let _slot = cx.backup_readers.take().await?;
    let options = repository.options(cx);
    let test = Box::pin(Session::test(&options));
    let tested = within(TEST_TIMEOUT, "the target did not respond within a minute", test).await?;
    let id = tested.map_err(|error| explain(error, &filled))?;
    change.check_unused(&id)?;
    let is_new = settings.key.is_none() && !store.contains(SETTINGS);
    Ok(BackupSetupTest {
        url: filled.target.to_string(),
        has_repository: !id.is_empty(),
        new_key: if is_new {
            Secret::from(repository.key.expose().to_owned())
        } else {
            Secret::default()
        },
        warnings: Vec::from_iter(node::shared_disk(cx, &filled.target, &cx.config.name)),
        new_host_key: filled.new_host_key,
    })
}

fn explain(error: EngineError, filled: &Filled) -> NodeApiError {
    let key = &filled.public_key;
    NodeApiError::from(match error.failure {
        Failure::WrongKey => EngineError::new(
            Failure::WrongKey,
            "the target holds backups with another recovery key",
        )
        .with_hint("enter their key to connect to them, or choose an empty directory"),
        Failure::Denied if !key.is_empty() => error
            .with_hint(&format!("enter a password, or authorize this key on the server: {key}")),
        _ => error,
    })
}

/// Saves the settings. An unchanged target is not accessed. The response lacks the recovery key.
pub(crate) async fn save(
    cx: &Backups,
    store: &Store,
    name: &str,
    request: BackupSetupRequest,
) -> NodeApiResult<BackupConfigured> {
    let BackupSetupRequest { target, mut settings } = request;
    let untested = |subject: &str| {
        let text = format!("the {subject} is not confirmed");
        Error::invalid(text).hint("test the target first").into()
    };
    if settings.key.is_none() && !store.contains(SETTINGS) {
        return Err(untested("recovery key"));
    }
    let before = stored(store, name)?.map(|it| it.target);
    let filled = complete(cx, target, before.clone()).await?;
    if !filled.new_host_key.is_empty() {
        return Err(untested("server's host key"));
    }
    settings.target =
        (before.as_ref() != Some(&filled.target)).then(|| serde_json::json!(filled.target));
    let configured = Box::pin(configure::apply(cx, store, name, settings)).await?;
    Ok(BackupConfigured { key: String::new(), ..configured })
}
