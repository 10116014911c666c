//! The routes that read projects.

use std::collections::{BTreeMap, BTreeSet};

use stead_compose::access::Access;
use stead_compose::convert::Domain;
use stead_compose::project::Protocol;
use stead_compose::reconstruct::is_reconstructed;
use stead_compose::record::{Definition, Summary, Version, View};
use stead_compose::{Project, stored};
use stead_feature::{Store, fail};
use stead_http::feature_api::FeatureRequest;
use stead_http::node_api::NodeApiResult;
use stead_model::acl::{Capability, Permission};
use stead_state::RowTable;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::cpu_bound;

use crate::fingerprint::matches;
use crate::session::Session;
use crate::{Entry, Record, edit, follow, store, variables};

/// Ports of one service that a view lists.
const MAX_PORTS: usize = 64;

fn summary(record: &Record, entry: &Entry) -> NodeApiResult<Summary> {
    Ok(Summary {
        namespace: record.key.namespace.to_string(),
        name: record.key.id.to_string(),
        source: record.source(entry)?,
        version: entry.version.clone(),
        is_stopped: record.job().is_none_or(|job| job.stop),
    })
}

/// Lists the projects of the namespaces that `includes` selects. Checks no permission.
pub fn summaries(store: &Store, includes: &dyn Fn(&str) -> bool) -> NodeApiResult<Vec<Summary>> {
    let state = store.0.state();
    let (mut keys, mut all) = (store::keys(&state), Vec::new());
    // The leader may not have deleted the projects of a deleted namespace yet.
    keys.retain(|key, _| state.row(RowTable::Namespaces, &key.namespace).is_some());
    for key in keys.keys().filter(|key| includes(&key.namespace)) {
        let record = Record::read(store, key)?;
        all.extend(record.current().map(|entry| summary(&record, entry)).transpose()?);
    }
    Ok(all)
}

pub(crate) fn versions(session: &Session) -> NodeApiResult<Vec<Version>> {
    let record = Record::read(&session.store, &session.key)?;
    record.require_current()?;
    Ok(record.head.entries.iter().rev().map(|entry| entry.version.clone()).collect())
}

pub(crate) fn access(session: &Session, request: &FeatureRequest<'_>) -> NodeApiResult<Access> {
    // Like the job's tags, the rules can contain password hashes.
    if !request.allows(Permission::In(&session.key.namespace, &[Capability::ReadJob])) {
        return Err(fail(ErrorKind::Denied, "Permission denied"));
    }
    Record::read(&session.store, &session.key)?.access()
}

pub(crate) fn view(session: &Session, request: &FeatureRequest<'_>) -> NodeApiResult<View> {
    let record = Record::read(&session.store, &session.key)?;
    let mut entry = if request.param("deleted") == "true" {
        let last = record.head.entries.last().filter(|_| record.current().is_none());
        let last = last.filter(|_| !record.is_orphan());
        last.ok_or_else(|| fail(ErrorKind::NotFound, "no deleted project has this name"))?
    } else {
        record.require_current()?
    };
    if !request.param("version").is_empty() {
        let invalid = |_| fail(ErrorKind::Invalid, "invalid `version`: expected a number");
        entry = record.entry(request.param("version").parse::<u64>().map_err(invalid)?)?;
    }
    let mut definition = record.definition(entry)?;
    let loaded = cpu_bound(|| stored::inspect(&record.key.id, &definition));
    let (project, mut unset) = loaded.unwrap_or_default();
    let services = ports(&project, &definition);
    if request.param("reveal") == "true" {
        session.require_secrets()?;
    } else {
        definition.values.0.values_mut().for_each(String::clear);
        definition.source_values.0.values_mut().for_each(String::clear);
    }
    if !session.may_read_secrets {
        // A `$` in a literal password makes the rest of it look like a name.
        unset.clear();
        for (path, text) in &mut definition.files.0 {
            let is_compose = project.files.contains(path);
            *text = cpu_bound(|| stead_compose::mask(if is_compose { text.as_str() } else { "" }));
        }
    }
    Ok(View {
        summary: summary(&record, entry)?,
        definition,
        is_redacted: !session.may_read_secrets,
        services,
        missing_values: unset.into_iter().collect(),
        notices: notices(&record)?,
    })
}

fn ports(project: &Project, definition: &Definition) -> BTreeMap<String, Vec<u16>> {
    let domains: Vec<Domain> = edit::parse_all(&definition.domains).unwrap_or_default();
    let mut found = BTreeMap::new();
    for service in &project.services {
        let routed =
            domains.iter().filter(|it| it.service == service.name).filter_map(|it| it.port);
        let published = service.ports.iter().filter(|it| it.protocol == Protocol::Tcp);
        let exposed = service.expose.iter().filter(|(_, protocol)| *protocol == Protocol::Tcp);
        let all = routed.chain(published.map(|it| it.target)).chain(exposed.map(|it| it.0.first));
        let all: BTreeSet<u16> = all.take(MAX_PORTS).collect();
        found.insert(service.name.clone(), all.into_iter().collect());
    }
    found
}

/// Describes each difference between the record, the job and its variables.
fn notices(record: &Record) -> NodeApiResult<Vec<String>> {
    let is_busy = record.is_changing() || follow::check_lease(&record.store, &record.key).is_err();
    let Some(entry) = record.current().filter(|_| !is_busy) else { return Ok(Vec::new()) };
    let Some(job) = record.job() else {
        let text = "Another job has taken this name, so the app cannot start. Delete that job.";
        let is_taken = record.store.0.state().job(&record.key).is_some();
        return Ok(is_taken.then(|| text.to_owned()).into_iter().collect());
    };
    let mut found = Vec::new();
    if is_reconstructed(&record.definition(entry)?) {
        let text = "The Compose file was reconstructed. Review it: values that the original used \
                    in images, ports or paths are now part of its text.";
        found.push(text.to_owned());
    }
    if !matches(&entry.job, &record.fingerprint()) {
        let text = "The app was edited directly, so it differs from the Compose file. The next \
                    save discards that edit, unless you add it to the file.";
        found.push(text.to_owned());
    }
    for service in variables::unmet(&job, &variables::read(record)?).values() {
        found.push(format!(
            "The variable with the values of {service} was changed directly. The change is not \
             yet applied to the app: save its environment to apply it."
        ));
    }
    Ok(found)
}
