//! Fetches a task's credentials before each start, and renews its tokens while it runs.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use futures::future::OptionFuture;
use stead_driver::Isolation;
use stead_model::reason::EventReason;
use stead_model::task::WorkloadIdentity;
use stead_model::vault::Block;
use stead_model::{Allocation, Task, Timestamp, Variable};
use stead_sys::error;
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::DropGuard;

use super::secret::{self, Secret};
use super::socket::{self, TaskSocket};
use super::{TaskCredentials, identity};
use crate::alloc::dir::AllocDir;
use crate::context::{self, ClientContext};
use crate::mask::TaskMask;
use crate::task::event::TaskEventKind;
use crate::task::handle::{TaskCommand, TaskSnapshot};
use crate::task::interpolate::Interpolator;
use crate::task::prepare::{PrepareError, TaskRef, TaskSandbox};
use crate::task::restart::ExitReason;
use crate::task::signal;
use crate::template::mounted::MountSources;
use crate::template::paths;
use crate::template::sink::{self, FilePermissions};
use crate::upstream::{TaskIdentity, UpstreamError, WatchQuery, WatchResult, retry_after};
use crate::vault::task::TaskVault;

/// Time for which a waking task waits for the current value of a secret.
const WAKE_FETCH_TIMEOUT: std::time::Duration = std::time::Duration::from_millis(250);
/// The same for a project's container that restarts.
const RESTART_FETCH_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// Manages the credentials of one task.
#[derive(Debug)]
pub(crate) struct CredentialsHandle {
    pub(super) client: Arc<ClientContext>,
    pub(crate) alloc: Arc<Allocation>,
    pub(super) task: String,
    /// Sandbox shared by all tasks of the allocation.
    shared: watch::Receiver<Arc<TaskSandbox>>,
    /// The shared sandbox with this task's credentials added.
    pub(super) task_sandbox: watch::Sender<Arc<TaskSandbox>>,
    /// Stops serving the Task API socket when dropped. Never held across an await.
    socket: Mutex<Option<DropGuard>>,
    /// `None` if the task has no `vault` block.
    vault: Option<Arc<TaskVault>>,
    /// Status of a task with a `vault` block, once its runner has started.
    pub(super) snapshot: OnceLock<watch::Receiver<TaskSnapshot>>,
    mask: Arc<TaskMask>,
    stop: CancellationToken,
}

impl CredentialsHandle {
    pub(crate) fn new(
        client: &Arc<ClientContext>,
        alloc: &Arc<Allocation>,
        task: &str,
        shared: &watch::Receiver<Arc<TaskSandbox>>,
        tasks: &TaskSet,
    ) -> Arc<Self> {
        let block = TaskRef::find(alloc, task).ok().and_then(|found| Block::of(found.task));
        let vault = block.map(|block| {
            let base = client.private_dir(&alloc.id).task(task);
            let file = paths::ConfinedPath { base, path: "vault.json".into() };
            client.vault.register(&alloc.id, task, block, file)
        });
        Arc::new(Self {
            client: Arc::clone(client),
            alloc: Arc::clone(alloc),
            task: task.to_owned(),
            shared: shared.clone(),
            task_sandbox: watch::channel(Arc::default()).0,
            socket: Mutex::default(),
            vault,
            snapshot: OnceLock::new(),
            mask: TaskMask::new(alloc, task, client.private_dir(&alloc.id).task(task)),
            stop: tasks.stop_token(),
        })
    }

    /// Subscribes to the task's sandbox, which changes when its credentials do.
    pub(crate) fn sandbox(&self) -> watch::Receiver<Arc<TaskSandbox>> {
        self.task_sandbox.subscribe()
    }

    /// Waits for the allocation's setup, then fetches the tokens and secrets.
    pub(crate) async fn ready(
        &self,
        notify: impl Fn(TaskEventKind),
    ) -> Result<Arc<TaskSandbox>, PrepareError> {
        self.ready_to_start(false, notify).await
    }

    /// Like [`Self::ready`]. A waking task and a project's container keep their previous secrets if
    /// no leader provides them.
    pub(crate) async fn ready_to_start(
        &self,
        is_waking: bool,
        notify: impl Fn(TaskEventKind),
    ) -> Result<Arc<TaskSandbox>, PrepareError> {
        let task_ref = TaskRef::find(&self.alloc, &self.task)?;
        // A task that was lost in a reboot restarts immediately, and must not start before its
        // network exists.
        let mut shared = self.shared.clone();
        if shared.wait_for(|shared| shared.is_made).await.is_err() {
            // The allocation runner has exited. This future is about to be cancelled.
            std::future::pending::<()>().await;
        }
        self.listen();
        // This needs no server, so it comes first.
        let admit = || {
            let sandbox = Arc::clone(&self.shared.borrow());
            crate::connect_native::admit(
                &self.client,
                &self.alloc,
                &self.task,
                &sandbox,
                &self.stop,
            )
        };
        let is_native = stead_model::connect::is_native_task(task_ref.group, task_ref.task);
        let native_token = is_native.then(admit).transpose()?;
        let mut credentials = TaskCredentials::default();
        for identity in task_ref.task.shown_identities() {
            let token = self.provide_token(task_ref.task, identity).await?;
            if identity.env {
                credentials.tokens.insert(identity::variable(identity), token);
            }
        }
        for secret in
            secret::secrets(task_ref.task, &self.alloc.namespace).map_err(PrepareError::Secret)?
        {
            let previous = Arc::clone(&self.task_sandbox.borrow());
            let may_reuse = is_waking || stead_model::project::is_project(task_ref.job);
            let timeout = if is_waking { WAKE_FETCH_TIMEOUT } else { RESTART_FETCH_TIMEOUT };
            let variable = tokio::select! {
                variable = self.variable(task_ref.task, &secret, &notify) => variable?,
                () = tokio::time::sleep(timeout), if may_reuse && previous.is_made => {
                    credentials.secrets.clone_from(&previous.given.secrets);
                    break;
                }
            };
            credentials.secrets.extend(secret::values(&secret, variable.items));
        }
        let (consul, by) = (&self.client.consul, self.task_identity());
        let token = super::consul::token(consul, task_ref.group, task_ref.task, &by, &notify);
        let token = if native_token.is_some() { native_token } else { Box::pin(token).await };
        if let Some(token) = token {
            let uid = self.uid(task_ref.task);
            let mode = if uid.is_some() { 0o600 } else { 0o644 };
            self.write(super::consul::FILE, &token, FilePermissions { mode, uid, gid: None })?;
            let variables = super::consul::VARIABLES.map(|name| (name.to_owned(), token.clone()));
            credentials.tokens.extend(variables);
        }
        if let Some(vault) = &self.vault {
            Box::pin(self.add_vault_credentials(vault, task_ref.task, &mut credentials, &notify))
                .await?;
        }
        self.mask.add(credentials.items());
        let sandbox = Arc::new(TaskSandbox {
            given: credentials,
            ..TaskSandbox::clone(&self.shared.borrow())
        });
        self.task_sandbox.send_replace(Arc::clone(&sandbox));
        Ok(sandbox)
    }

    /// Substitutes the task's secrets in the script of a project's check. After an agent restart,
    /// this waits until they are fetched again.
    pub(crate) async fn fill(&self, words: Vec<String>) -> Vec<String> {
        let has_reference =
            |word: &String| stead_model::task::secret_references(word).next().is_some();
        let is_project = self.alloc.job.as_deref().is_some_and(stead_model::project::is_project);
        if !is_project || !words.iter().any(has_reference) {
            return words;
        }
        let mut sandbox = self.sandbox();
        let made = sandbox.wait_for(|sandbox| sandbox.is_made).await.map(|made| Arc::clone(&made));
        let Ok(made) = made else { return words };
        let (node, region) = (Arc::clone(&self.client.node.borrow()), &self.client.settings.region);
        let interpolator = Interpolator { node: &node, region, env: &made.given.secrets };
        words.iter().map(|word| interpolator.fill(word)).collect()
    }

    /// Closes the Task API socket of a dead task.
    pub(crate) fn close(&self) {
        drop(self.socket.lock().unwrap_or_else(PoisonError::into_inner).take());
    }

    /// Recovers and renews the credentials until the agent stops.
    pub(crate) async fn run(
        self: Arc<Self>,
        snapshot: watch::Receiver<TaskSnapshot>,
        commands: mpsc::WeakSender<TaskCommand>,
    ) {
        let vault = self.vault.as_ref().map(|vault| {
            self.snapshot.get_or_init(|| snapshot.clone());
            vault.commands.get_or_init(|| commands.clone());
            Box::pin(self.maintain_vault(vault, snapshot.clone()))
        });
        let all =
            futures::future::join(OptionFuture::from(vault), self.maintain(snapshot, commands));
        tokio::select! {
            biased;
            () = self.stop.cancelled() => {}
            // Cancelled only at shutdown.
            _ = all => {}
        }
    }

    async fn maintain(
        &self,
        snapshot: watch::Receiver<TaskSnapshot>,
        commands: mpsc::WeakSender<TaskCommand>,
    ) {
        let mut found = snapshot.clone();
        let is_started =
            |task: &TaskSnapshot| task.running || task.state.paused == stead_model::sleep::SLEEPING;
        tokio::join!(self.renew(snapshot, commands), async {
            if is_started(&found.borrow()) && !crate::task::built_in::is(&self.alloc, &self.task) {
                tokio::select! {
                    () = self.recover() => {}
                    // Recovery is unnecessary once the task stops. An error means that its runner
                    // has exited.
                    _ = found.wait_for(|snapshot| !is_started(snapshot)) => {}
                }
            }
        });
    }

    /// Fetches the credentials of a task that the previous agent started.
    async fn recover(&self) {
        let mut shared = self.shared.clone();
        if shared.changed().await.is_err() {
            return;
        }
        let mut failures = 0;
        // A restart of the task in the meantime also fetches them.
        while !self.task_sandbox.borrow().is_made {
            let Err(error) = self.ready(|_| {}).await else { return };
            if failures == 0 {
                self.warn(
                    "failed to recover the task's credentials; retrying",
                    &error::chain(&error),
                );
            }
            failures += 1;
            tokio::time::sleep(retry_after(failures)).await;
        }
    }

    /// Renews tokens before they expire, for as long as the task exists.
    async fn renew(
        &self,
        mut snapshot: watch::Receiver<TaskSnapshot>,
        commands: mpsc::WeakSender<TaskCommand>,
    ) {
        let Ok(task_ref) = TaskRef::find(&self.alloc, &self.task) else { return };
        let expires = |identity: &&WorkloadIdentity| identity.ttl.0 > 0;
        let identities: Vec<_> = task_ref.task.shown_identities().filter(expires).collect();
        if identities.is_empty() {
            return;
        }
        // A stopped task gets fresh tokens when it starts.
        while snapshot.wait_for(|snapshot| snapshot.running).await.is_ok() {
            // An unreadable token is renewed immediately.
            let renewal = |identity: &&WorkloadIdentity| {
                let stored_token = self.stored_token(identity);
                stored_token.map_or(Some(Timestamp::NEVER), |token| identity::renewal(&token))
            };
            let Some(next) = identities.iter().filter_map(renewal).min() else { return };
            stead_sys::cluster_clock::sleep(next.since(context::cluster_now()).to_std()).await;
            if !snapshot.borrow().running {
                continue;
            }
            let now = context::cluster_now();
            for identity in &identities {
                if renewal(identity).is_none_or(|due| due > now) {
                    continue;
                }
                match self.provide_token(task_ref.task, identity).await {
                    Ok(token) => {
                        if identity.env {
                            // The process keeps the old variable until it restarts, but templates
                            // see the new one.
                            let name = identity::variable(identity);
                            let put = |task_sandbox: &mut Arc<TaskSandbox>| {
                                Arc::make_mut(task_sandbox).given.tokens.insert(name, token);
                            };
                            self.task_sandbox.send_modify(put);
                        }
                        notify(identity, &commands).await;
                    }
                    Err(error) => {
                        self.warn(
                            "failed to renew the workload identity token",
                            &error::chain(&error),
                        );
                        tokio::time::sleep(retry_after(usize::MAX)).await;
                    }
                }
            }
        }
    }

    /// Returns a fresh token, and writes it to the task's token file if that is enabled.
    async fn provide_token(
        &self,
        task: &Task,
        identity: &WorkloadIdentity,
    ) -> Result<String, PrepareError> {
        let token = self.token(identity).await?;
        self.mask.add(std::iter::once(("token", token.as_str())));
        if identity.file {
            let uid = self.uid(task);
            // As in Nomad, the file is world-readable if the user exists only in the image. The
            // directory restricts access.
            let mode = if uid.is_some() { 0o600 } else { 0o644 };
            self.write(
                &identity::file(identity),
                &token,
                FilePermissions { mode, uid, gid: None },
            )?;
        }
        Ok(token)
    }

    async fn token(&self, identity: &WorkloadIdentity) -> Result<String, PrepareError> {
        let is_fresh = |token: &String| {
            identity::renewal(token).is_none_or(|due| due > context::cluster_now())
        };
        if let Some(token) = self.stored_token(identity).filter(is_fresh) {
            return Ok(token);
        }
        let query = WatchQuery::Identity { by: self.task_identity(), name: identity.name.clone() };
        let subject = || format!("identity `{}`", identity.name);
        let result =
            self.client.learn(query, 0).await.map_err(|error| refused(subject(), error))?;
        let (_, WatchResult::Identity(token)) = result else { return Err(unexpected(subject())) };
        let (task_ref, task_sandbox) =
            (self.private_path(identity), FilePermissions { mode: 0o600, uid: None, gid: None });
        let failed = |source| PrepareError::Write { path: task_ref.path.clone(), source };
        sink::write(&task_ref, token.as_bytes(), task_sandbox).map_err(failed)?;
        Ok(token)
    }

    /// Reads the most recent token, which may be from the previous agent.
    fn stored_token(&self, identity: &WorkloadIdentity) -> Option<String> {
        let bytes = sink::read(&self.private_path(identity)).ok()?;
        String::from_utf8(bytes).ok()
    }

    /// Waits until the secret's variable has all items that the task references.
    async fn variable(
        &self,
        task: &Task,
        secret: &Secret,
        notify: &impl Fn(TaskEventKind),
    ) -> Result<Variable, PrepareError> {
        let subject = || format!("secret `{}`", secret.name);
        let query = WatchQuery::Variable { by: self.task_identity(), key: secret.variable.clone() };
        let (mut after, mut last_message) = (0, String::new());
        loop {
            let result = self.client.learn(query.clone(), after).await;
            let (index, result) = result.map_err(|error| refused(subject(), error))?;
            let WatchResult::Variable(found) = result else { return Err(unexpected(subject())) };
            let missing = match found {
                None => format!("variable {}", secret.variable),
                Some(variable) => match secret::missing(task, secret, &variable.items) {
                    None => return Ok(variable),
                    Some(key) => format!("item `{key}` of variable {}", secret.variable),
                },
            };
            let message = EventReason::Missing(&missing).to_string();
            if message != last_message {
                last_message.clone_from(&message);
                notify(TaskEventKind::Source { source: "Secret", message });
            }
            after = index;
        }
    }

    /// Opens the Task API socket, unless it is already open.
    fn listen(&self) {
        let mut socket = self.socket.lock().unwrap_or_else(PoisonError::into_inner);
        if socket.is_some() {
            return;
        }
        let stop = self.stop.child_token();
        let opened =
            socket::listen(&self.dir().task(&self.task)).map_err(|error| error.to_string());
        let handed = opened.and_then(|listener| {
            let opened = TaskSocket { listener, stop: stop.clone() };
            self.client.sockets.try_send(opened).map_err(|error| error.to_string())
        });
        match handed {
            Ok(()) => *socket = Some(stop.drop_guard()),
            // Not fatal, because few tasks use the socket.
            Err(error) => self.warn("failed to open the Task API socket", &error),
        }
    }

    pub(super) fn task_identity(&self) -> TaskIdentity {
        TaskIdentity { alloc: self.alloc.id.clone(), task: self.task.clone(), is_from_job: true }
    }

    fn dir(&self) -> AllocDir {
        AllocDir::new(&self.client.settings.alloc_dir, &self.alloc.id)
    }

    fn task_ref(&self, path: &str) -> paths::ConfinedPath {
        let base = self.dir().task(&self.task);
        paths::ConfinedPath { base, path: path.trim_start_matches('/').into() }
    }

    fn private_path(&self, identity: &WorkloadIdentity) -> paths::ConfinedPath {
        let base = self.client.private_dir(&self.alloc.id).task(&self.task);
        paths::ConfinedPath { base, path: token_file_name(identity).into() }
    }

    pub(super) fn write(
        &self,
        path: &str,
        text: &str,
        permissions: FilePermissions,
    ) -> Result<(), PrepareError> {
        let failed = |source| PrepareError::Write { path: path.into(), source };
        let sandbox = Arc::clone(&self.shared.borrow());
        let mounts = MountSources::of(&self.client, &self.alloc, &sandbox);
        mounts.write(&self.task_ref(path), text.as_bytes(), permissions).map_err(failed)
    }

    /// Returns the UID of the task's user, if it can be resolved on the host.
    pub(super) fn uid(&self, task: &Task) -> Option<u32> {
        let driver = self.client.drivers.get(&task.driver).ok()?;
        match driver.isolation() {
            Isolation::None | Isolation::Chroot => stead_driver::uid(&task.user),
            Isolation::Image => task.user.split(':').next()?.parse().ok(),
        }
    }

    pub(super) fn warn(&self, subject: &str, cause: &str) {
        tracing::warn!(alloc = %self.alloc.id, task = %self.task, cause, "{subject}");
    }
}

/// Returns the file name of a token in the agent's private directory.
fn token_file_name(identity: &WorkloadIdentity) -> String {
    format!("nomad_{}.jwt", identity.name)
}

pub(super) fn refused(subject: String, source: UpstreamError) -> PrepareError {
    PrepareError::Refused { what: subject, source }
}

pub(super) fn unexpected(subject: String) -> PrepareError {
    let reason = "the servers returned a result of the wrong type".to_owned();
    refused(subject, UpstreamError { kind: error::ErrorKind::Internal, reason })
}

/// Applies the identity's `change_mode` after a renewal.
async fn notify(identity: &WorkloadIdentity, commands: &mpsc::WeakSender<TaskCommand>) {
    let (reply, _) = oneshot::channel();
    let command = match (identity.change_mode.as_str(), signal::number(&identity.change_signal)) {
        ("restart", _) => {
            let reason = format!("Identity[{}]: new token", identity.name);
            TaskCommand::Restart { reason, counted_as: ExitReason::Asked, reply }
        }
        ("signal", Some(number)) => {
            TaskCommand::Signal { name: identity.change_signal.clone(), number, reply }
        }
        _ => return,
    };
    // The task runner may have exited.
    if let Some(commands) = commands.upgrade() {
        drop(commands.send(command).await);
    }
}
