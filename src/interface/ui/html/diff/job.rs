//! Renders the API's job diff as one list of changed attributes per job, group and task.

use maud::{Markup, html};
use serde_json::Value;
use stead_api::diff::{DiffType, FieldDiff, JobDiff, ObjectDiff};

use super::{names, text_diff};
use crate::html::format;

/// Maximum number of changed attributes that are shown.
const MAX_ROWS: usize = 1_000;
/// Maximum number of multi-line values that are compared line by line.
const MAX_TEXT_DIFFS: usize = 20;
const MAX_VALUE_CHARS: usize = 1_000;
/// Fields that tell blocks of one type apart.
const LABELS: [&str; 4] = ["Name", "Label", "DestPath", "RelativeDest"];

/// One changed attribute.
#[derive(Debug, PartialEq, Eq)]
struct Row {
    kind: DiffType,
    /// The enclosing blocks, such as `service "web" › check "alive"`.
    block: String,
    name: String,
    old: String,
    new: String,
}

/// The changes of the job itself, of a group or of a task.
#[derive(Debug)]
struct Section {
    kind: DiffType,
    noun: &'static str,
    name: String,
    annotations: Vec<String>,
    rows: Vec<Row>,
}

/// The output that may still be rendered.
struct Budget {
    rows: usize,
    text_diffs: usize,
}

/// Returns the changes in the `Diff` of a plan, or in one of the `Diffs` of a job's versions. In a
/// card, the result reaches the edges.
pub(crate) fn job_diff(diff: &Value) -> Markup {
    let Ok(diff) = stead_api::decode::from_value::<JobDiff>(diff.clone()) else {
        return html! { p.muted { "The changes are in a format that this agent cannot show." } };
    };
    let sections = sections(&diff);
    if sections.is_empty() {
        return html! { p.muted { "No changes." } };
    }
    let total: usize = sections.iter().map(|section| section.rows.len()).sum();
    let mut budget = Budget { rows: MAX_ROWS, text_diffs: MAX_TEXT_DIFFS };
    html! {
        .diff.flush {
            @for section in sections.iter().take(MAX_ROWS) { (render_section(section, &mut budget)) }
            @if total > MAX_ROWS { p.diff-note { "and " (format::count(total - MAX_ROWS, "more change")) } }
        }
    }
}

fn sections(diff: &JobDiff) -> Vec<Section> {
    let section = |kind, noun, name: &str, fields: &[FieldDiff], objects: &[ObjectDiff]| {
        let mut rows = Vec::new();
        collect(&mut rows, "", kind, fields, objects);
        Section { kind, noun, name: name.to_owned(), annotations: Vec::new(), rows }
    };
    let job = section(diff.kind, "Job", &diff.id, &diff.fields, &diff.objects);
    let mut sections: Vec<Section> =
        Some(job).filter(|job| !job.rows.is_empty()).into_iter().collect();
    for group in diff.task_groups.iter().filter(|group| group.kind != DiffType::None) {
        let own = section(group.kind, "Group", &group.name, &group.fields, &group.objects);
        let tasks: Vec<_> = group.tasks.iter().filter(|task| task.kind != DiffType::None).collect();
        if !own.rows.is_empty() || tasks.is_empty() {
            sections.push(own);
        }
        for task in tasks {
            let name = format!("{} › {}", group.name, task.name);
            let changes = section(task.kind, "Task", &name, &task.fields, &task.objects);
            sections.push(Section { annotations: task.annotations.clone(), ..changes });
        }
    }
    sections
}

/// Adds the changes of a block. `kind` is the type of the block's own change.
fn collect(
    rows: &mut Vec<Row>,
    block: &str,
    kind: DiffType,
    fields: &[FieldDiff],
    objects: &[ObjectDiff],
) {
    for field in fields.iter().filter(|field| field.kind != DiffType::None) {
        // A block that is added or deleted lists all its fields, most of which are unset.
        let is_zero =
            |value: &String| matches!(value.as_str(), "" | "0" | "false" | "auto" | "default");
        let is_unset = is_zero(&field.old) && is_zero(&field.new);
        if is_unset
            && kind != DiffType::Edited
            && field.name != "Count"
            && !field.name.contains('[')
        {
            continue;
        }
        let value = |value| names::value(&field.name, value);
        rows.push(row(block, names::attribute(&field.name), field, value));
    }
    for object in objects.iter().filter(|object| object.kind != DiffType::None) {
        let name = names::attribute(&object.name);
        let changed = object.fields.iter().filter(|field| field.kind != DiffType::None);
        if !object.fields.is_empty() && object.fields.iter().all(|field| field.name == object.name)
        {
            // A list of strings.
            rows.extend(changed.map(|field| row(block, name.clone(), field, str::to_owned)));
        } else if matches!(object.name.as_str(), "Constraint" | "Affinity") {
            rows.extend(rule(block, name, object));
        } else if object.name == "Config" {
            // The driver's options have the user's names and values.
            let block = nested(block, &name);
            rows.extend(changed.map(|field| row(&block, field.name.clone(), field, str::to_owned)));
        } else {
            let block = nested(block, &labelled(&name, &object.fields));
            collect(rows, &block, object.kind, &object.fields, &object.objects);
        }
    }
}

fn row<'a>(
    block: &str,
    name: String,
    field: &'a FieldDiff,
    value: impl Fn(&'a str) -> String,
) -> Row {
    let (old, new) = (value(&field.old), value(&field.new));
    Row { kind: field.kind, block: block.to_owned(), name, old, new }
}

/// Returns a constraint or an affinity as one row. These are only ever added or deleted.
fn rule(block: &str, name: String, object: &ObjectDiff) -> Option<Row> {
    let value = |name: &str| {
        let field = object.fields.iter().find(|field| field.name == name)?;
        [&field.new, &field.old].into_iter().map(String::as_str).find(|value| !value.is_empty())
    };
    // The servers add this one for every service.
    if value("LTarget") == Some("${attr.nomad.service_discovery}") {
        return None;
    }
    let weight = value("Weight").map(|weight| format!("(weight {weight})"));
    let parts = [value("LTarget"), value("Operand"), value("RTarget"), weight.as_deref()];
    let text = parts.into_iter().flatten().collect::<Vec<_>>().join(" ");
    Some(Row { kind: object.kind, block: block.to_owned(), name, old: text.clone(), new: text })
}

fn nested(outer: &str, inner: &str) -> String {
    if outer.is_empty() { inner.to_owned() } else { format!("{outer} › {inner}") }
}

fn labelled(name: &str, fields: &[FieldDiff]) -> String {
    let label = (fields.iter().filter(|field| LABELS.contains(&field.name.as_str())))
        .flat_map(|field| [&field.new, &field.old])
        .find(|value| !value.is_empty());
    label.map_or_else(
        || name.to_owned(),
        |label| format!("{name} \"{}\"", format::truncate(label, 80)),
    )
}

fn render_section(section: &Section, budget: &mut Budget) -> Markup {
    let shown = &section.rows[..section.rows.len().min(budget.rows)];
    budget.rows -= shown.len();
    let has = |annotation: &str| section.annotations.iter().any(|found| found == annotation);
    html! {
        details open[section.kind == DiffType::Edited] {
            summary {
                span.muted { (section.noun) } " " strong { (format::truncate(&section.name, 200)) } " "
                @match section.kind {
                    DiffType::Added => { span.diff-effect.good { "New" } }
                    DiffType::Deleted => { span.diff-effect.bad { "Removed" } }
                    _ if has("forces create/destroy update") => { span.diff-effect.warning { "Replaces allocations" } }
                    _ if has("forces in-place update") => { span.diff-effect.info { "Updates in place" } }
                    _ => {}
                }
            }
            @for rows in shown.chunk_by(|a, b| a.block == b.block) {
                @if !rows[0].block.is_empty() { p.diff-block { (rows[0].block) } }
                @for row in rows { (render_row(row, budget)) }
            }
            @if section.rows.is_empty() {
                p.diff-note { "A setting changed that diffs do not list, such as a spread or a lifecycle." }
            }
        }
    }
}

fn render_row(row: &Row, budget: &mut Budget) -> Markup {
    let (tone, sign, label) = match row.kind {
        DiffType::Added => ("good", "+", "Added"),
        DiffType::Deleted => ("bad", "−", "Removed"),
        DiffType::Edited | DiffType::None => ("warning", "~", "Changed"),
    };
    let is_text = budget.text_diffs > 0
        && (row.old.contains('\n') || row.new.contains('\n'))
        && !row.old.lines().eq(row.new.lines());
    budget.text_diffs -= usize::from(is_text);
    let value = |value: &str| match value {
        "" => "\"\"".to_owned(),
        value => format::truncate(value, MAX_VALUE_CHARS),
    };
    html! {
        .diff-row.nested[!row.block.is_empty()] {
            span.toned.(tone) role="img" aria-label=(label) { (sign) }
            span { (format::truncate(&row.name, 200)) }
            @if is_text {
                (text_diff(&row.old, &row.new))
            } @else {
                span.diff-values {
                    @if row.kind != DiffType::Added { del.bad { (value(&row.old)) } }
                    @if row.kind == DiffType::Edited { span.muted { " → " } }
                    @if row.kind != DiffType::Deleted { ins.good { (value(&row.new)) } }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn field(kind: &str, name: &str, old: &str, new: &str) -> Value {
        json!({ "Type": kind, "Name": name, "Old": old, "New": new })
    }

    fn with_task(objects: &Value) -> Value {
        let task = json!({
            "Type": "Edited", "Name": "app", "Objects": objects,
            "Annotations": ["forces create/destroy update"],
        });
        json!({ "Type": "Edited", "TaskGroups": [{ "Type": "Edited", "Name": "web", "Tasks": [task] }] })
    }

    #[test]
    fn only_changed_and_set_attributes_are_listed() {
        let diff = with_task(&json!([
            { "Type": "Edited", "Name": "Config", "Fields": [
                field("Edited", "image", "a:1", "a:2"), field("None", "init", "true", "true"),
            ] },
            { "Type": "Added", "Name": "Service",
              "Fields": [field("Added", "Name", "", "www"), field("Added", "Weight", "", "0")],
              "Objects": [{ "Type": "Added", "Name": "Tags", "Fields": [field("Added", "Tags", "", "x")] }] },
        ]));
        let sections = sections(&stead_api::decode::from_value(diff).unwrap());
        assert_eq!(sections.len(), 1);
        let rows =
            sections[0].rows.iter().map(|row| format!("{}: {}={}", row.block, row.name, row.new));
        let expected =
            ["config: image=a:2", "service \"www\": name=www", "service \"www\": tags=x"];
        assert_eq!(rows.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn templates_are_compared_by_line_and_escaped() {
        let fields = [field("Edited", "EmbeddedTmpl", "a\nb\n", "a\n<c>\n")];
        let diff = with_task(&json!([{ "Type": "Edited", "Name": "Template", "Fields": fields }]));
        let html = job_diff(&diff).into_string();
        assert!(html.contains("<ins class=\"good\">&lt;c&gt;</ins>"), "{html}");
        assert!(html.contains("Replaces allocations"), "{html}");
        assert!(job_diff(&Value::Null).0.contains("No changes."));
    }
}
