//! Reviews and installs an entry. The project is created by one request with the caller's
//! permissions, so an interrupted installation leaves nothing of its own behind.

use std::sync::Arc;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use stead_api_client::{Call, Route};
use stead_compose::calls;
use stead_compose::catalog::{Install, LOGIN_VALUE, Review, RiskKind};
use stead_compose::record::{Applied, Definition, Edit, Preview, Problem};
use stead_compose::stored::retag::retag;
use stead_feature::{Caller, decode, fail, now};
use stead_http::feature_api::FeatureRequest;
use stead_http::node_api::NodeApiResult;
use stead_model::{JobKey, project};
use stead_project::{UserApi, is_valid_name};
use stead_server::gate::Gate;
use stead_sys::error::ErrorKind;
use stead_sys::ids::uuid;
use stead_sys::tasks::cpu_bound;
use stead_sys::text::excerpt;
use stead_update::feature::initial_tags;

use super::{Apps, indexes, invalid};
use crate::entry::Entry;
use crate::generator::Generator;
use crate::risks::{Findings, examine, load};

const MAX_NAME_BYTES: usize = 63;

/// An installation before its values are generated.
struct Draft<'a> {
    apps: &'a Apps,
    api: UserApi<'a>,
    request: Install,
    entry: Entry,
    /// The deleted project of this name. It has values only if it came from the same entry.
    deleted: Option<Definition>,
}

pub(crate) async fn plan(apps: &Arc<Apps>, request: &FeatureRequest<'_>) -> NodeApiResult<Review> {
    let draft = Draft::read(apps, request).await?;
    let seed = apps.seed.lock().await.get_or_insert_with(new_seed).clone();
    let (edit, mut review) = draft.prepare(&seed).await?;
    let mut preview = draft.api.send(draft.call(calls::plan_project, edit)?).await?;
    preview.warnings.append(&mut review.preview.warnings);
    Ok(Review { preview, ..review })
}

pub(crate) async fn apply(
    apps: &Arc<Apps>,
    request: &FeatureRequest<'_>,
) -> NodeApiResult<Applied> {
    let draft = Draft::read(apps, request).await?;
    let mut seed = apps.seed.lock().await;
    let (edit, review) = draft.prepare(seed.get_or_insert_with(new_seed)).await?;
    if !review.digest.is_empty() && draft.request.accept != review.digest {
        let text = if draft.request.accept.is_empty() {
            "the app needs a review; hint: plan the installation, and accept its digest"
        } else {
            "the app or its settings have changed since the review; hint: review it again"
        };
        return Err(fail(ErrorKind::Conflict, text));
    }
    let mut applied = draft.api.send(draft.call(calls::edit_project, edit)?).await?;
    *seed = None;
    applied.warnings.extend(review.preview.warnings);
    Ok(applied)
}

fn new_seed() -> String {
    [uuid(), uuid()].concat()
}

fn check_name(name: &str) -> NodeApiResult<()> {
    if name.len() <= MAX_NAME_BYTES && is_valid_name(name) {
        return Ok(());
    }
    Err(invalid(format!(
        "invalid name `{}`: expected at most {MAX_NAME_BYTES} lower-case letters, digits, `-` and `_`",
        excerpt(name)
    )))
}

impl<'a> Draft<'a> {
    async fn read(apps: &'a Arc<Apps>, from: &FeatureRequest<'_>) -> NodeApiResult<Self> {
        let mut request: Install = decode(from.body)?;
        let entry = indexes::entry(apps, &request.app).await?;
        if request.name.is_empty() {
            request.name = entry.listing.project_name();
        }
        check_name(&request.name)?;
        let namespace = match from.param("namespace") {
            "" => "default",
            "*" => return Err(invalid("an app needs one namespace, not `*`".to_owned())),
            other => other,
        };
        let api = UserApi::new(&apps.cx, Caller::of(from), namespace);
        let mut draft = Self { apps, api, request, entry, deleted: None };
        let key = JobKey::new(namespace, draft.request.name.as_str());
        let has_job = apps.cx.server()?.state().job(&key).is_some();
        if has_job || draft.view(&[]).await?.is_some() {
            let text = format!(
                "a project or job named `{}` exists; hint: choose another name",
                draft.request.name
            );
            return Err(fail(ErrorKind::Conflict, text));
        }
        // Another entry must not receive the old passwords.
        draft.deleted = draft.view(&["deleted"]).await?;
        if draft.deleted.as_ref().is_some_and(|it| it.source == draft.entry.source()) {
            draft.deleted = draft.view(&["deleted", "reveal"]).await?;
        }
        Ok(draft)
    }

    /// Builds the request for an edit. The login goes into the app's record of access, unless its files
    /// read the value, or an older server could drop that record.
    fn call<T>(&self, route: Route<T>, mut edit: Edit) -> NodeApiResult<Call<T>> {
        let needs_value = edit.set_files.0.values().any(|text| text.contains(LOGIN_VALUE))
            || self.apps.cx.store()?.require(Gate::CHANGES).is_err();
        let login = if needs_value { None } else { edit.set_values.0.remove(LOGIN_VALUE) };
        Ok(route(&self.request.name).given(&[("login", &login.unwrap_or_default())]).body(&edit))
    }

    async fn view(&self, flags: &[&str]) -> NodeApiResult<Option<Definition>> {
        Ok(self.api.project(&self.request.name, flags).await?.map(|view| view.definition))
    }

    fn examine(&self, definition: &Definition) -> NodeApiResult<Findings> {
        let host = self.entry.host(&self.request).map_err(invalid)?;
        examine(&self.request.name, definition, &host).map_err(invalid)
    }

    fn existing_volume(&self, found: &Findings) -> NodeApiResult<Option<String>> {
        let state = self.apps.cx.server()?.state();
        let mut names = state.host_volumes(&self.api.namespace).map(|volume| volume.name);
        // A new project would replace the record with the passwords for any kept volume.
        let prefix = format!("{}_", self.request.name);
        let is_kept = |name: &str| self.deleted.is_some() && name.starts_with(&prefix);
        Ok(names.find(|name| found.volumes.contains(name) || is_kept(name)))
    }

    /// Lists the networks that other jobs are in. `a_b_c` can belong to the projects `a` and `a_b`.
    fn add_shared_networks(&self, found: &mut Findings) -> NodeApiResult<()> {
        let state = self.apps.cx.server()?.state();
        for job in state.jobs().filter(|job| job.namespace == self.api.namespace) {
            for name in job.task_groups.iter().flat_map(|group| project::networks(job, group)) {
                if found.networks.contains(&name) {
                    found.add(RiskKind::SharedNetwork, "", &format!("{name}, with {}", job.id));
                }
            }
        }
        Ok(())
    }

    /// Adapts a new project to the data of an earlier one, or refuses it. Returns warnings if it
    /// continues with that data.
    fn respect_data(&self, definition: &mut Definition) -> NodeApiResult<Option<Vec<Problem>>> {
        let name = &self.request.name;
        if let Some(old) = self.deleted.as_ref().filter(|old| old.source == definition.source) {
            let found = self.examine(old).unwrap_or_default();
            if found.writes_outside || self.existing_volume(&found)?.is_some() {
                let mut warnings = self.entry.resume(&self.request, old, definition);
                warnings.push(Problem {
                    message: format!("the app continues with the kept volumes, passwords and Compose file of the deleted app `{name}`"),
                    hint: Some("for an empty app, choose another name".to_owned()),
                    ..Problem::default()
                });
                return Ok(Some(warnings));
            }
            // The old volumes can still return from the trash.
            let is_kept = |key: &String| {
                self.entry.header.passwords.contains(key)
                    && !self.request.values.0.contains_key(key)
            };
            definition
                .values
                .0
                .extend(old.values.0.clone().into_iter().filter(|(key, _)| is_kept(key)));
        }
        match self.existing_volume(&self.examine(definition)?)? {
            None => Ok(None),
            Some(volume) => Err(fail(
                ErrorKind::Conflict,
                format!(
                    "the volume `{volume}` exists, and its data is not known to belong to this app; hint: choose \
                     another name to keep it, or move it to the trash"
                ),
            )),
        }
    }

    /// Moves each image to the highest tag of its range, because the entry's own may be months old.
    /// Returns warnings, and whether the user must accept them.
    async fn resolve_ranges(
        &self,
        definition: &mut Definition,
    ) -> NodeApiResult<(Vec<Problem>, bool)> {
        let Install { name, node, values, .. } = &self.request;
        let project = cpu_bound(|| load(name, definition)).map_err(invalid)?.project;
        let mut found = Box::pin(initial_tags(&self.apps.cx, &project, node.as_deref())).await?;
        // A version that the user has entered stays.
        let is_chosen = |key: &String, value: &String| {
            values.0.get(key) == Some(value) && !self.entry.is_default(key, value)
        };
        if let Some(mut resolved) = cpu_bound(|| retag(name, definition, &found.tags)) {
            let old = std::mem::take(&mut definition.values.0);
            resolved.values.0.extend(old.into_iter().filter(|(key, value)| is_chosen(key, value)));
            *definition = resolved;
        } else {
            found.failures.insert(name.clone(), "its tags cannot be changed separately".to_owned());
        }
        let warning = |(image, cause): (String, String)| Problem {
            message: format!(
                "failed to select the newest version of {}, so the app may start with an outdated one: {cause}",
                excerpt(&image)
            ),
            hint: Some("try again, or update the app after the installation".to_owned()),
            ..Problem::default()
        };
        Ok((found.failures.into_iter().map(warning).collect(), found.would_pull_outdated))
    }

    async fn prepare(&self, seed: &str) -> NodeApiResult<(Edit, Review)> {
        let Self { entry, request, .. } = self;
        let identity = json!([self.api.namespace, request.name, entry.source(), entry.files]);
        let seed = Sha256::digest(json!([seed, self.api.caller.grant(), identity]).to_string());
        let define = || entry.define(request, &mut Generator::new(seed.into(), now()));
        let mut definition = cpu_bound(define).map_err(invalid)?;
        let (warnings, needs_review) = match cpu_bound(|| self.respect_data(&mut definition))? {
            // Only an update, with its snapshot, may migrate kept data.
            Some(warnings) => (warnings, true),
            None => self.resolve_ranges(&mut definition).await?,
        };
        cpu_bound(|| self.review(&identity, definition, warnings, needs_review))
    }

    fn review(
        &self,
        identity: &Value,
        definition: Definition,
        warnings: Vec<Problem>,
        needs_review: bool,
    ) -> NodeApiResult<(Edit, Review)> {
        let Self { entry, request, .. } = self;
        let mut found = self.examine(&definition)?;
        self.add_shared_networks(&mut found)?;
        if entry.is_built_in() {
            // These entries exclude only caches.
            found.risks.retain(|risk| risk.kind != RiskKind::NoBackup);
        }
        if found.has_login && !definition.domains.is_empty() && !self.apps.cx.server()?.has_acl() {
            let text = "a stead login needs ACLs, so enable them or turn the login off";
            return Err(invalid(text.to_owned()));
        }
        let wants_login = entry.has_login(request) || !entry.login_reason().is_empty();
        if wants_login && !found.has_login && !definition.domains.is_empty() {
            found.add(
                RiskKind::NoLogin,
                "",
                &format!("Anyone can open the app. {}", entry.login_reason()),
            );
        }
        let shown = json!([identity, definition.domains, found.images, found.risks]).to_string();
        let is_plain = entry.is_built_in() && found.risks.is_empty() && !needs_review;
        let review = Review {
            digest: if is_plain { String::new() } else { format!("{:x}", Sha256::digest(shown)) },
            images: found.images.into_iter().collect(),
            risks: found.risks.into_iter().collect(),
            preview: Preview { warnings, ..Preview::default() },
        };
        let edit = Edit {
            expected_version: Some(0),
            source: Some(definition.source),
            set_files: definition.files,
            set_values: definition.values,
            // An inherited value was not part of the review.
            delete_values: self
                .deleted
                .iter()
                .flat_map(|old| old.values.0.keys().cloned())
                .collect(),
            domains: Some(definition.domains),
            settings: Some(definition.settings),
            note: format!("Installed {} from the catalog", entry.listing.reference()),
            ..Edit::default()
        };
        Ok((edit, review))
    }
}
