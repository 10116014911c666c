//! Turns an edit into a version that its author may install. Internal, with no stable API.
//!
//! Nothing is changed here. The crate `change` reviews a [`Draft`], and calls [`install`].

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Value, json};
use stead_api_client::v1;
use stead_compose::access::Login;
use stead_compose::convert::variable_prefix;
use stead_compose::deploy::Derived;
use stead_compose::record::{Applied, Definition, Edit, Preview, Source};
use stead_compose::stored;
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::job_meta::FROM_META;
use stead_model::{Index, Job, VariableKey};
use stead_plan::point::Image;
use stead_plan::version::Version;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::tasks::cpu_bound;

pub use crate::install::{install, installed, startable};
use crate::plan::{self, Prepared, Return};
pub use crate::problem::{Rejection, plain};
pub use crate::session::{Session, namespace};
use crate::{Record, edit, problem, variables};

/// A version that has passed the checks of its author's permissions.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Draft {
    pub version: Version,
    pub preview: Preview,
    /// The modify index of the job from which it is derived.
    pub index: Index,
    /// See [`stead_plan::api::Plan::restarts`].
    pub restarts: BTreeSet<String>,
    pub notes: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Admitted {
    job: Job,
    #[serde(default)]
    warnings: String,
}

impl Session {
    /// Derives the job of an edited project.
    pub async fn draft(&self, record: &Record, edit: &Edit) -> Result<Draft, Rejection> {
        self.draft_with(record, edit, None).await
    }

    /// Like [`Self::draft`], and also switches a login.
    pub async fn draft_with(
        &self,
        record: &Record,
        edit: &Edit,
        login: Option<&Login>,
    ) -> Result<Draft, Rejection> {
        self.derive(record, edit, None, login).await
    }

    /// Like [`Self::draft`] for an edit that reverts, which then also returns to these `images`.
    pub async fn draft_undo(
        &self,
        record: &Record,
        edit: &Edit,
        images: &[Image],
        keeps_access: bool,
    ) -> Result<Draft, Rejection> {
        self.derive(record, edit, Some(Return { images, keeps_access }), None).await
    }

    async fn derive(
        &self,
        record: &Record,
        edit: &Edit,
        undo: Option<Return<'_>>,
        login: Option<&Login>,
    ) -> Result<Draft, Rejection> {
        let Prepared { definition, access, plan, preview, notes } =
            plan::prepare(self, record, edit, undo, login).await?;
        let restarts = plan.restarts();
        let admitted = self.admit_derived(record, &plan.derived()).await?;
        let mut draft = Draft { preview, restarts, notes, ..admitted };
        // The empty entry has kept admission from pinning an image. The next plan would remove it,
        // and restart the service for that.
        let tasks = draft.version.job.task_groups.iter_mut().flat_map(|it| &mut it.tasks);
        for task in tasks.filter(|_| edit.revert_to.is_some()) {
            task.meta.retain(|key, value| key != FROM_META || !value.is_empty());
        }
        (draft.version.definition, draft.version.access) = (Some(definition), Some(access));
        draft.version.note = match edit.revert_to {
            Some(number) if edit.note.is_empty() => format!("Revert to version {number}"),
            _ => edit.note.clone(),
        };
        Ok(draft)
    }

    /// Takes the job that the caller has derived from a directory, with the `edit` that stores its
    /// files. If they exceed a limit, the project gets a reconstructed file instead.
    pub async fn draft_derived(
        &self,
        record: &Record,
        edit: &Edit,
        derived: &Derived,
    ) -> NodeApiResult<Draft> {
        let mut draft = self.admit_derived(record, derived).await?;
        // The caller has them from its own plan.
        draft.preview.warnings.clear();
        if !crate::adopt::can_have_record(&draft.version.job) {
            return Err(fail(ErrorKind::Invalid, "invalid job: expected that of a project"));
        }
        match self.unplanned(record, edit) {
            Ok(definition) => draft.version.definition = Some(definition),
            Err(error) if error.kind != ErrorKind::Invalid => return Err(error),
            Err(error) => draft
                .preview
                .warnings
                .push(plain(&format!("failed to store the project's files: {error}"))),
        }
        let mut today = record.access()?;
        if let Some(definition) = &draft.version.definition
            && let Ok(loaded) = cpu_bound(|| stored::load(&self.key.id, definition))
        {
            today.resubmit(&loaded.project);
            draft.version.access = Some(today.follow(&loaded.project, &definition.domains));
        }
        if !derived.follows_access && draft.version.access.as_ref().unwrap_or(&today).differs() {
            let text = "the app has access settings that are not in its files, and this command would drop them";
            return Err(Error::conflict(text).hint("upgrade the stead that runs it").into());
        }
        draft.version.note.clone_from(&edit.note);
        Ok(draft)
    }

    /// Stores the definition of a job that the CLI of 0.3.0 has submitted.
    pub async fn record_deployed(&self, edit: &Edit) -> NodeApiResult<Applied> {
        let (_guard, mut record) = self.open_for(edit).await?;
        let definition = self.unplanned(&record, edit)?;
        if record.job().is_none() {
            return Err(fail(ErrorKind::Conflict, "the project's job has not been submitted"));
        }
        record.append(&definition, self.caller.name(), &edit.note).await?;
        Ok(crate::install::applied(&record, ""))
    }

    /// Applies an edit whose job the leader does not derive.
    fn unplanned(&self, record: &Record, edit: &Edit) -> NodeApiResult<Definition> {
        plan::check_target(record, edit)?;
        if !edit.dotenv.reveal().is_empty() {
            // Its references are resolved with the stored values.
            self.require_secrets()?;
        }
        let old = record.current().map(|entry| record.definition(entry)).transpose()?;
        let mut definition = old.unwrap_or_default();
        edit::apply(&mut definition, edit)?;
        if matches!(definition.source, Source::Git { .. }) {
            // The next commit would deploy this unchecked version with another user's permissions.
            return Err(fail(ErrorKind::Invalid, "a project from git changes only through a plan"));
        }
        Ok(definition)
    }

    /// Checks the body of a `PUT /v1/jobs` as that route does.
    pub async fn admit(&self, registration: &Value) -> NodeApiResult<Draft> {
        let failed = |kind, cause: &str| fail(kind, format!("failed to submit the job: {cause}"));
        let call = if self.only_plans {
            v1::plan_job(&self.key.id).json()
        } else {
            v1::register_job().json()
        };
        let call = call.with("admit_only", "true").body(registration);
        let admitted = self.send(call).await.map_err(|it| failed(it.kind, &it.text))?;
        let Admitted { job, warnings } = stead_sys::json::from_value(admitted)
            .map_err(|_| failed(ErrorKind::Internal, "invalid response"))?;
        let index = self.store.0.state().job(&self.key).map_or(0, |it| it.job_modify_index);
        if job.key() != self.key {
            return Err(failed(ErrorKind::Invalid, "the request names another job"));
        }
        if registration["JobModifyIndex"] != index {
            return Err(failed(ErrorKind::Conflict, "another command changed it; hint: try again"));
        }
        let version = Version {
            job,
            submission: stead_api::decode::from_value(registration["Submission"].clone())
                .unwrap_or_default(),
            author: self.caller.name().to_owned(),
            ..Version::default()
        };
        let preview = Preview { warnings: problem::of_admission(&warnings), ..Preview::default() };
        Ok(Draft { version, preview, index, ..Draft::default() })
    }

    async fn admit_derived(&self, record: &Record, derived: &Derived) -> NodeApiResult<Draft> {
        let mut draft = self.admit(&derived.registration).await?;
        for (path, (index, items)) in &derived.variables {
            let failed = |cause: &str| format!("failed to write the variable {path}: {cause}");
            if !path.starts_with(&variable_prefix(&self.key.id)) {
                return Err(Error::invalid(failed("it is not the project's")).into());
            }
            if self.only_plans {
                draft.version.variables.insert(path.clone(), items.clone());
                continue;
            }
            let call = v1::put_variable(path).with("admit_only", "true").json();
            match self.send(call.body(&json!({ "Items": { "probe": "" } }))).await {
                // A leftover does no harm.
                Err(_) if items.is_none() => continue,
                checked => checked.map_err(|it| fail(it.kind, failed(&it.text)))?,
            };
            let key = VariableKey::new(&*self.key.namespace, path.as_str());
            let stored = self.store.0.state().variable(&key).map(|it| it.metadata.modify_index);
            if stored.unwrap_or(0) != *index {
                let text = failed("another command changed it, or the token cannot list it");
                return Err(Error::conflict(text).hint("try again").into());
            }
            if stored.is_none() {
                self.store.0.check_variable_capacity().map_err(|it| Error::invalid(failed(&it)))?;
            }
            draft.version.variables.insert(path.clone(), items.clone());
        }
        if let Some(service) = service_without_values(record, &draft.version)? {
            let text = format!("another command changed or deleted the values of `{service}`");
            return Err(Error::conflict(text).hint("try again").into());
        }
        Ok(draft)
    }
}

/// Returns a service of a new job whose values are neither stored nor written by `version`.
///
/// A plan may rely on the variables that a purged job has left, which a concurrent `down` deletes.
pub fn service_without_values(record: &Record, version: &Version) -> NodeApiResult<Option<String>> {
    if record.job().is_some() || version.job.stop {
        return Ok(None);
    }
    let mut all = variables::read(record)?;
    for (path, items) in &version.variables {
        all.insert(path.clone(), items.clone().unwrap_or_default());
    }
    Ok(variables::unmet(&version.job, &all).into_values().next())
}
