//! Variable endpoints. Items are encrypted and decrypted here: callers see plaintext, and the log
//! and state never do.

use stead_model::{
    Index, Items, Nanos, Sealed, SealedVariable, Timestamp, Variable, VariableKey, VariableLock,
    VariableMetadata,
};
use stead_state::command::LockOperation;
use stead_state::{Operation, Reply, RowTable, State};
use stead_sys::{cluster_clock, error};

use crate::secrets::{KeyringError, validate};
use crate::{Proposed, Server, ServerError, delays};

/// A request to write a variable.
#[derive(Debug, Clone, Default)]
pub struct PutVariable {
    /// Namespace and path.
    pub key: VariableKey,
    /// The new items.
    pub items: Items,
    /// If set, the variable's `modify_index` must equal this. 0 requires that it does not exist.
    pub check_index: Option<Index>,
    /// ID of the lock that the writer holds, or empty.
    pub lock_id: String,
}

/// A valid write that lost to another writer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VariableConflict {
    /// The check index did not match. Holds the current variable, with zero indexes if it does not
    /// exist.
    Changed(Box<Variable>),
    /// Another caller holds the lock.
    Locked,
}

impl Server {
    /// Returns a decrypted variable. Watch [`stead_state::RowKey::Variable`] for changes.
    pub fn variable(&self, namespace: &str, path: &str) -> Result<Option<Variable>, ServerError> {
        let state = self.state();
        let sealed = state.variable(&VariableKey::new(namespace, path));
        sealed.map(|sealed| self.open_variable(&state, sealed)).transpose()
    }

    /// Lists the variables of a namespace whose path starts with `prefix`. Watch
    /// [`stead_state::Table::Variables`] for changes.
    pub fn variables(&self, namespace: &str, prefix: &str) -> Vec<VariableMetadata> {
        let state = self.state();
        state.variables_by_prefix(namespace, prefix).map(|found| found.metadata.clone()).collect()
    }

    /// Decrypts a variable of `state`.
    pub fn open_variable(
        &self,
        state: &State,
        sealed: &SealedVariable,
    ) -> Result<Variable, ServerError> {
        let SealedVariable { metadata, sealed } = sealed;
        let missing = || KeyringError::Missing {
            variable: metadata.key.clone(),
            root_key: sealed.key_id.clone(),
        };
        let root_key = state.root_key(&sealed.key_id).ok_or_else(missing);
        let items =
            root_key.and_then(|key| self.inner.config.keyring.open(key, &metadata.key, sealed));
        let items = items.map_err(ServerError::Keyring)?;
        Ok(Variable { metadata: metadata.clone(), items })
    }

    /// Writes a variable.
    pub async fn put_variable(
        &self,
        put: PutVariable,
    ) -> Result<Result<Variable, VariableConflict>, ServerError> {
        self.check_totals(&put.key, &put.items)?;
        self.restore_variable(put).await
    }

    /// Writes a variable from a backup or a stored project, whatever the total of all variables.
    pub async fn restore_variable(
        &self,
        put: PutVariable,
    ) -> Result<Result<Variable, VariableConflict>, ServerError> {
        let PutVariable { key, items, check_index, lock_id } = put;
        let _ticket = self.check_variable_lease(&key)?;
        self.check(&key, &items)?;
        self.correct_lock(&key).await?;
        let intent = |sealed| Operation::PutVariable {
            key: key.clone(),
            sealed,
            check_index,
            lock_id: lock_id.clone(),
        };
        let proposed = self.propose_encrypted(&key, &items, intent).await;
        self.write_result(&key, items, proposed)
    }

    /// Deletes a variable. Succeeds if it does not exist.
    pub async fn delete_variable(
        &self,
        key: &VariableKey,
        check_index: Option<Index>,
    ) -> Result<Result<Index, VariableConflict>, ServerError> {
        let _ticket = self.check_variable_lease(key)?;
        self.correct_lock(key).await?;
        let intent = Operation::DeleteVariable { key: key.clone(), check_index };
        let proposed = self.propose(intent).await;
        let index = proposed.as_ref().map_or(0, |proposed| proposed.index);
        let write_result = self.write_result(key, Items::default(), proposed)?;
        Ok(write_result.map(|_| index))
    }

    /// Acquires a variable's lock, creating the variable if needed. Empty `items` leave its content
    /// unchanged.
    pub async fn acquire_lock(
        &self,
        key: &VariableKey,
        items: Items,
        (ttl, lock_delay): (Nanos, Nanos),
    ) -> Result<Result<Variable, VariableConflict>, ServerError> {
        self.check(key, &items)?;
        self.check_totals(key, &items)?;
        let errors = validate::check_lock(ttl, lock_delay);
        if !errors.is_empty() {
            return Err(ServerError::Invalid(error::multierror(&errors)));
        }
        self.correct_lock(key).await?;
        let id = stead_sys::ids::uuid();
        let lock = VariableLock { id, ttl, lock_delay, ..VariableLock::default() };
        let intent = |sealed| {
            let keeps_items = items.0.is_empty();
            let operation = LockOperation::Acquire { lock: lock.clone(), sealed, keeps_items };
            Operation::LockVariable { key: key.clone(), operation }
        };
        let proposed = self.propose_encrypted(key, &items, intent).await;
        self.write_result(key, items, proposed)
    }

    /// Renews or releases a lock.
    pub async fn change_lock(
        &self,
        key: &VariableKey,
        operation: LockOperation,
    ) -> Result<Result<Variable, VariableConflict>, ServerError> {
        self.correct_lock(key).await?;
        let intent = Operation::LockVariable { key: key.clone(), operation };
        let proposed = self.propose(intent).await;
        self.write_result(key, Items::default(), proposed)
    }

    /// Undoes the effect of a jump of the clock on a lock, whose expiry is a stored time.
    async fn correct_lock(&self, key: &VariableKey) -> Result<(), ServerError> {
        let Some(variable) = self.state().variable(key).cloned() else { return Ok(()) };
        let Some(lock) = &variable.metadata.lock else { return Ok(()) };
        let timeline = cluster_clock::lead();
        let (now, end) = (Timestamp(timeline.now()), lock.until.0);
        // A request can arrive between the election and `delays::take_over`.
        let until = if self.is_leading() {
            Timestamp(delays::deadline(&timeline, end.saturating_sub(lock.ttl.0), end))
        } else {
            now.plus(lock.ttl)
        };
        let is_free = VariableLock { until, ..lock.clone() }.is_free_at(now);
        let operation = if is_free && now < lock.until {
            LockOperation::Release(lock.id.clone())
        } else if !is_free && lock.is_free_at(now) {
            let sealed = variable.sealed.clone();
            LockOperation::Acquire { lock: lock.clone(), sealed, keeps_items: true }
        } else {
            return Ok(());
        };
        match Box::pin(self.propose(Operation::LockVariable { key: key.clone(), operation })).await
        {
            // A concurrent request may have corrected it first.
            Ok(_) | Err(ServerError::Locked(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn check(&self, key: &VariableKey, items: &Items) -> Result<(), ServerError> {
        validate::check_path(key)
            .and_then(|()| validate::check_content(key, items))
            .map_err(ServerError::Invalid)?;
        if self.state().row(RowTable::Namespaces, &key.namespace).is_none() {
            let text = format!("namespace \"{}\" does not exist", key.namespace);
            return Err(ServerError::Invalid(text));
        }
        Ok(())
    }

    /// Encrypts `items` and proposes the operation built from them. Retries if the active root key
    /// changed in between.
    pub(super) async fn propose_encrypted(
        &self,
        key: &VariableKey,
        items: &Items,
        intent: impl Fn(Sealed) -> Operation + Send + Sync,
    ) -> Result<Proposed, ServerError> {
        loop {
            let root_key = self.active_root_key().await?;
            let sealed = self.inner.config.keyring.seal(&root_key, key, items);
            let proposed = self.propose(intent(sealed.map_err(ServerError::Keyring)?)).await;
            let state = self.state();
            let is_rotated = state.active_root_key().is_some_and(|now| now.id != root_key.id);
            if !is_rotated || !matches!(proposed, Err(ServerError::Conflict(_))) {
                return proposed;
            }
        }
    }

    fn write_result(
        &self,
        key: &VariableKey,
        items: Items,
        proposed: Result<Proposed, ServerError>,
    ) -> Result<Result<Variable, VariableConflict>, ServerError> {
        let empty = || VariableMetadata { key: key.clone(), ..VariableMetadata::default() };
        match proposed.map(|proposed| proposed.reply) {
            Ok(Reply::Variable(metadata)) => Ok(Ok(Variable { metadata: *metadata, items })),
            Ok(_) => Ok(Ok(Variable { metadata: empty(), items })),
            Err(ServerError::Conflict(_)) => {
                let found = self.variable(&key.namespace, &key.path)?;
                let empty = || Variable { metadata: empty(), items: Items::default() };
                Ok(Err(VariableConflict::Changed(Box::new(found.unwrap_or_else(empty)))))
            }
            Err(ServerError::Locked(_)) => Ok(Err(VariableConflict::Locked)),
            Err(error) => Err(error),
        }
    }
}
