//! Workload identity: signs and verifies task tokens, and determines a task's permissions.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use stead_model::acl::rules::VariableCapability;
use stead_model::acl::{Acl, Permission, WorkloadScope};
use stead_model::jwt::{Algorithm, Claims, Token};
use stead_model::task::WorkloadIdentity;
use stead_model::{
    AllocId, Allocation, Index, NodeId, RootKeyState, Timestamp, VariableKey, vault,
};
use stead_state::{RowTable, State, Table};
use stead_sys::sort::Order as _;

use super::rsa_keys::{lacks_rsa_key, stored_rsa_key};
use super::{claims, consul_identity};
use crate::secrets::{Keyring, KeyringError, implicit_acl};
use crate::{Server, ServerError, now};

/// Audience of tokens intended for the cluster's own API.
const API_AUDIENCE: &str = "nomadproject.io";

/// A task of a known allocation, with its permissions.
#[derive(Debug, Clone)]
pub struct Workload {
    alloc: Arc<Allocation>,
    task: String,
    access: Acl,
}

impl Workload {
    pub(super) fn new(state: &State, alloc: Arc<Allocation>, task: &str) -> Self {
        let (namespace, group) = (alloc.namespace.clone(), alloc.task_group.as_str());
        // An allocation without a job has no permissions.
        let access = alloc.job.as_deref().map_or(Acl::nothing(), |job| {
            let paths = implicit_acl::paths(job, group, task).into();
            let job = implicit_acl::owner(job);
            state.access_of_task(WorkloadScope { namespace, paths }, [job, group, task])
        });
        Self { alloc, task: task.to_owned(), access }
    }

    /// Returns the task's implicit permissions plus those of the policies attached to its job.
    pub fn access(&self) -> &Acl {
        &self.access
    }

    /// Returns the task's namespace.
    pub fn namespace(&self) -> &str {
        &self.alloc.namespace
    }

    /// Returns the node that the task is placed on.
    pub fn node(&self) -> &NodeId {
        &self.alloc.node_id
    }

    /// Whether the task may read the variable.
    pub fn may_read(&self, key: &VariableKey) -> bool {
        self.access.allows(Permission::Variable(key, VariableCapability::Read))
    }

    /// Like [`Self::may_read`], but returns an error that explains the denial.
    pub fn check_read(&self, key: &VariableKey) -> Result<(), ServerError> {
        if self.may_read(key) {
            return Ok(());
        }
        let own = match &self.access {
            Acl::Limited { own: Some(own), .. } => own.paths.as_slice(),
            Acl::Limited { own: None, .. } | Acl::Everything => &[],
        };
        let (task, namespace, paths) = (&self.task, self.namespace(), own.join("`, `"));
        Err(ServerError::Denied(format!(
            "task `{task}` is not authorized to read variable `{key}`: it can read `{paths}` \
             in namespace `{namespace}`; hint: every job can read `nomad/jobs`, and `stead \
             acl policy apply -job …` grants more"
        )))
    }

    fn identity(&self, name: &str) -> Option<&WorkloadIdentity> {
        let task = self.alloc.group()?.task(&self.task)?;
        task.identity.iter().chain(&task.identities).find(|identity| identity.name == name)
    }

    fn claims(
        &self,
        identity: &WorkloadIdentity,
        issuer: Option<String>,
        now: Timestamp,
    ) -> Claims {
        let Allocation { id, namespace, task_group, job, .. } = &*self.alloc;
        let job = job.as_deref();
        // As in Nomad, a periodic or dispatched job is identified by its parent's ID.
        let job_id = job.map_or("", implicit_acl::owner);
        let region = job.map_or("", |job| job.region.as_str());
        let (task, name) = (&self.task, &identity.name);
        let seconds = now.0 / 1_000_000_000;
        let expiry = seconds.saturating_add(identity.ttl.0 / 1_000_000_000);
        Claims {
            aud: identity.audience.clone(),
            exp: (identity.ttl.0 > 0).then_some(expiry),
            iat: seconds,
            iss: issuer,
            jti: stead_sys::ids::uuid(),
            nbf: seconds,
            sub: format!("{region}:{namespace}:{job_id}:{task_group}:{task}:{name}"),
            nomad_namespace: namespace.clone(),
            nomad_job_id: job_id.to_owned(),
            nomad_allocation_id: id.to_string(),
            nomad_task: task.clone(),
            extra: BTreeMap::new(),
        }
    }
}

impl Server {
    /// Looks up a task of an allocation.
    pub fn workload(&self, alloc: &AllocId, task: &str) -> Result<Workload, ServerError> {
        let state = self.state();
        let has_task = |alloc: &&Arc<Allocation>| {
            alloc.group().is_some_and(|group| group.task(task).is_some())
        };
        let found = state.alloc(alloc).filter(has_task);
        let missing = || ServerError::NotFound(format!("task `{task}` not found in alloc {alloc}"));
        Ok(Workload::new(&state, Arc::clone(found.ok_or_else(missing)?), task))
    }

    /// Like [`Self::workload`], but for reads that the job specification makes, such as templates.
    ///
    /// Without ACLs these are unrestricted, because the job's submitter can read everything.
    /// Requests that the task itself sends stay restricted.
    pub fn workload_of_job(&self, alloc: &AllocId, task: &str) -> Result<Workload, ServerError> {
        Ok(self.for_job(self.workload(alloc, task)?))
    }

    /// Returns a task of an allocation that was only planned.
    pub fn planned_workload(
        &self,
        alloc: &Arc<Allocation>,
        task: &str,
        is_from_job: bool,
    ) -> Workload {
        let workload = Workload::new(&self.state(), Arc::clone(alloc), task);
        if is_from_job { self.for_job(workload) } else { workload }
    }

    fn for_job(&self, workload: Workload) -> Workload {
        if self.has_acl() { workload } else { Workload { access: Acl::Everything, ..workload } }
    }

    /// Signs a new token for the task's identity `name`.
    pub async fn sign_identity(
        &self,
        workload: &Workload,
        name: &str,
    ) -> Result<String, ServerError> {
        let missing =
            || ServerError::NotFound(format!("task `{}` has no identity `{name}`", workload.task));
        let task = workload.alloc.group().and_then(|group| group.task(&workload.task));
        let block = task.and_then(vault::Block::of).filter(|_| name == vault::IDENTITY);
        let settings = self.vault_settings();
        let implicit = block.is_some().then(|| settings.default_identity.clone());
        let implicit =
            implicit.map(|configured| configured.unwrap_or_else(vault::implicit_identity));
        let group = workload.alloc.group();
        let for_consul = group
            .and_then(|it| consul_identity::find(&self.inner.config, it, &workload.task, name));
        let implicit = implicit.as_ref().or(for_consul.as_ref());
        let identity = workload.identity(name).or(implicit).ok_or_else(missing)?;
        let mut claims = workload.claims(identity, self.inner.config.issuer.clone(), now());
        let state = self.state();
        let node = state.node(workload.node()).map(|node| &**node);
        let Workload { alloc, task, .. } = workload;
        if let Some(namespace) = state.row(RowTable::Namespaces, workload.namespace()) {
            claims.extra = claims::extra_claims(&namespace.value, identity, alloc, task, node);
        }
        if let Some(block) = &block {
            let configured = &settings.extra_claims;
            claims.extra.extend(claims::vault_claims(configured, block, alloc, task, node));
        }
        if for_consul.is_some() {
            consul_identity::identify_service(&mut claims, name);
        }
        let algorithm =
            if identity.audience == [API_AUDIENCE] { Algorithm::Ed25519 } else { Algorithm::Rsa };
        let root_key = self.active_root_key().await?;
        if algorithm == Algorithm::Rsa {
            self.ensure_rsa_key(&root_key).await?;
        }
        let rsa_key = stored_rsa_key(&self.state(), &root_key.id);
        self.with_keyring(move |keyring| {
            Ok(keyring.signer(&root_key, rsa_key.as_deref(), algorithm)?.sign(&claims))
        })
        .await
    }

    /// Resolves a workload identity token to its task. Returns `None` if the token is invalid for
    /// this cluster or the allocation has terminated.
    pub async fn whose_token(&self, token: &str) -> Result<Option<Workload>, ServerError> {
        let Some(token) = Token::read(token)
            .filter(|token| token.claims.is_for(API_AUDIENCE, crate::cluster_now()))
        else {
            return Ok(None);
        };
        let Some(root_key) = self.state().root_key(&token.root_key).cloned() else {
            return Ok(None);
        };
        if token.algorithm == Algorithm::Rsa && lacks_rsa_key(&self.state(), &root_key) {
            return Ok(None);
        }
        let (claims, rsa_key) = (token.claims.clone(), stored_rsa_key(&self.state(), &root_key.id));
        let is_valid = self.with_keyring(move |keyring| {
            Ok(keyring.signer(&root_key, rsa_key.as_deref(), token.algorithm)?.verify(&token))
        });
        if !is_valid.await? {
            return Ok(None);
        }
        let found = self.workload(&claims.nomad_allocation_id.as_str().into(), &claims.nomad_task);
        Ok(found.ok().filter(|workload| !workload.alloc.is_client_terminal()))
    }

    /// Returns the index of the last root key change and the public keys as JSON Web Keys.
    pub async fn public_keys(&self) -> Result<(Index, Vec<Value>), ServerError> {
        self.complete_rsa_keys().await;
        let state = self.state();
        let index = state.table_index(Table::RootKeys);
        let keys = self.with_keyring(move |keyring| {
            let mut root_keys: Vec<_> = state.root_keys().collect();
            root_keys.order_by_key(|key| (key.state != RootKeyState::Active, key.create_index));
            let mut keys = Vec::new();
            for root_key in root_keys {
                if !lacks_rsa_key(&state, root_key) {
                    let rsa_key = stored_rsa_key(&state, &root_key.id);
                    keys.push(keyring.signer(root_key, rsa_key.as_deref(), Algorithm::Rsa)?.jwk());
                }
                keys.push(keyring.signer(root_key, None, Algorithm::Ed25519)?.jwk());
            }
            Ok(keys)
        });
        Ok((index, keys.await?))
    }

    /// Returns the issuer URL of the tokens, if one is configured.
    pub fn issuer(&self) -> Option<&str> {
        self.inner.config.issuer.as_deref()
    }

    /// Runs a keyring operation on the blocking pool, because RSA operations are slow.
    pub(super) async fn with_keyring<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Keyring) -> Result<T, KeyringError> + Send + 'static,
    ) -> Result<T, ServerError> {
        let keyring = self.inner.config.keyring.clone();
        let done = stead_sys::tasks::spawn_blocking(move || work(&keyring)).await;
        done.unwrap_or(Err(KeyringError::Stopped)).map_err(ServerError::Keyring)
    }
}

#[cfg(test)]
mod tests {
    use stead_model::{Job, Nanos, Task, TaskGroup};

    use super::*;

    fn workload() -> Workload {
        let aws = WorkloadIdentity {
            name: "aws".to_owned(),
            audience: vec!["sts.amazonaws.com".to_owned()],
            ttl: Nanos::from_secs(3600),
            ..WorkloadIdentity::default()
        };
        let task = Task { name: "server".into(), identities: vec![aws], ..Task::default() };
        let group = TaskGroup { name: "app".into(), tasks: vec![task], ..TaskGroup::default() };
        let job = Job {
            id: "web/dispatch-1".into(),
            parent_id: "web".into(),
            region: "global".into(),
            task_groups: vec![group].into(),
            ..Job::default()
        };
        let alloc = Allocation {
            id: "a1".into(),
            namespace: "team".into(),
            task_group: "app".into(),
            job: Some(Arc::new(job)),
            ..Allocation::default()
        };
        Workload::new(&State::new(), Arc::new(alloc), "server")
    }

    #[test]
    fn task_reads_only_its_own_variables() {
        let (task, key) = (workload(), VariableKey::new);
        assert!(task.check_read(&key("team", "nomad/jobs/web/app")).is_ok());
        for other in [key("default", "nomad/jobs/web"), key("team", "nomad/jobs/web2")] {
            let error = task.check_read(&other).unwrap_err().to_string();
            assert!(error.contains("`nomad/jobs/web/app/server`"), "{error}");
        }
    }

    #[test]
    fn claims_contain_subject_audience_and_expiry() {
        let task = workload();
        let identity = task.identity("aws").unwrap();
        let claims = task.claims(identity, None, Timestamp(10_000_000_000));
        assert_eq!(claims.sub, "global:team:web:app:server:aws");
        assert_eq!((claims.iat, claims.exp), (10, Some(3610)));
        assert_eq!(claims.aud, ["sts.amazonaws.com"]);
        assert!(task.identity("gcp").is_none());
    }
}
