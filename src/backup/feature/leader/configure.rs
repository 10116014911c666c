//! Sets up, changes and turns off backups.

use std::time::Duration;

use jiff::tz::TimeZone;
use stead_feature::{Store, fail, now};
use stead_http::node_api::NodeApiResult;
use stead_model::Timestamp;
use stead_sys::clock;
use stead_sys::error::ErrorKind;
use stead_view::{BackupConfig, BackupConfigRequest, BackupConfigured};
use tokio::sync::MutexGuard;

use super::queue::Work;
use super::records::{self, HISTORY, ITEMS, SETTINGS, Settings};
use super::repository::{self, engine_error};
use super::runner;
use crate::feature::Backups;
use crate::feature::node::{self, Repository};
use crate::history::{self, History};
use crate::target::Target;
use crate::{Failure, RecoveryKey, Session, settings};

/// Time for which a change of the repository waits for the running operation.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_mins(1);
const MAX_WARNINGS: usize = 10;
const MAX_WARNING_BYTES: usize = 600;

/// Applies a request. Nothing changes unless the leader can write to the target.
pub(crate) async fn apply(
    cx: &Backups,
    store: &Store,
    request: BackupConfigRequest,
) -> NodeApiResult<BackupConfigured> {
    let _configuring = cx.configuring.lock().await;
    let current: Option<Settings> = store.get(SETTINGS)?;
    let before = current.as_ref().map_or_else(
        || settings::defaults(TimeZone::system().iana_name().unwrap_or("UTC")),
        |current| current.config.clone(),
    );
    let config = settings::apply(&before, &request, Timestamp(clock::unix_nanos()))
        .map_err(|text| fail(ErrorKind::Invalid, text))?;
    let is_rescheduled = schedules(&config) != schedules(&before);
    let mut response = BackupConfigured::default();
    let mut idle = None;
    let mut settings = if request.target.is_some() || request.key.is_some() {
        idle = Some(wait_until_idle(cx).await?);
        let repository = requested_repository(&request, current.as_ref(), &config)?;
        let mut settings = open(cx, repository, config, &request, &mut response).await?;
        probe_nodes(cx, store, &mut settings, &mut response).await;
        settings
    } else {
        Settings { config, ..Settings::require(store)? }
    };

    let same = current.filter(|current| current.repository_id == settings.repository_id);
    settings.configured =
        same.as_ref().filter(|_| !is_rescheduled).map_or_else(now, |same| same.configured);
    if same.is_none() {
        forget_results(store).await?;
    }
    store.put(SETTINGS, &settings).await?;
    drop(idle);
    response.next_run = runner::due(cx, store, &settings)?.backup.unwrap_or_default();
    // The response carries the key, so a full queue must not fail it.
    if same.is_none()
        && !request.skip_first_backup
        && let Ok(first) = cx.queue.push(store, Work::Backup, false)
    {
        response.operation_id = first.id;
    }
    Ok(BackupConfigured { config: settings.config, ..response })
}

/// Deletes the settings and the key. The repository stays.
pub(crate) async fn turn_off(cx: &Backups, store: &Store) -> NodeApiResult<()> {
    let _configuring = cx.configuring.lock().await;
    let _idle = wait_until_idle(cx).await?;
    store.delete(SETTINGS).await?;
    runner::resolve_alerts(cx).await;
    store.delete(ITEMS).await
}

fn schedules(config: &BackupConfig) -> [&str; 4] {
    [&config.schedule, &config.check_schedule, &config.prune_schedule, &config.time_zone]
}

async fn wait_until_idle(cx: &Backups) -> NodeApiResult<MutexGuard<'_, ()>> {
    tokio::time::timeout(IDLE_TIMEOUT, cx.operating.lock()).await.map_err(|_| {
        let text = "an operation is using the repository; hint: wait for it, or run \
                    `stead backup cancel`";
        fail(ErrorKind::Conflict, text)
    })
}

fn requested_repository(
    request: &BackupConfigRequest,
    current: Option<&Settings>,
    config: &BackupConfig,
) -> NodeApiResult<Repository> {
    let invalid = |text: &str| fail(ErrorKind::Invalid, text);
    let target: Target = match (&request.target, current) {
        // The parser's message can quote a credential.
        (Some(target), _) => serde_json::from_value(target.clone())
            .map_err(|_| invalid("invalid target; hint: use `stead backup init` to set it"))?,
        (None, Some(current)) => current.target.clone(),
        (None, None) => return Err(invalid("a target is required to set up backups")),
    };
    target.validate().map_err(|error| engine_error(error.into()))?;
    let key = match (&request.key, current) {
        (Some(key), _) => key.parse::<RecoveryKey>().map_err(engine_error)?,
        (None, Some(current)) => current.key.clone(),
        (None, None) => RecoveryKey::generate(),
    };
    Ok(Repository { target, key, id: None, memory_mb: config.memory_mb })
}

/// Creates or adopts the repository, and writes to it.
async fn open(
    cx: &Backups,
    repository: Repository,
    config: BackupConfig,
    request: &BackupConfigRequest,
    response: &mut BackupConfigured,
) -> NodeApiResult<Settings> {
    let session = Session::init(&repository.options(cx)).await.map_err(|error| {
        if error.failure != Failure::WrongKey || request.key.is_some() {
            return engine_error(error);
        }
        let text = "the target already holds a repository with another key; hint: pass its \
                    recovery key with -key-file, or choose an empty target";
        fail(ErrorKind::Conflict, text)
    })?;
    let Repository { target, key, .. } = repository;
    (response.created, response.key) = (session.created(), key.expose().to_owned());
    let repository_id = session.repository_id().to_owned();
    let config = BackupConfig { target: target.to_string(), ..config };
    Ok(Settings {
        name: records::MAIN.to_owned(),
        target,
        key,
        repository_id,
        config,
        configured: 0,
        warnings: Vec::new(),
    })
}

/// Collects the nodes' warnings. A node that cannot use the target yet is only reported in the
/// response, because each backup reports it again.
async fn probe_nodes(
    cx: &Backups,
    store: &Store,
    settings: &mut Settings,
    response: &mut BackupConfigured,
) {
    let repository = settings.repository();
    for node in repository::nodes(store) {
        let probe = repository::on_node(store, &node, node::probe(cx, &node, &repository));
        let late = |_| Err(fail(ErrorKind::Unavailable, "no response within a minute"));
        match tokio::time::timeout(PROBE_TIMEOUT, probe).await.unwrap_or_else(late) {
            Ok(warnings) => {
                let clipped = warnings.iter().map(|it| history::clip(it, MAX_WARNING_BYTES));
                settings.warnings.extend(clipped);
            }
            Err(error) => response.warnings.push(format!(
                "node {} cannot use the target, so backups will lack its volumes: {error}",
                node.name
            )),
        }
    }
    settings.warnings.truncate(MAX_WARNINGS);
    response.warnings.extend(settings.warnings.iter().cloned());
}

/// Drops the results that describe another repository.
async fn forget_results(store: &Store) -> NodeApiResult<()> {
    let History { ended, running, .. } = records::history(store)?;
    store.put(HISTORY, &History { running, ended, ..History::default() }).await?;
    store.delete(ITEMS).await
}
