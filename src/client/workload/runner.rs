//! Fetches a task's credentials before each start, and renews its tokens while it runs.

use std::sync::{Arc, Mutex, PoisonError};

use stead_driver::Isolation;
use stead_model::task::WorkloadIdentity;
use stead_model::{Allocation, Task, Timestamp, Variable};
use stead_sys::error;
use stead_sys::tasks::{Stop, Tasks};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::DropGuard;

use super::secret::{self, Secret};
use super::socket::{self, TaskSocket};
use super::{Given, identity};
use crate::alloc::dir::AllocDir;
use crate::context::{self, Site};
use crate::task::event::Happening;
use crate::task::handle::{Order, View};
use crate::task::prepare::{Attached, Place, PrepareError};
use crate::task::restart::Ending;
use crate::task::signal;
use crate::template::paths;
use crate::template::sink::{self, Access};
use crate::upstream::{Asker, Question, Told, UpstreamError, retry_after};

/// Manages the credentials of one task.
#[derive(Debug)]
pub(crate) struct Workload {
    site: Arc<Site>,
    alloc: Arc<Allocation>,
    task: String,
    /// Sandbox shared by all tasks of the allocation.
    shared: watch::Receiver<Arc<Attached>>,
    /// The shared sandbox with this task's credentials added.
    own: watch::Sender<Arc<Attached>>,
    /// Stops serving the Task API socket when dropped. Never held across an await.
    socket: Mutex<Option<DropGuard>>,
    stop: Stop,
}

impl Workload {
    pub(crate) fn new(
        site: &Arc<Site>,
        alloc: &Arc<Allocation>,
        task: &str,
        shared: &watch::Receiver<Arc<Attached>>,
        tasks: &Tasks,
    ) -> Arc<Self> {
        Arc::new(Self {
            site: Arc::clone(site),
            alloc: Arc::clone(alloc),
            task: task.to_owned(),
            shared: shared.clone(),
            own: watch::channel(Arc::default()).0,
            socket: Mutex::default(),
            stop: tasks.stop_token(),
        })
    }

    /// Subscribes to the task's sandbox, which changes when its credentials do.
    pub(crate) fn attached(&self) -> watch::Receiver<Arc<Attached>> {
        self.own.subscribe()
    }

    /// Waits for the allocation's setup, then fetches the tokens and secrets.
    pub(crate) async fn ready(
        &self,
        tell: impl Fn(Happening),
    ) -> Result<Arc<Attached>, PrepareError> {
        let place = Place::find(&self.alloc, &self.task)?;
        // A task that was lost in a reboot restarts immediately, and must not start before its
        // network exists.
        let mut shared = self.shared.clone();
        if shared.wait_for(|shared| shared.is_made).await.is_err() {
            // The allocation runner has exited. This future is about to be cancelled.
            std::future::pending::<()>().await;
        }
        self.listen();
        let mut given = Given::default();
        for identity in place.task.shown_identities() {
            let token = self.show(place.task, identity).await?;
            if identity.env {
                given.tokens.insert(identity::variable(identity), token);
            }
        }
        for secret in
            secret::secrets(place.task, &self.alloc.namespace).map_err(PrepareError::Secret)?
        {
            let variable = self.variable(place.task, &secret, &tell).await?;
            given.secrets.extend(secret::values(&secret, variable.items));
        }
        let attached = Arc::new(Attached { given, ..Attached::clone(&self.shared.borrow()) });
        self.own.send_replace(Arc::clone(&attached));
        Ok(attached)
    }

    /// Closes the Task API socket of a dead task.
    pub(crate) fn close(&self) {
        drop(self.socket.lock().unwrap_or_else(PoisonError::into_inner).take());
    }

    /// Recovers and renews the credentials until the agent stops.
    pub(crate) async fn run(
        self: Arc<Self>,
        view: watch::Receiver<View>,
        orders: mpsc::WeakSender<Order>,
    ) {
        tokio::select! {
            biased;
            () = self.stop.cancelled() => {}
            // Cancelled only at shutdown.
            () = self.look_after(view, orders) => {}
        }
    }

    async fn look_after(&self, view: watch::Receiver<View>, orders: mpsc::WeakSender<Order>) {
        let mut found = view.clone();
        tokio::join!(self.renew(view, orders), async {
            if found.borrow().running {
                tokio::select! {
                    () = self.find_out() => {}
                    // Recovery is unnecessary once the task stops. An error means that its runner
                    // has exited.
                    _ = found.wait_for(|view| !view.running) => {}
                }
            }
        });
    }

    /// Fetches the credentials of a task that the previous agent started.
    async fn find_out(&self) {
        let mut shared = self.shared.clone();
        if shared.changed().await.is_err() {
            return;
        }
        let mut failures = 0;
        // A restart of the task in the meantime also fetches them.
        while !self.own.borrow().is_made {
            let Err(error) = self.ready(|_| {}).await else { return };
            if failures == 0 {
                self.warn("failed to recover the task's credentials; retrying", &error::chain(&error));
            }
            failures += 1;
            tokio::time::sleep(retry_after(failures)).await;
        }
    }

    /// Renews tokens before they expire, for as long as the task exists.
    async fn renew(&self, mut view: watch::Receiver<View>, orders: mpsc::WeakSender<Order>) {
        let Ok(place) = Place::find(&self.alloc, &self.task) else { return };
        let ending = |identity: &&WorkloadIdentity| identity.ttl.0 > 0;
        let identities: Vec<_> = place.task.shown_identities().filter(ending).collect();
        if identities.is_empty() {
            return;
        }
        // A stopped task gets fresh tokens when it starts.
        while view.wait_for(|view| view.running).await.is_ok() {
            // An unreadable token is renewed immediately.
            let renewal = |identity: &&WorkloadIdentity| {
                let kept = self.kept(identity);
                kept.map_or(Some(Timestamp::NEVER), |token| identity::renewal(&token))
            };
            let Some(next) = identities.iter().filter_map(renewal).min() else { return };
            context::until(Some(next)).await;
            if !view.borrow().running {
                continue;
            }
            let now = context::now();
            for identity in &identities {
                if renewal(identity).is_none_or(|due| due > now) {
                    continue;
                }
                match self.show(place.task, identity).await {
                    Ok(token) => {
                        if identity.env {
                            // The process keeps the old variable until it restarts, but templates
                            // see the new one.
                            let name = identity::variable(identity);
                            let put = |own: &mut Arc<Attached>| {
                                Arc::make_mut(own).given.tokens.insert(name, token);
                            };
                            self.own.send_modify(put);
                        }
                        tell(identity, &orders).await;
                    }
                    Err(error) => {
                        self.warn("failed to renew the workload identity token", &error::chain(&error));
                        tokio::time::sleep(retry_after(usize::MAX)).await;
                    }
                }
            }
        }
    }

    /// Returns a fresh token, and writes it to the task's token file if that is enabled.
    async fn show(&self, task: &Task, identity: &WorkloadIdentity) -> Result<String, PrepareError> {
        let token = self.token(identity).await?;
        if identity.file {
            let uid = self.uid(task);
            // As in Nomad, the file is world-readable if the user exists only in the image. The
            // directory restricts access.
            let mode = if uid.is_some() { 0o600 } else { 0o644 };
            self.write(&identity::file(identity), &token, Access { mode, uid, gid: None })?;
        }
        Ok(token)
    }

    async fn token(&self, identity: &WorkloadIdentity) -> Result<String, PrepareError> {
        let is_fresh =
            |token: &String| identity::renewal(token).is_none_or(|due| due > context::now());
        if let Some(token) = self.kept(identity).filter(is_fresh) {
            return Ok(token);
        }
        let question = Question::Identity { by: self.asker(), name: identity.name.clone() };
        let what = || format!("identity `{}`", identity.name);
        let told = self.site.learn(question, 0).await.map_err(|error| refused(what(), error))?;
        let (_, Told::Identity(token)) = told else { return Err(unexpected(what())) };
        let (place, own) = (self.private(identity), Access { mode: 0o600, uid: None, gid: None });
        let failed = |source| PrepareError::Write { path: place.path.clone(), source };
        sink::write(&place, token.as_bytes(), own).map_err(failed)?;
        Ok(token)
    }

    /// Reads the most recent token, which may be from the previous agent.
    fn kept(&self, identity: &WorkloadIdentity) -> Option<String> {
        let bytes = sink::read(&self.private(identity)).ok()?;
        String::from_utf8(bytes).ok()
    }

    /// Waits until the secret's variable has all items that the task references.
    async fn variable(
        &self,
        task: &Task,
        secret: &Secret,
        tell: &impl Fn(Happening),
    ) -> Result<Variable, PrepareError> {
        let what = || format!("secret `{}`", secret.name);
        let question = Question::Variable { by: self.asker(), key: secret.variable.clone() };
        let (mut after, mut told_last) = (0, String::new());
        loop {
            let told = self.site.learn(question.clone(), after).await;
            let (index, told) = told.map_err(|error| refused(what(), error))?;
            let Told::Variable(found) = told else { return Err(unexpected(what())) };
            let message = match found {
                None => format!("Missing: variable {}", secret.variable),
                Some(variable) => match secret::missing(task, secret, &variable.items) {
                    None => return Ok(variable),
                    Some(key) => format!("Missing: item `{key}` of variable {}", secret.variable),
                },
            };
            if message != told_last {
                told_last.clone_from(&message);
                tell(Happening::Source { source: "Secret", message });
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
            self.site.sockets.try_send(opened).map_err(|error| error.to_string())
        });
        match handed {
            Ok(()) => *socket = Some(stop.drop_guard()),
            // Not fatal, because few tasks use the socket.
            Err(error) => self.warn("failed to open the Task API socket", &error),
        }
    }

    fn asker(&self) -> Asker {
        Asker { alloc: self.alloc.id.clone(), task: self.task.clone(), is_from_job: true }
    }

    fn dir(&self) -> AllocDir {
        AllocDir::new(&self.site.settings.alloc_dir, &self.alloc.id)
    }

    fn place(&self, path: &str) -> paths::Place {
        let base = self.dir().task(&self.task);
        paths::Place { base, path: path.trim_start_matches('/').into() }
    }

    fn private(&self, identity: &WorkloadIdentity) -> paths::Place {
        let base = self.site.private_dir(&self.alloc.id).task(&self.task);
        paths::Place { base, path: kept_at(identity).into() }
    }

    fn write(&self, path: &str, text: &str, access: Access) -> Result<(), PrepareError> {
        let failed = |source| PrepareError::Write { path: path.into(), source };
        sink::write(&self.place(path), text.as_bytes(), access).map_err(failed)
    }

    /// Returns the UID of the task's user, if it can be resolved on the host.
    fn uid(&self, task: &Task) -> Option<u32> {
        let driver = self.site.drivers.get(&task.driver).ok()?;
        match driver.isolation() {
            Isolation::None | Isolation::Chroot => stead_driver::uid(&task.user),
            Isolation::Image => task.user.split(':').next()?.parse().ok(),
        }
    }

    fn warn(&self, what: &str, why: &str) {
        tracing::warn!(alloc = %self.alloc.id, task = %self.task, why, "{what}");
    }
}

/// Returns the file name of a token in the agent's private directory.
fn kept_at(identity: &WorkloadIdentity) -> String {
    format!("nomad_{}.jwt", identity.name)
}

fn refused(what: String, source: UpstreamError) -> PrepareError {
    PrepareError::Refused { what, source }
}

fn unexpected(what: String) -> PrepareError {
    let reason = "the servers returned a result of the wrong type".to_owned();
    refused(what, UpstreamError { kind: error::Kind::Internal, reason })
}

/// Applies the identity's `change_mode` after a renewal.
async fn tell(identity: &WorkloadIdentity, orders: &mpsc::WeakSender<Order>) {
    let (reply, _) = oneshot::channel();
    let order = match (identity.change_mode.as_str(), signal::number(&identity.change_signal)) {
        ("restart", _) => {
            let reason = format!("Identity[{}]: new token", identity.name);
            Order::Restart { reason, counted_as: Ending::Asked, reply }
        }
        ("signal", Some(number)) => {
            Order::Signal { name: identity.change_signal.clone(), number, reply }
        }
        _ => return,
    };
    // The task runner may have exited.
    if let Some(orders) = orders.upgrade() {
        drop(orders.send(order).await);
    }
}
