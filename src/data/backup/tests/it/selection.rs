//! The items that a restore request selects.

use stead_backup::manifest::Kind::{Jobs, Node, Volume};
use stead_backup::manifest::Status::{Failed, Saved, Skipped};
use stead_backup::manifest::{Item, JobRef, Manifest};
use stead_backup::selection::select;
use stead_view::RestoreRequest;

use crate::item;

#[test]
fn a_volume_is_selected_by_its_kind_namespace_and_name() {
    let named = |kind, namespace: &str, name| Item {
        namespace: namespace.into(),
        ..item(kind, name, "a", Saved)
    };
    let items = vec![
        named(Volume, "default", "data"),
        named(Volume, "team", "data"),
        named(Volume, "default", "logs"),
        named(Node, "default", "data"),
    ];
    let backups = [Manifest { items, ..Manifest::default() }];
    for (namespace, expected) in [("", 0), ("team", 1)] {
        let request = RestoreRequest {
            namespace: namespace.into(),
            volume: "data".into(),
            ..RestoreRequest::default()
        };
        assert_eq!(select(&backups, &request).unwrap().items, [&backups[0].items[expected]]);
    }
}

#[test]
fn a_job_selects_only_its_own_saved_data() {
    let of = |id: &str, item| Item {
        jobs: vec![JobRef { namespace: "default".into(), id: id.into() }],
        ..item
    };
    let items = vec![
        of("db", item(Jobs, "", "", Saved)),
        of("db", item(Volume, "data", "a", Saved)),
        of("db", item(Volume, "cache", "a", Skipped)),
        of("web", item(Volume, "site", "a", Saved)),
        of("web", item(Node, "", "b", Failed)),
    ];
    let backups = [Manifest { items, ..Manifest::default() }];
    let request = RestoreRequest { job: "db".into(), ..RestoreRequest::default() };
    let selection = select(&backups, &request).unwrap();
    assert_eq!((selection.items, selection.warnings.len()), (vec![&backups[0].items[1]], 1));
    assert!(
        select(&[], &request).unwrap_err().to_string().contains("the repository has no backup")
    );
}
