//! Sets up, changes and turns off backups.

use std::time::Duration;

use jiff::tz::TimeZone;
use stead_feature::calls::within;
use stead_feature::{Store, fail, now};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::Timestamp;
use stead_server::gate::Gate;
use stead_sys::clock;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::text::excerpt;
use stead_view::{BackupConfig, BackupConfigRequest, BackupConfigured};
use tokio::sync::MutexGuard;

use super::queue::Work;
use super::records::{self, HISTORY, ITEMS, MAIN, Settings};
use super::repository;
use super::targets::Results;
use super::{alerts, runner};
use crate::feature::Backups;
use crate::feature::node::{self, Repository};
use crate::history::{self, History};
use crate::target::Target;
use crate::{EngineError, Failure, RecoveryKey, Session, settings};

/// Time for which a change of the repository waits for the running operation.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_mins(1);
const MAX_TARGETS: usize = 4;
const MAX_NAME_BYTES: usize = 32;
const MAX_WARNINGS: usize = 10;
const MAX_WARNING_BYTES: usize = 600;

/// A valid change of one target's settings.
pub(super) struct Change<'a> {
    name: &'a str,
    current: Option<Settings>,
    others: Vec<Settings>,
    config: BackupConfig,
    is_rescheduled: bool,
}

impl<'a> Change<'a> {
    pub(super) fn new(
        store: &Store,
        name: &'a str,
        request: &BackupConfigRequest,
    ) -> NodeApiResult<Self> {
        let name = if name.is_empty() { MAIN } else { name };
        let (mut own, others): (Vec<_>, Vec<_>) =
            Settings::all(store)?.into_iter().partition(|it| it.name == name);
        let current = own.pop();
        // A new target starts with the key and the retention of the first.
        let model = current.as_ref().or_else(|| others.first());
        if request.target.is_none() && name != MAIN {
            Settings::of_target(store, name)?;
        }
        let before = model.map_or_else(defaults, |current| current.config.clone());
        let config = settings::apply(&before, request, Timestamp(clock::unix_nanos()))
            .map_err(|text| fail(ErrorKind::Invalid, text))?;
        if name != MAIN {
            check_further_target(name, &others, &config)?;
        }
        let is_rescheduled = schedules(&config) != schedules(&before);
        Ok(Self { name, current, others, config, is_rescheduled })
    }

    pub(super) fn repository(&self, request: &BackupConfigRequest) -> NodeApiResult<Repository> {
        let model = self.current.as_ref().or_else(|| self.others.first());
        requested_repository(request, model, &self.config)
    }

    /// Fails if another target has the repository with this ID.
    pub(super) fn check_unused(&self, id: &str) -> NodeApiResult<()> {
        if let Some(other) = self.others.iter().find(|it| it.repository_id == id) {
            let text = format!("target {} has the same repository", other.name);
            return Err(Error::conflict(text).hint("choose an empty target").into());
        }
        Ok(())
    }
}

pub(super) fn defaults() -> BackupConfig {
    settings::defaults(TimeZone::system().iana_name().unwrap_or("UTC"))
}

/// Applies a request to the target `name`, by default the first. Nothing changes unless the leader
/// can write to the target.
pub(crate) async fn apply(
    cx: &Backups,
    store: &Store,
    name: &str,
    request: BackupConfigRequest,
) -> NodeApiResult<BackupConfigured> {
    let _configuring = cx.configuring.lock().await;
    let change = Change::new(store, name, &request)?;
    let (name, config) = (change.name, change.config.clone());
    let mut response = BackupConfigured::default();
    let mut idle = None;
    let mut settings = if request.target.is_some() || request.key.is_some() {
        idle = Some(wait_until_idle(cx).await?);
        let repository = change.repository(&request)?;
        if name != MAIN || repository.target.is_append_only() {
            store.require(Gate::BACKUP_TARGETS)?;
        }
        let mut settings = open(cx, name, repository, config, &request, &mut response).await?;
        change.check_unused(&settings.repository_id)?;
        probe_nodes(cx, store, &mut settings, &mut response).await;
        settings
    } else {
        Settings { config, ..Settings::of_target(store, name)? }
    };

    let Change { current, is_rescheduled, .. } = change;
    let same = current.filter(|current| current.repository_id == settings.repository_id);
    settings.configured =
        same.as_ref().filter(|_| !is_rescheduled).map_or_else(now, |same| same.configured);
    if same.is_none() {
        forget_results(store, name).await?;
    }
    store.put(&settings.path(), &settings).await?;
    drop(idle);
    response.next_run =
        runner::due(cx, store, &Settings::require(store)?)?.backup.unwrap_or_default();
    // The response carries the key, so a full queue must not fail it.
    if same.is_none()
        && !request.skip_first_backup
        && let Ok(first) = cx.queue.push(store, Work::Backup, false)
    {
        response.operation_id = first.id;
    }
    Ok(BackupConfigured { config: settings.config, ..response })
}

/// Validates a target other than the first.
fn check_further_target(
    name: &str,
    others: &[Settings],
    config: &BackupConfig,
) -> NodeApiResult<()> {
    let is_name = name.len() <= MAX_NAME_BYTES
        && !name.starts_with('-')
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
    let text = match others.first() {
        _ if !is_name => format!(
            "invalid target name `{}`: expected up to {MAX_NAME_BYTES} letters, digits, `-` and `_`",
            excerpt(name)
        ),
        None => format!("the first target is named `{MAIN}`; hint: omit -name"),
        Some(_) if others.len() >= MAX_TARGETS => format!(
            "backups have {MAX_TARGETS} targets; hint: remove one with `stead backup disable -target`"
        ),
        Some(main) if records::with_own(&main.config, config) != *config => {
            "targets share all settings but the retention; hint: change those with `stead backup \
             configure`, without -target"
                .to_owned()
        }
        Some(_) => return Ok(()),
    };
    Err(fail(ErrorKind::Invalid, text))
}

/// Deletes the settings and the key of the target `name`, by default of all. The repositories stay.
pub(crate) async fn turn_off(cx: &Backups, store: &Store, name: &str) -> NodeApiResult<()> {
    let _configuring = cx.configuring.lock().await;
    let _idle = wait_until_idle(cx).await?;
    let all = Settings::all(store)?;
    if name == MAIN && all.len() > 1 {
        let text = "the first target cannot be removed alone";
        let hint = "replace it with `stead backup init`, or omit -target to turn backups off";
        return Err(Error::invalid(text).hint(hint).into());
    }
    let removed = if name.is_empty() { all } else { Settings::select(store, name)? };
    for settings in removed.iter().rev() {
        store.delete(&settings.path()).await?;
        Results::delete(store, &settings.name).await?;
    }
    if store.contains(records::SETTINGS) {
        return Ok(());
    }
    alerts::resolve_all(cx).await;
    store.delete(ITEMS).await
}

fn schedules(config: &BackupConfig) -> [&str; 4] {
    [&config.schedule, &config.check_schedule, &config.prune_schedule, &config.time_zone]
}

async fn wait_until_idle(cx: &Backups) -> NodeApiResult<MutexGuard<'_, ()>> {
    tokio::time::timeout(IDLE_TIMEOUT, cx.operating.lock()).await.map_err(|_| {
        let text = "an operation is using the repository";
        Error::conflict(text).hint("wait for it, or run `stead backup cancel`").into()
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
        (Some(target), _) => stead_sys::json::from_value(target.clone())
            .map_err(|_| invalid("invalid target; hint: use `stead backup init` to set it"))?,
        (None, Some(current)) => current.target.clone(),
        (None, None) => return Err(invalid("a target is required to set up backups")),
    };
    target.validate().map_err(EngineError::from)?;
    let key = match (&request.key, current) {
        (Some(key), _) => key.parse::<RecoveryKey>()?,
        (None, Some(current)) => current.key.clone(),
        (None, None) => RecoveryKey::generate(),
    };
    Ok(Repository { target, key, id: None, memory_mb: config.memory_mb })
}

/// Creates or adopts the repository, and writes to it.
async fn open(
    cx: &Backups,
    name: &str,
    repository: Repository,
    config: BackupConfig,
    request: &BackupConfigRequest,
    response: &mut BackupConfigured,
) -> NodeApiResult<Settings> {
    let session = Session::init(&repository.options(cx)).await.map_err(|error| {
        if error.failure != Failure::WrongKey || request.key.is_some() {
            return error.into();
        }
        let text = "the target already holds a repository with another key";
        let hint = "pass its recovery key with -key-file, or choose an empty target";
        NodeApiError::from(Error::conflict(text).hint(hint))
    })?;
    let Repository { target, key, .. } = repository;
    (response.created, response.key) = (session.created(), key.expose().to_owned());
    let repository_id = session.repository_id().to_owned();
    let config = BackupConfig { target: target.to_string(), ..config };
    Ok(Settings {
        name: name.to_owned(),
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
        match within(PROBE_TIMEOUT, "no response within a minute", probe).await.flatten() {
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
async fn forget_results(store: &Store, name: &str) -> NodeApiResult<()> {
    Results::update(store, name, |it| *it = Results::default()).await?;
    if name != MAIN {
        return Ok(());
    }
    let History { ended, running, .. } = records::history(store)?;
    store.put(HISTORY, &History { running, ended, ..History::default() }).await?;
    store.delete(ITEMS).await
}
