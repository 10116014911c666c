//! The lines and warnings of a plan. None contains a value.

use std::collections::{BTreeMap, BTreeSet};

use stead_compose::Project;
use stead_compose::deploy::{Change, Plan};
use stead_compose::record::{Definition, Effect, Line, Preview, Problem, Subject};
use stead_http::node_api::NodeApiResult;
use stead_model::host_volume::HostVolume;
use stead_model::reason::Exhaustion;

use crate::fingerprint::matches;
use crate::problem::{located, plain};
use crate::{Record, delete, volumes};

type Map = BTreeMap<String, String>;

fn differences(subject: Subject, old: &Map, new: &Map) -> Vec<Line> {
    let line = |name: &String| {
        let effect = match (old.get(name), new.get(name)) {
            (None, _) => Effect::Create,
            (_, None) => Effect::Delete,
            (old, new) if old != new => Effect::Update,
            _ => return None,
        };
        Some(Line { subject, name: name.clone(), effect })
    };
    old.keys().chain(new.keys()).collect::<BTreeSet<_>>().into_iter().filter_map(line).collect()
}

pub(crate) fn preview(old: &Definition, new: &Definition, plan: &Plan) -> Preview {
    let service = |(name, change): (&String, &Change)| {
        let effect = match change {
            Change::Create => Effect::Create,
            Change::Update => Effect::Update,
            Change::Start => Effect::Start,
            Change::Remove => Effect::Delete,
            Change::Unchanged => Effect::Unchanged,
        };
        Line { subject: Subject::Service, name: name.clone(), effect }
    };
    let keyed =
        |list: &[String]| list.iter().map(|it| (it.clone(), String::new())).collect::<Map>();
    let lines = [
        plan.changes.iter().map(service).collect(),
        differences(Subject::File, &old.files.0, &new.files.0),
        differences(Subject::Value, &old.values.0, &new.values.0),
        differences(Subject::Domain, &keyed(&old.domains), &keyed(&new.domains)),
        differences(Subject::PublicPort, &keyed(&old.public), &keyed(&new.public)),
    ];
    let mut warnings: Vec<Problem> =
        plan.warnings(Some(old), &new.files).iter().map(located).collect();
    for name in stead_compose::stored::unused_values(&plan.conversion.job_id, old, new) {
        warnings.push(plain(&format!(
            "nothing uses the value `{name}`; hint: to pass it to a service, add `{name}: \
             ${{{name}}}` to its `environment`"
        )));
    }
    for (group, metric) in &plan.dry_run.failed_tg_allocs {
        let causes = metric.dimension_exhausted.keys().map(String::as_str).collect::<Vec<_>>();
        // The servers name a requirement that no node meets, and a stopping container frees its port.
        let is_named =
            causes.is_empty() && plan.dry_run.warnings.contains(&format!("* group {group:?}"));
        if is_named || causes.iter().any(|it| Exhaustion::of(it).is_ending) {
            continue;
        }
        let cause = if causes.is_empty() { "not available".to_owned() } else { causes.join(", ") };
        warnings.insert(0, plain(&format!(
            "`{group}` cannot start on the app's node now ({cause}); hint: check that the node is \
             ready, and free the memory, CPU or ports for which the service waits"
        )));
    }
    let (lines, node_name) = (lines.concat(), plan.node_name.clone());
    Preview { warnings, lines, node_name, ..Preview::default() }
}

/// Adds the volumes that start empty, and those of `old` that no service mounts afterwards.
pub(crate) fn add_volumes(preview: &mut Preview, record: &Record, old: &[HostVolume], plan: &Plan) {
    let line =
        |name: &str, effect| Line { subject: Subject::Volume, name: name.to_owned(), effect };
    let existing = volumes::on_node(record, plan.options.node.as_deref());
    for name in plan.conversion.volumes.keys() {
        if existing.iter().all(|volume| volume.name != *name) {
            preview.lines.push(line(name, Effect::Create));
        } else if record.current().is_none() {
            preview.lines.push(line(name, Effect::Unchanged));
        }
    }
    let Some(mounted) = plan.job().as_ref().map(stead_inventory::volume_names) else { return };
    for HostVolume { name, .. } in old.iter().filter(|volume| !mounted.contains(&volume.name)) {
        preview.lines.push(line(name, Effect::Delete));
    }
}

/// Adds the effects that the edit does not name.
pub(crate) fn add_state(preview: &mut Preview, record: &Record, plan: &Plan) {
    let (Some(entry), job) = (record.current(), record.job()) else { return };
    for name in job.as_deref().map(|job| plan.lost_logins(job)).unwrap_or_default() {
        preview.lines.push(Line { subject: Subject::Login, name, effect: Effect::Delete });
    }

    if job.is_some() && !matches(&entry.job, &record.fingerprint()) {
        let text = "the app was edited outside its file, and this change discards that edit; hint: \
                    to keep it, make the same change in the Compose file";
        preview.warnings.insert(0, plain(text));
    }
}

/// Returns the warnings of a project that got the values of a `deleted` one.
pub(crate) fn inheritance(deleted: &Definition, new: &Definition) -> Vec<Problem> {
    let changed =
        deleted.values.0.iter().filter(|(name, old)| new.values.0.get(*name) != Some(*old));
    let changed = changed.map(|(name, _)| {
        plain(&format!(
            "`{name}` differs from its value in the deleted app, whose data may need the old \
             one; hint: copy it from an earlier version"
        ))
    });
    changed.collect()
}

/// Returns the new effects that need no action.
pub(crate) fn notes(
    record: &Record,
    project: &Project,
    old: Option<&Definition>,
    plan: &Plan,
) -> NodeApiResult<Vec<String>> {
    let mut notes = plan.notes().to_vec();
    if old.is_some() && record.job().is_none_or(|job| job.stop) {
        notes.push("the app is stopped, and this change starts it".to_owned());
    } else if old.is_none() && !delete::inherited_values(record)?.0.is_empty() {
        let text = "a deleted app had this name, so its passwords and kept volumes are used again";
        notes.push(text.to_owned());
    }
    let is_new = |file: &str| old.is_none_or(|it| !it.files.0.contains_key(file));
    for service in &project.services {
        let files =
            service.configs.iter().filter(|it| it.source.strip_prefix("./").is_some_and(is_new));
        notes.extend(files.map(|it| format!("`{}` gets {} read-only", service.name, it.target)));
    }
    Ok(notes)
}
