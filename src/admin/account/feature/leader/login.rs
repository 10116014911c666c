//! Starts sessions on the leader: for a token, a password or a one-time link.

use std::sync::Arc;

use stead_feature::{Grant, Store, fail, now};
use stead_http::audit::Event;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::acl::Secret;
use stead_sys::error::ErrorKind;
use stead_view::account::{Credential, SessionCall, SessionReply, Visitor};

use super::record::{Record, ensure_policies, free_name};
use crate::feature::{Accounts, has_users, sessions};
use crate::role::Role;
use crate::throttle::{Bucket, network};
use crate::{password, secrets};

/// Number of browsers, and of networks, that are remembered for each user.
const MAX_REMEMBERED: usize = 16;

/// Returns a refusal as a value, because an RPC error names the server and visitors see this text.
pub(crate) async fn serve(
    it: Arc<Accounts>,
    grant: Grant,
    call: SessionCall,
) -> NodeApiResult<Result<SessionReply, String>> {
    // A response has the secret of a user's token, which even an Admin must not learn.
    if grant != Grant::Root {
        return Err(fail(ErrorKind::Denied, "only agents may use this route"));
    }
    match dispatch(it, call).await {
        Err(NodeApiError {
            kind: ErrorKind::Invalid | ErrorKind::Conflict | ErrorKind::Busy,
            text,
        }) => Ok(Err(text)),
        result => result.map(Ok),
    }
}

async fn dispatch(it: Arc<Accounts>, call: SessionCall) -> NodeApiResult<SessionReply> {
    let store = it.cx.store()?;
    match call {
        SessionCall::HasUsers => Ok(has_users(&store)),
        SessionCall::Find(key) => {
            let unsaved = it.unsaved().find(&store, &key)?;
            Ok(sessions::find(&store, &key)?
                .or(unsaved)
                .map_or(SessionReply::NoSession, SessionReply::Token))
        }
        SessionCall::End(key) => {
            it.unsaved().end(&key);
            sessions::end(&store, &key).await.map(|()| SessionReply::NoSession)
        }
        SessionCall::Start(visitor, credential) => {
            let attempt = Attempt { it, store, visitor };
            match credential {
                Credential::Token(token) => attempt.with_token(token).await,
                Credential::Password { name, password, code } => {
                    attempt.with_password(name.trim(), &password, code.reveal().trim()).await
                }
                Credential::Link { link, name, password } => {
                    attempt.with_link(&link, &name, &password).await
                }
            }
        }
    }
}

/// Uses up a code of the user's second factor. The caller stores the record.
pub(super) fn consume_code(it: &Accounts, user: &mut Record, code: &str) -> NodeApiResult<()> {
    let Some(factor) = &mut user.second_factor else { return Ok(()) };
    let buckets = [Bucket::Code(user.id.clone())];
    it.charge(&buckets)?;
    factor.last_step = factor.last_step.max(it.unsaved().last_step(&user.id).unwrap_or_default());
    if !factor.consume(code, now()) {
        let text = "the code is wrong, or was already used; enter the next one";
        return Err(fail(ErrorKind::Invalid, text));
    }
    it.refund(&buckets);
    Ok(())
}

fn wrong_password() -> NodeApiError {
    fail(ErrorKind::Invalid, "the name or the password is wrong")
}

fn remember<T: PartialEq>(recent: &mut Vec<T>, value: T) {
    recent.retain(|other| *other != value);
    recent.insert(0, value);
    recent.truncate(MAX_REMEMBERED);
}

/// Returns the limits of an attempt. Strangers cannot use up those of a browser or a network from
/// which the user has logged in before.
fn buckets(visitor: &Visitor, name: &str, user: Option<&Record>) -> Vec<Bucket> {
    let (device, from) = (secrets::digest(visitor.device.reveal()), visitor.address.map(network));
    match user {
        Some(user) if user.devices.contains(&device) => {
            vec![Bucket::Device(user.id.clone(), device)]
        }
        Some(user) if from.is_some_and(|from| user.networks.contains(&from)) => {
            vec![Bucket::Network(from)]
        }
        _ => vec![Bucket::Network(from), Bucket::Name(secrets::digest(&name.to_ascii_lowercase()))],
    }
}

struct Attempt {
    it: Arc<Accounts>,
    store: Store,
    visitor: Visitor,
}

impl Attempt {
    fn event(&self, name: &str, action: &str) -> Event {
        let address = self.visitor.address.map(|it| it.to_string()).unwrap_or_default();
        Event::new(name, action).address(address.as_str())
    }

    async fn with_token(&self, secret: Secret) -> NodeApiResult<SessionReply> {
        let token = self.store.0.state().acl_token_of(secret.reveal()).cloned();
        let (owner, name) = match &token {
            Some(token) if !token.is_of_user() => {
                let name = if token.name.is_empty() { &token.accessor_id } else { &token.name };
                (token.accessor_id.as_str(), name.as_str())
            }
            None if self.store.0.management_token() == secret => ("root", "root"),
            _ => return Err(fail(ErrorKind::Invalid, "this token cannot log in")),
        };
        let _writing = self.it.writing.lock().await;
        sessions::start(&self.store, &self.visitor.session, owner, &secret).await?;
        self.it.cx.audit(self.event(name, "Log in with a token"));
        Ok(SessionReply::Token(secret))
    }

    async fn with_password(
        &self,
        name: &str,
        password: &Secret,
        code: &str,
    ) -> NodeApiResult<SessionReply> {
        let checked = self.check_password(name, password).await?;
        let _writing = self.it.writing.lock().await;
        let user = Record::get(&self.store, &checked.id)?;
        let mut user = user
            .filter(|it| it.password_hash == checked.password_hash)
            .ok_or_else(wrong_password)?;
        if user.second_factor.is_some() && code.is_empty() {
            return Ok(SessionReply::NeedsCode);
        }
        let recovery_codes = user.recovery_codes();
        if let Err(error) = consume_code(&self.it, &mut user, code) {
            if error.kind == ErrorKind::Invalid {
                self.it.cx.audit(self.event(&user.name, "Log in with a wrong code").refused());
            }
            return Err(error);
        }
        // Only a write uses up a recovery code for good.
        if self.store.0.raft().disk_trouble().is_some()
            && user.recovery_codes() == recovery_codes
            && let Some(token) = user.token(&self.store)
        {
            self.it.cx.audit(self.event(&user.name, "Log in"));
            self.it.unsaved().start(&self.visitor.session, user);
            return Ok(SessionReply::Token(token.secret_id.clone()));
        }
        self.start(user, "Log in").await
    }

    /// An unknown name has the same error, limits and duration as a wrong password.
    async fn check_password(&self, name: &str, password: &Secret) -> NodeApiResult<Record> {
        let is_named = |it: &Record| !it.is_invitation() && it.name.eq_ignore_ascii_case(name);
        let user = Record::all(&self.store)?.into_iter().find(is_named);
        let buckets = buckets(&self.visitor, name, user.as_ref());
        let slot = self.it.waiting.try_acquire();
        if slot.is_err() && !matches!(buckets.as_slice(), [Bucket::Device(..)]) {
            return Err(fail(ErrorKind::Busy, "too many logins are in progress; try again"));
        }
        self.it.charge(&buckets)?;
        let hash = user.as_ref().and_then(|it| it.password_hash.clone());
        if !self.it.hasher.verify(password, hash).await? {
            // An unknown name may be a password in the wrong field.
            let name = user.as_ref().map_or("unknown user", |it| it.name.as_str());
            self.it.cx.audit(self.event(name, "Log in").refused());
            return Err(wrong_password());
        }
        self.it.refund(&buckets);
        user.ok_or_else(wrong_password)
    }

    /// Returns the record of a valid link, with the name that the user will have.
    fn holder(&self, link: &Secret, name: &str) -> NodeApiResult<Record> {
        let hash = secrets::digest(link.reveal());
        let has_link = |it: &Record| it.open_link(&self.store).is_some_and(|it| it.hash == hash);
        let mut user = Record::all(&self.store)?.into_iter().find(has_link).ok_or_else(|| {
            fail(
                ErrorKind::Invalid,
                "this link was already used, has expired or is incomplete; ask for a new one",
            )
        })?;
        if user.name.is_empty() {
            user.name = free_name(&self.store, &user.id, name)?;
        }
        Ok(user)
    }

    async fn with_link(
        &self,
        link: &Secret,
        name: &str,
        password: &Secret,
    ) -> NodeApiResult<SessionReply> {
        password::check(password, &self.holder(link, name)?.name)?;
        let hash = self.it.hasher.hash(password).await?;
        let _writing = self.it.writing.lock().await;
        let user = Record { password_hash: Some(hash), link: None, ..self.holder(link, name)? };
        if user.is_invitation() || user.token(&self.store).is_none() {
            user.write_token(&self.it.cx).await?;
        }
        let action = if user.is_invitation() {
            format!("Accept an invitation as {}", user.role.word())
        } else {
            "Set a new password after a reset".to_owned()
        };
        self.start(user, &action).await
    }

    /// Stores the record, which uses up its link or code, and then starts the session.
    async fn start(&self, mut user: Record, action: &str) -> NodeApiResult<SessionReply> {
        let token = user.token(&self.store).ok_or_else(|| {
            fail(ErrorKind::Invalid, "this account is suspended; ask an Admin to reset it")
        })?;
        if let Some(role) = Role::of(&token) {
            user.role = role;
            ensure_policies(&self.it.cx, role).await?;
        }
        user.last_login = now();
        remember(&mut user.devices, secrets::digest(self.visitor.device.reveal()));
        if let Some(address) = self.visitor.address {
            remember(&mut user.networks, network(address));
        }
        user.save(&self.store).await?;
        sessions::start(&self.store, &self.visitor.session, &user.id, &token.secret_id).await?;
        self.it.cx.audit(self.event(&user.name, action));
        Ok(SessionReply::Token(token.secret_id.clone()))
    }
}
