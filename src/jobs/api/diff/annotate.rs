//! Annotates a diff with its effect on allocations. Pure: no I/O, clock or randomness.

use stead_model::plan::{DesiredUpdates, PlanAnnotations};

use super::{DiffType, FieldDiff, JobDiff, ObjectDiff, TaskDiff};

const CREATE: &str = "forces create";
const DESTROY: &str = "forces destroy";
const IN_PLACE: &str = "forces in-place update";
const DESTRUCTIVE: &str = "forces create/destroy update";

/// Adds the planned allocation counts and the `forces …` annotations to a diff.
pub fn annotate(diff: &mut JobDiff, plan: Option<&PlanAnnotations>) {
    for group in &mut diff.task_groups {
        let updates = plan.and_then(|plan| plan.desired_tg_updates.get(&group.name));
        group.updates = updates.map(update_counts);
        for field in group.fields.iter_mut().filter(|field| field.name == "Count") {
            field.annotations = count(field).into_iter().map(ToOwned::to_owned).collect();
        }
        for task in &mut group.tasks {
            let annotation = self::task(task, group.kind);
            task.annotations = annotation.into_iter().map(ToOwned::to_owned).collect();
        }
    }
}

fn update_counts(updates: &DesiredUpdates) -> std::collections::BTreeMap<String, u64> {
    [
        ("ignore", updates.ignore),
        ("create", updates.place),
        ("migrate", updates.migrate),
        ("destroy", updates.stop),
        ("in-place update", updates.in_place_update),
        ("create/destroy update", updates.destructive_update),
        ("canary", updates.canary),
    ]
    .into_iter()
    .filter(|(_, count)| *count != 0)
    .map(|(name, count)| (name.to_owned(), count))
    .collect()
}

fn count(field: &FieldDiff) -> Option<&'static str> {
    let number = |text: &str| text.parse::<i64>().unwrap_or_default();
    match field.kind {
        DiffType::Added => Some(CREATE),
        DiffType::Deleted => Some(DESTROY),
        DiffType::Edited if number(&field.old) < number(&field.new) => Some(CREATE),
        DiffType::Edited => Some(DESTROY),
        DiffType::None => None,
    }
}

fn task(task: &TaskDiff, group: DiffType) -> Option<&'static str> {
    match (task.kind, group) {
        (DiffType::None, _) => None,
        (DiffType::Added, DiffType::Added) => Some(CREATE),
        (DiffType::Deleted, DiffType::Deleted) => Some(DESTROY),
        (DiffType::Added | DiffType::Deleted, _) => Some(DESTRUCTIVE),
        (DiffType::Edited, _) => {
            let fields = task.fields.iter().any(|field| field.name != "KillTimeout");
            let blocks = task.objects.iter().any(is_destructive);
            Some(if fields || blocks { DESTRUCTIVE } else { IN_PLACE })
        }
    }
}

/// Returns whether the change requires replacing the running task.
fn is_destructive(block: &ObjectDiff) -> bool {
    match block.name.as_str() {
        "LogConfig" => {
            block.fields.iter().any(|f| f.name == "Disabled" && f.kind != DiffType::None)
        }
        "Service" | "Constraint" | "Affinity" => false,
        "Template" => !is_rerendered_in_place(block),
        _ => true,
    }
}

/// Returns whether only the template's contents changed and its `change_mode` applies them without
/// a restart.
fn is_rerendered_in_place(template: &ObjectDiff) -> bool {
    let is = |name: &str, values: &[&str]| {
        let mut fields = template.fields.iter();
        fields.any(|field| field.name == name && values.contains(&field.new.as_str()))
    };
    let is_text = |field: &FieldDiff| match field.kind {
        DiffType::None => true,
        DiffType::Edited => field.name == "EmbeddedTmpl",
        DiffType::Added | DiffType::Deleted => false,
    };
    template.kind == DiffType::Edited
        && template.fields.iter().all(is_text)
        && template.objects.iter().all(|block| block.kind == DiffType::None)
        && is("Envvars", &["false"])
        && is("ChangeMode", &["noop", "signal", "script"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changing_only_template_contents_is_in_place() {
        let field = |name: &str, old: &str, new: &str| FieldDiff {
            kind: if old == new { DiffType::None } else { DiffType::Edited },
            name: name.to_owned(),
            old: old.to_owned(),
            new: new.to_owned(),
            ..FieldDiff::default()
        };
        let annotation = |mode: &str, perms: &str| {
            let fields = vec![
                field("ChangeMode", mode, mode),
                field("EmbeddedTmpl", "a", "b"),
                field("Envvars", "false", "false"),
                field("Perms", "0644", perms),
            ];
            let kind = DiffType::Edited;
            let template = ObjectDiff { kind, name: "Template".into(), fields, objects: vec![] };
            let diff = TaskDiff { kind, objects: vec![template], ..TaskDiff::default() };
            task(&diff, kind)
        };
        assert_eq!(annotation("signal", "0644"), Some(IN_PLACE));
        assert_eq!(annotation("restart", "0644"), Some(DESTRUCTIVE));
        assert_eq!(annotation("signal", "0600"), Some(DESTRUCTIVE));
    }
}
