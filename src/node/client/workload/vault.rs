//! The Vault credentials of a task: its token, the `change_mode` of its `vault` block, and its
//! `secret` blocks with the provider `vault`.
//!
//! No failure here stops a running task. It keeps its token and files until Vault responds again.

use std::collections::BTreeSet;
use std::sync::Arc;

use stead_model::allocation::TaskPhase;
use stead_model::reason::EventReason;
use stead_model::vault::{IDENTITY, Response, StoreReply, StoreRequest};
use stead_model::{Items, Task};
use stead_sys::error::{self, ErrorKind};
use stead_vault::Token;
use tokio::sync::{mpsc, oneshot, watch};

use super::TaskCredentials;
use super::runner::{CredentialsHandle, refused, unexpected};
use super::secret::{self, VaultSecret};
use crate::task::event::TaskEventKind;
use crate::task::handle::{TaskCommand, TaskSnapshot};
use crate::task::prepare::{PrepareError, TaskRef};
use crate::task::restart::ExitReason;
use crate::task::signal;
use crate::template::sink::FilePermissions;
use crate::upstream::{UpstreamError, WatchQuery, WatchResult, retry_after};
use crate::vault::session::{Renewed, Session};
use crate::vault::task::{Problem, TaskVault, uses_server};

/// The token of a task that uses the built-in store. It grants nothing, and exists for start
/// scripts that expect a token.
const PLACEHOLDER_TOKEN: &str = "stead-builtin-store-has-no-token";
/// Retry count at which the backoff starts, because the shorter delays are meant for a local server.
const FIRST_RETRY: usize = 3;

/// Waits until the task matches `condition`. Returns false if its runner has exited instead.
async fn task_is(
    snapshot: &mut watch::Receiver<TaskSnapshot>,
    condition: impl FnMut(&TaskSnapshot) -> bool + Send,
) -> bool {
    snapshot.wait_for(condition).await.is_ok()
}

fn is_dead(snapshot: &TaskSnapshot) -> bool {
    snapshot.state.state == TaskPhase::Dead
}

impl CredentialsHandle {
    /// Adds the token and the secrets of a task with a `vault` block. Waits while Vault is
    /// unavailable, unless the task has them from before.
    pub(super) async fn add_vault_credentials(
        &self,
        vault: &TaskVault,
        task: &Task,
        credentials: &mut TaskCredentials,
        notify: &impl Fn(TaskEventKind),
    ) -> Result<(), PrepareError> {
        if vault.session.as_ref().is_some_and(|session| uses_server(task, session.paths())) {
            vault.needs_token.send_replace(true);
        }
        let needs_token = *vault.needs_token.borrow();
        let token = match vault.session.as_ref().filter(|_| needs_token) {
            Some(session) => self.initial_token(vault, session).await?,
            None => Token::from(PLACEHOLDER_TOKEN.to_owned()),
        };
        if !self.is_recovering() {
            vault.is_outdated.send_replace(false);
        }
        self.write_vault_token(vault, task, &token)?;
        if vault.block.env {
            credentials.tokens.insert("VAULT_TOKEN".to_owned(), token.expose().to_owned());
            let namespace = vault.session.as_ref().map(Session::namespace);
            if let Some(namespace) = namespace.filter(|namespace| !namespace.is_empty()) {
                credentials.tokens.insert("VAULT_NAMESPACE".to_owned(), namespace.to_owned());
            }
        }
        for block in secret::vault_secrets(task) {
            if let Some(session) = &vault.session {
                session.expire_static(&block.query);
            }
            let items = self.vault_items(task, &block, notify).await?;
            credentials.secrets.extend(secret::named_values(&block.name, items));
        }
        Ok(())
    }

    fn is_recovering(&self) -> bool {
        self.snapshot.get().is_some_and(|snapshot| snapshot.borrow().running)
    }

    async fn initial_token(
        &self,
        vault: &TaskVault,
        session: &Session,
    ) -> Result<Token, PrepareError> {
        let mut failures = FIRST_RETRY;
        loop {
            let old = session.token();
            if let Some(token) =
                old.clone().filter(|_| !session.is_expiring() || self.is_recovering())
            {
                return Ok(token);
            }
            let result = session.log_in(&self.vault_jwt().await?, old.as_ref()).await;
            vault.note_availability(result.as_ref().err());
            match (result, old) {
                (Ok(token), _) => return Ok(token),
                (Err(error), Some(old)) if error.is_transient() => return Ok(old),
                (Err(error), None) if error.is_transient() => {}
                (Err(error), _) => {
                    // Vault also refuses while it cannot fetch the keys, so the restart policy applies.
                    let (kind, reason) = (ErrorKind::Unavailable, error::chain(&error));
                    return Err(refused(login_subject(session), UpstreamError { kind, reason }));
                }
            }
            failures += 1;
            tokio::time::sleep(retry_after(failures)).await;
        }
    }

    /// Returns a new workload identity token for a login.
    async fn vault_jwt(&self) -> Result<String, PrepareError> {
        let query = WatchQuery::Identity { by: self.task_identity(), name: IDENTITY.to_owned() };
        let subject = || format!("identity `{IDENTITY}`");
        match self.client.learn(query, 0).await.map_err(|error| refused(subject(), error))? {
            (_, WatchResult::Identity(jwt)) => Ok(jwt),
            _ => Err(unexpected(subject())),
        }
    }

    fn write_vault_token(
        &self,
        vault: &TaskVault,
        task: &Task,
        token: &Token,
    ) -> Result<(), PrepareError> {
        if vault.block.disable_file {
            return Ok(());
        }
        let uid = self.uid(task);
        // As for identity tokens, the directory restricts access if the user is unknown.
        let mode = if uid.is_some() { 0o600 } else { 0o644 };
        self.write("secrets/vault_token", token.expose(), FilePermissions { mode, uid, gid: None })
    }

    /// Waits until the secret is readable and has all keys that the task references.
    async fn vault_items(
        &self,
        task: &Task,
        block: &VaultSecret,
        notify: &impl Fn(TaskEventKind),
    ) -> Result<Items, PrepareError> {
        let (by, query) = (self.task_identity(), &block.query);
        let (mut after, mut failures, mut last_message) = (0, FIRST_RETRY, String::new());
        loop {
            let result = self.client.vault.read(&by, query, after).await;
            after = result.as_ref().map_or(0, |(index, _)| *index);
            let message = match result {
                Ok((_, Response::Secret(Some(found)))) => {
                    let items = block.items(&found);
                    match secret::missing_key(task, &block.name, &items) {
                        None => return Ok(items),
                        Some(key) => {
                            EventReason::Missing(&format!("key `{key}` of {query}")).to_string()
                        }
                    }
                }
                Ok(_) => EventReason::Missing(&query.to_string()).to_string(),
                Err(error) if error.kind == ErrorKind::Invalid => {
                    return Err(refused(format!("secret `{}`", block.name), error));
                }
                Err(error) => format!("Waiting for secret `{}`: {}", block.name, error.reason),
            };
            if message != last_message {
                last_message.clone_from(&message);
                notify(TaskEventKind::Source { source: "Secret", message });
            }
            if after == 0 {
                failures += 1;
                tokio::time::sleep(retry_after(failures)).await;
            }
        }
    }

    /// Maintains the token while the task lives, and revokes it when the task is dead.
    pub(super) async fn maintain_vault(
        &self,
        vault: &TaskVault,
        mut snapshot: watch::Receiver<TaskSnapshot>,
    ) {
        loop {
            let (for_changes, for_grants) = (snapshot.clone(), snapshot.clone());
            let upkeep = async {
                match &vault.session {
                    Some(session) if session.paths().is_all() => {
                        self.renew_vault(vault, session).await;
                    }
                    Some(session) => {
                        let token = async {
                            Box::pin(self.log_in_on_demand(vault, session)).await;
                            self.renew_vault(vault, session).await;
                        };
                        tokio::join!(token, self.watch_grants(vault, for_grants));
                    }
                    None => self.watch_grants(vault, for_grants).await,
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                _ = task_is(&mut snapshot, is_dead) => {}
                () = upkeep => {}
                () = apply_changes(vault, for_changes) => {}
            }
            if is_dead(&snapshot.borrow()) {
                self.revoke_vault_token(vault).await;
            }
            if !task_is(&mut snapshot, |task| !is_dead(task)).await
                || snapshot.has_changed().is_err()
            {
                return;
            }
        }
    }

    /// Logs in once a computed path turns out to be the server's. Returns at once for a task that
    /// logs in before it starts.
    async fn log_in_on_demand(&self, vault: &TaskVault, session: &Session) {
        if TaskRef::find(&self.alloc, &self.task)
            .is_ok_and(|it| uses_server(it.task, session.paths()))
        {
            return;
        }
        let (mut needs_token, mut failures) = (vault.needs_token.subscribe(), FIRST_RETRY);
        drop(needs_token.wait_for(|is_needed| *is_needed).await);
        while session.token().is_none() && !self.replace_vault_token(vault, session, None).await {
            failures += 1;
            tokio::time::sleep(retry_after(failures)).await;
        }
    }

    #[expect(clippy::infinite_loop, reason = "cancelled when the task is dead")]
    async fn renew_vault(&self, vault: &TaskVault, session: &Session) {
        let mut failures = FIRST_RETRY;
        loop {
            let result = session.renew().await;
            let is_done = match &result {
                Ok(Renewed::NeedsLogin) => {
                    self.replace_vault_token(vault, session, session.token()).await
                }
                Ok(Renewed::Done) | Err(_) => {
                    vault.note_availability(result.as_ref().err());
                    result.is_ok()
                }
            };
            failures = if is_done { FIRST_RETRY } else { failures + 1 };
            if !is_done {
                tokio::time::sleep(retry_after(failures)).await;
            }
        }
    }

    /// Gets a token in place of `old`, and hands it to the task. Returns whether the login succeeded.
    async fn replace_vault_token(
        &self,
        vault: &TaskVault,
        session: &Session,
        old: Option<Token>,
    ) -> bool {
        let result = match self.vault_jwt().await {
            Ok(jwt) => {
                let result = session.log_in(&jwt, old.as_ref()).await;
                result.map_err(|error| error::chain(&error))
            }
            Err(error) => Err(error::chain(&error)),
        };
        let message = |cause| format!("{}: {cause}; retrying", login_subject(session));
        vault.note(Problem::Login, result.as_ref().err().map(message));
        let (Ok(token), Ok(found)) = (result, TaskRef::find(&self.alloc, &self.task)) else {
            return false;
        };
        if let Err(error) = self.write_vault_token(vault, found.task, &token) {
            self.warn("failed to write the new Vault token", &error::chain(&error));
        }
        if vault.block.env {
            // The process keeps the old variable until it restarts, but templates see the new one.
            self.task_sandbox.send_if_modified(|sandbox| {
                let tokens = &mut Arc::make_mut(sandbox).given.tokens;
                tokens.insert("VAULT_TOKEN".to_owned(), token.expose().to_owned()).is_some()
            });
        }
        if old.is_some() {
            vault.is_outdated.send_replace(true);
        }
        true
    }

    /// In the built-in store, a policy that a running task gains takes the place of a new token.
    async fn watch_grants(&self, vault: &TaskVault, mut snapshot: watch::Receiver<TaskSnapshot>) {
        if vault.block.change_mode == "noop" {
            return;
        }
        while task_is(&mut snapshot, |task| task.running).await {
            let watching = async {
                let (by, mut known) = (self.task_identity(), None::<BTreeSet<String>>);
                loop {
                    let request = StoreRequest::Policies { known: known.clone() };
                    let reply = self.client.vault.call(&by, request).await;
                    let Ok(StoreReply::Policies(names)) = reply else {
                        tokio::time::sleep(retry_after(usize::MAX)).await;
                        continue;
                    };
                    if known.as_ref().is_some_and(|known| !names.is_subset(known)) {
                        vault.is_outdated.send_replace(true);
                    }
                    known = Some(names);
                }
            };
            tokio::select! {
                biased;
                is_alive = task_is(&mut snapshot, |task| !task.running) => if !is_alive { return },
                () = watching => {}
            }
        }
    }

    async fn revoke_vault_token(&self, vault: &TaskVault) {
        let Some(client) = vault.session.as_ref().and_then(Session::close) else { return };
        let found = TaskRef::find(&self.alloc, &self.task).ok();
        let lifecycle = found.and_then(|found| found.task.lifecycle.as_ref());
        // Such a task may have fetched credentials for the main tasks, so they are left to expire.
        if lifecycle.is_some_and(|lifecycle| !lifecycle.sidecar && lifecycle.hook != "poststop") {
            return;
        }
        if let Err(error) = client.revoke_token().await
            && error.kind() != ErrorKind::Denied
        {
            self.warn("failed to revoke the Vault token; it will expire", &error::chain(&error));
        }
    }
}

fn login_subject(session: &Session) -> String {
    match session.role() {
        "" => "failed to log in to Vault with the default role".to_owned(),
        role => format!("failed to log in to Vault with the role `{role}`"),
    }
}

/// Applies the block's `change_mode` whenever a running process has an outdated token. Returns when
/// the task runner has exited.
async fn apply_changes(vault: &TaskVault, mut snapshot: watch::Receiver<TaskSnapshot>) {
    let (block, mut outdated) = (&vault.block, vault.is_outdated.subscribe());
    loop {
        drop(outdated.wait_for(|is_outdated| *is_outdated).await);
        if !task_is(&mut snapshot, |task| task.running).await {
            return;
        }
        // A start in the meantime has given the process the current token.
        if !vault.is_outdated.send_replace(false) {
            continue;
        }
        let (reply, _) = oneshot::channel();
        let command = match (block.change_mode.as_str(), signal::number(&block.change_signal)) {
            ("restart", _) => {
                let cause = if *vault.needs_token.borrow() {
                    "new Vault token acquired"
                } else {
                    "new policy granted"
                };
                TaskCommand::Restart {
                    reason: format!("Vault: {cause}"),
                    counted_as: ExitReason::Asked,
                    reply,
                }
            }
            ("signal", Some(number)) => {
                TaskCommand::Signal { name: block.change_signal.clone(), number, reply }
            }
            _ => continue,
        };
        if let Some(commands) = vault.commands.get().and_then(mpsc::WeakSender::upgrade) {
            drop(commands.send(command).await);
        }
    }
}
