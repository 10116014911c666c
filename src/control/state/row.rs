//! Encodes rows as JSON for disk and snapshots, and rebuilds a state from them.

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use stead_model::{Allocation, Index, Job, JobKey, StoredRow, sparse_json};

use super::command::RowTable;
use super::key::{ACL_BOOTSTRAP, RowKey, Table, VersionKey};
use super::restore::RestoreChunk;
use super::tables::{State, version_key};

/// A row of a plain JSON table. Its indexes are also stored inside the JSON.
#[derive(Debug, Clone, PartialEq)]
pub struct Row {
    /// A JSON object that includes `CreateIndex` and `ModifyIndex`.
    pub value: Value,
    /// Raft index of the row's creation.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

impl Row {
    /// Creates a row, or returns `None` if `value` is not an object.
    pub fn new(mut value: Value, create_index: Index, modify_index: Index) -> Option<Self> {
        let object = value.as_object_mut()?;
        object.insert("CreateIndex".to_owned(), create_index.into());
        object.insert("ModifyIndex".to_owned(), modify_index.into());
        Some(Self { value, create_index, modify_index })
    }

    /// Returns the built-in namespace and node pools.
    pub(crate) fn built_in() -> impl Iterator<Item = (RowTable, Arc<str>, Self)> {
        let pool = |name: &str, description: &str| json!({ "Name": name, "Description": description, "Meta": null, "SchedulerConfiguration": null });
        let rows = [
            (
                RowTable::Namespaces,
                "default",
                json!({ "Name": "default", "Description": "Default shared namespace", "Meta": null,
                        "Capabilities": null, "Quota": "", "NodePoolConfiguration": null }),
            ),
            (RowTable::NodePools, "all", pool("all", "Node pool with all nodes in the cluster.")),
            (RowTable::NodePools, "default", pool("default", "Default node pool.")),
        ];
        rows.into_iter().filter_map(|(table, key, value)| {
            Self::new(value, 1, 1).map(|row| (table, Arc::from(key), row))
        })
    }
}

/// A stored row could not be decoded.
#[derive(Debug, thiserror::Error)]
#[error(
    "failed to decode row `{key}` of `{table}`: the file is corrupt or was modified externally"
)]
pub struct RowError {
    /// The table name.
    pub table: &'static str,
    /// The row's key.
    pub key: String,
    /// The underlying error.
    #[source]
    pub source: serde_json::Error,
}

impl State {
    /// Returns a row's JSON and modify index, or `None` if it does not exist.
    ///
    /// A job's current version has no version row, because the job's own row contains it.
    pub fn row_text(&self, key: &RowKey) -> Option<(String, Index)> {
        match key {
            RowKey::Node(id) => self.nodes.get(id).map(|r| (text(&**r), r.modify_index)),
            RowKey::Job(id) => self.jobs.get(id).map(|r| (text(&**r), r.modify_index)),
            RowKey::Version(id) if self.is_current(id) => None,
            RowKey::Version(id) => self.versions.get(id).map(|r| (text(&**r), r.modify_index)),
            RowKey::Submission(id, version) => self
                .submissions
                .get(&(id.clone(), *version))
                .map(|r| (text(&**r), r.job_modify_index)),
            RowKey::Summary(id) => self.summaries.get(id).map(|r| (text(&**r), r.modify_index)),
            RowKey::Eval(id) => self.evals.get(id).map(|r| (text(&**r), r.modify_index)),
            RowKey::Alloc(id) => self.allocs.get(id).map(|r| (text(&r.detached()), r.modify_index)),
            RowKey::Deployment(id) => {
                self.deployments.get(id).map(|r| (text(&**r), r.modify_index))
            }
            RowKey::Row(table, id) => {
                let row = self.row(*table, id)?;
                Some((text(&row.value), row.modify_index))
            }
            // Stored inside its allocation's row.
            RowKey::Service(_) => None,
            RowKey::RootKey(id) => self.root_keys.get(id).map(|r| (text(&**r), r.modify_index)),
            RowKey::Variable(id) => {
                self.variables.get(id).map(|r| (text(&**r), r.metadata.modify_index))
            }
            RowKey::ClusterId => self.cluster_id.as_ref().map(|id| (text(id), 0)),
            RowKey::AclPolicy(id) => {
                self.acl.policies.get(id).map(|r| (text(&**r), r.modify_index))
            }
            RowKey::AclRole(id) => self.acl.roles.get(id).map(|r| (text(&**r), r.modify_index)),
            RowKey::AclToken(id) => self.acl.token(id).map(|r| (text(&**r), r.modify_index)),
            RowKey::AclBootstrap => {
                Some(self.acl.bootstrap).filter(|at| *at > 0).map(|at| (text(&at), at))
            }
            RowKey::Part(number) => self.restore_chunks.get(number).map(|part| (text(&**part), 0)),
        }
    }

    /// Returns all rows as JSON, in load order.
    pub fn stored_rows(&self) -> impl Iterator<Item = StoredRow> + '_ {
        self.row_keys().filter_map(|key| {
            let value = RawValue::from_string(self.row_text(&key)?.0).ok()?;
            Some(StoredRow(key.table().name().to_owned(), key.text(), value))
        })
    }

    fn is_current(&self, key: &VersionKey) -> bool {
        self.jobs.get(&key.job).is_some_and(|job| version_key(job) == *key)
    }

    /// Returns the keys of all rows, in load order.
    pub fn row_keys(&self) -> impl Iterator<Item = RowKey> + '_ {
        let plain = Table::ALL.into_iter().filter_map(Table::rows).flat_map(|table| {
            self.rows(table).map(move |(key, _)| RowKey::Row(table, Arc::clone(key)))
        });
        let previous_versions = self.versions.keys().filter(|key| !self.is_current(key)).cloned();
        self.cluster_id
            .iter()
            .map(|_| RowKey::ClusterId)
            .chain(self.acl.row_keys())
            .chain(plain)
            .chain(self.root_keys.keys().cloned().map(RowKey::RootKey))
            .chain(self.variables.keys().cloned().map(RowKey::Variable))
            .chain(self.nodes.keys().cloned().map(RowKey::Node))
            .chain(self.jobs.keys().cloned().map(RowKey::Job))
            .chain(previous_versions.map(RowKey::Version))
            .chain(self.submissions.keys().cloned().map(|(job, v)| RowKey::Submission(job, v)))
            .chain(self.summaries.keys().cloned().map(RowKey::Summary))
            .chain(self.deployments.keys().cloned().map(RowKey::Deployment))
            .chain(self.evals.keys().cloned().map(RowKey::Eval))
            .chain(self.allocs.keys().cloned().map(RowKey::Alloc))
            .chain(self.restore_chunks.keys().copied().map(RowKey::Part))
    }

    /// Adds a stored row. Load the tables in the order of [`Table::ALL`], then call
    /// [`State::restore_indexes`].
    pub fn restore_row(&mut self, table: Table, key: &str, value: &str) -> Result<(), RowError> {
        match table {
            Table::Nodes => drop(self.insert_node(parse(table, key, value)?)),
            Table::Jobs => drop(self.insert_job(parse(table, key, value)?)),
            Table::JobVersions => self.insert_version(Arc::new(parse::<Job>(table, key, value)?)),
            Table::JobSubmissions => {
                let row: stead_model::job::JobSubmission = parse(table, key, value)?;
                let job = JobKey::new(row.namespace.as_str(), row.job_id.as_str());
                self.submissions.insert((job, row.version), Arc::new(row));
            }
            Table::JobSummaries => {
                let row: stead_model::job::JobSummary = parse(table, key, value)?;
                let job = JobKey::new(row.namespace.as_str(), row.job_id.as_str());
                self.summaries.insert(job, Arc::new(row));
            }
            Table::Evals => drop(self.insert_eval(parse(table, key, value)?)),
            Table::Allocs => {
                let alloc: Allocation = parse(table, key, value)?;
                let linked = self.attach(alloc);
                self.insert_alloc(linked);
            }
            Table::Deployments => drop(self.insert_deployment(parse(table, key, value)?)),
            Table::RootKeys => self.insert_root_key(parse(table, key, value)?),
            Table::Variables => drop(self.insert_variable(parse(table, key, value)?)),
            Table::AclPolicies => drop(self.acl.put_policy(parse(table, key, value)?)),
            Table::AclRoles => drop(self.acl.put_role(parse(table, key, value)?)),
            Table::AclTokens => drop(self.acl.put_token(parse(table, key, value)?)),
            Table::ClusterMeta if key == ACL_BOOTSTRAP => {
                self.acl.bootstrap = parse(table, key, value)?;
            }
            Table::ClusterMeta => {
                let id: String = parse(table, key, value)?;
                self.cluster_id = Some(id.into());
            }
            Table::Services => {}
            Table::Restoration => {
                let part: RestoreChunk = parse(table, key, value)?;
                self.restore_chunks.insert(part.number, Arc::new(part));
            }
            Table::Namespaces
            | Table::NodePools
            | Table::SchedulerConfig
            | Table::AutopilotConfig
            | Table::ScalingPolicies
            | Table::ScalingEvents
            | Table::PeriodicLaunches
            | Table::Salts => {
                let value: Value = parse(table, key, value)?;
                let number = |name| value.get(name).and_then(Value::as_u64).unwrap_or_default();
                let (created, modified) = (number("CreateIndex"), number("ModifyIndex"));
                if let (Some(plain), Some(row)) = (table.rows(), Row::new(value, created, modified))
                {
                    self.insert_row(plain, key.into(), row);
                }
            }
        }
        Ok(())
    }

    /// Sets the index of a loaded state, and the index of each named table.
    pub fn restore_indexes<'a>(
        &mut self,
        index: Index,
        tables: impl IntoIterator<Item = (&'a str, Index)>,
    ) {
        self.index = index;
        for (name, index) in tables {
            if let Some(table) = Table::named(name) {
                self.table_indexes[table.slot()] = index;
            }
        }
    }

    /// Links an allocation to its job version, if that exists. An allocation planned before its job
    /// was registered has no job create index, and uses the current job's.
    pub(crate) fn attach(&self, alloc: Allocation) -> Allocation {
        if alloc.job.is_some() {
            return alloc;
        }
        let key = alloc.job_key();
        let created = alloc
            .job_create_index
            .filter(|created| *created > 0)
            .or_else(|| self.jobs.get(&key).map(|job| job.create_index))
            .unwrap_or_default();
        let version = VersionKey { job: key, created, version: alloc.version() };
        match self.versions.get(&version) {
            Some(job) => alloc.attached(Arc::clone(job)),
            None => alloc,
        }
    }
}

fn text<T: Serialize + ?Sized>(row: &T) -> String {
    // Serialization fails only for non-string map keys and non-finite floats. Rows originate from
    // JSON and have neither.
    sparse_json::text(row).unwrap_or_default()
}

fn parse<T: DeserializeOwned>(table: Table, key: &str, value: &str) -> Result<T, RowError> {
    // Parse from bytes, as request bodies are, so that each type's deserializer is compiled only
    // once.
    serde_json::from_slice(value.as_bytes()).map_err(|source| RowError {
        table: table.name(),
        key: key.to_owned(),
        source,
    })
}
