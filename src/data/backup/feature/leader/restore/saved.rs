//! Reads the definition of a job, and the cluster's state, as they were at the time of a backup.

use stead_api::snapshot::Snapshot;
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::snapshot::SealedKeyring;
use stead_model::{Items, StoredRow, VariableKey};
use stead_server::secrets::{KeyEncryptionKey, Keyring};
use stead_state::{State, Table};
use stead_sys::error::{Error, ErrorKind};
use stead_sys::tasks::{blocking, cpu_bound};

use crate::feature::leader::run::Definition;
use crate::manifest::{JobRef, Kind, Manifest};
use crate::{Failure, RecoveryKey, Session};

const MAX_FILE_BYTES: u64 = 256 << 20;

pub(super) async fn definition(
    session: &mut Session,
    backup: &Manifest,
    job: &JobRef,
) -> NodeApiResult<Definition> {
    let missing = || {
        let text = format!("backup {} has no readable definition of {}", backup.id, job.id);
        fail(ErrorKind::NotFound, text)
    };
    let item = backup.find(Kind::Jobs).ok_or_else(missing)?;
    let json = session.read(&item.snapshot, &item.path, MAX_FILE_BYTES).await?;
    let all: Vec<Definition> = stead_sys::json::from_slice(&json).map_err(|_| missing())?;
    let found = all.into_iter().find(|it| it.job.namespace == job.namespace && it.job.id == job.id);
    found.ok_or_else(missing)
}

/// The state in a backup.
pub(super) struct SavedState {
    pub state: State,
    keyring: SealedKeyring,
}

impl SavedState {
    /// Returns `None` if the state is damaged, which must not prevent the restore of other data.
    pub(super) async fn read(
        session: &mut Session,
        backup: &Manifest,
    ) -> NodeApiResult<Option<Self>> {
        let Some(item) = backup.find(Kind::State) else { return Ok(None) };
        match session.read(&item.snapshot, &item.path, MAX_FILE_BYTES).await {
            Ok(bytes) => Ok(blocking(move || Ok(Self::parse(&bytes))).await.unwrap_or_default()),
            Err(error) if matches!(error.failure, Failure::Damaged | Failure::NotFound) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let snapshot = Snapshot::open(bytes).ok()?;
        let (keyring, mut state) = (snapshot.manifest.keyring.clone(), State::new());
        let is_needed = |table: &Table| {
            !matches!(table, Table::Evals | Table::Deployments | Table::JobSubmissions)
        };
        for row in snapshot {
            let StoredRow(table, key, value) = row.ok()?;
            if let Some(table) = Table::named(&table).filter(is_needed) {
                state.restore_row(table, &key, value.get()).ok()?;
            }
        }
        Some(Self { state, keyring })
    }

    /// Decrypts the selected variables.
    pub(super) fn variables(
        &self,
        key: &RecoveryKey,
        is_selected: impl Fn(&VariableKey) -> bool,
    ) -> NodeApiResult<Vec<(VariableKey, Items)>> {
        let selected: Vec<_> =
            self.state.variables().filter(|it| is_selected(&it.metadata.key)).collect();
        if selected.is_empty() {
            return Ok(Vec::new());
        }
        let decrypt = || {
            let locked = Keyring::new(KeyEncryptionKey::in_memory());
            let keyring = Keyring::new(locked.unlock(&self.keyring, Some(key.expose())).ok()?);
            let opened = selected.iter().map(|variable| {
                let (key, sealed) = (&variable.metadata.key, &variable.sealed);
                let items = keyring.open(self.state.root_key(&sealed.key_id)?, key, sealed);
                Some((key.clone(), items.ok()?))
            });
            opened.collect::<Option<Vec<_>>>()
        };
        let text = "failed to decrypt the job's variables";
        let hint = "restore its data with -volume";
        cpu_bound(decrypt).ok_or_else(|| Error::internal(text).hint(hint).into())
    }
}
