//! Checks `docs/reference/configuration.md` against the schema and the real defaults.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use stead_server::ServerConfig;
use stead_testkit::docs::{Page, code_spans};

use super::schema::{self, Support};
use super::tests::resolved;

const REFERENCE: &str = "docs/reference/configuration.md";

/// Returns each key in the "Setting" tables, with its default if that is a literal.
fn settings(page: &Page) -> Vec<(&str, Option<Value>)> {
    let tables = page.sections.iter().flat_map(|section| section.prose.split("\n\n"));
    let tables = tables.filter(|table| table.trim_start().starts_with("| Setting |"));
    let mut settings = Vec::new();
    for row in tables.flat_map(|table| table.trim().lines().skip(2)) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let literal = cells[2].strip_prefix('`').and_then(|cell| cell.strip_suffix('`'));
        let default = literal.map(|text| serde_json::from_str(text).expect(row));
        settings.extend(code_spans(cells[1]).map(|key| (key, default.clone())));
    }
    settings
}

#[test]
fn reference_lists_exactly_the_settings_of_the_schema() {
    let page = Page::read(REFERENCE);
    let listed = |heading| {
        let prose = &page.section(heading).prose;
        code_spans(prose.split_once("\n- ").unwrap().1).collect::<BTreeSet<_>>()
    };
    for (support, documented) in [
        (Support::Supported, settings(&page).into_iter().map(|(key, _)| key).collect()),
        (Support::Unimplemented, listed("Not implemented")),
        (Support::Ignored, listed("Ignored")),
    ] {
        let entries = schema::entries().filter(|(_, _, other)| *other == support);
        let actual: BTreeSet<&str> = entries.map(|(key, _, _)| key).collect();
        let different: Vec<_> = actual.symmetric_difference(&documented).collect();
        assert!(different.is_empty(), "{support:?}: schema and reference differ in {different:?}");
    }
}

/// Resolves a JSON configuration, including the defaults that the server applies later.
fn effective(file: &Value) -> String {
    let mut config = resolved(&file.to_string()).unwrap();
    let (role, defaults) = (config.server.as_mut().unwrap(), ServerConfig::default());
    role.num_schedulers.get_or_insert(defaults.workers);
    role.collect_every.get_or_insert(defaults.collect_every);
    role.rotate_every.get_or_insert(defaults.rotate_every);
    role.scheduler.get_or_insert_default();
    format!("{config:?}")
}

#[test]
fn setting_a_documented_default_changes_nothing() {
    let (page, unset) = (Page::read(REFERENCE), effective(&json!({})));
    let mut checked = 0;
    for (key, default) in settings(&page) {
        let Some(default) = default else { continue };
        let file = key.rsplit('.').fold(default, |value, name| json!({ name: value }));
        assert_eq!(effective(&file), unset, "the documented default of {key} is wrong");
        checked += 1;
    }
    assert!(checked > 70, "only {checked} defaults were found");
}
