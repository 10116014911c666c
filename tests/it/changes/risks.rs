//! Crosses every source of a change with every risk. `risks.sh` runs one row on an agent.

use stead_plan::risk::{Kind, Origin};

enum Cell {
    /// The source names the risk. A source that can hold the change does so until its confirmation.
    Named,
    /// Like `Named`, for another cause than that of the column. This script tests it.
    NamedIn(&'static str),
    Impossible(&'static str),
    /// The harm can occur, but the source does not name it as a risk.
    Unnamed(&'static str),
}

/// Has no wildcard, so that a new source or risk needs a decision for each of its cells.
fn cell(origin: Origin, kind: Kind) -> Cell {
    use Cell::{Impossible, Named, NamedIn, Unnamed};
    use Kind::{DetachesData, DiscardsFiles, NewRights, NoWayBack, OlderCode, Opens, SharedData};
    use Origin::{Commit, Edit, JobFile, Restore, StateSnapshot, Undo, Up, Update};
    match (origin, kind) {
        (
            Up | Edit | Commit | Undo | Restore | JobFile | StateSnapshot,
            Opens | DetachesData | OlderCode | NewRights,
        )
        | (Up | Edit | Commit | Update | Undo, DiscardsFiles)
        | (Up | Edit | Commit | Update, NoWayBack)
        | (Undo | Restore, SharedData) => Named,
        (Undo, NoWayBack) => Impossible("the replaced data is moved to the trash, not copied"),
        (Update, Opens | DetachesData | NewRights) => Impossible("it changes only images"),
        (Update, OlderCode) => Impossible("it selects no lower tag"),
        (Restore, NoWayBack) => Impossible("it is refused unless both copies fit"),
        (Up | Edit | Commit, SharedData) => NamedIn("stores.sh"),
        (Update, SharedData) => Impossible("it adds no mount, and its rollback leaves shared data"),
        (JobFile | StateSnapshot, SharedData) => Unnamed("as in Nomad, it looks at no volume"),
        (JobFile | StateSnapshot, NoWayBack) => Unnamed("as in Nomad, it never takes a snapshot"),
        (JobFile, DiscardsFiles) => Unnamed("as in Nomad, a task's files end with the task"),
        (Restore | StateSnapshot, DiscardsFiles) => Unnamed("the files only go to the trash"),
    }
}

/// Defines the columns. The `match` fails to compile if a kind is missing.
macro_rules! columns {
    ($($kind:ident => $text:literal,)*) => {
        const KINDS: &[Kind] = &[$(Kind::$kind),*];

        /// Returns a pattern of the risk's message.
        fn pattern(kind: Kind) -> &'static str {
            match kind { $(Kind::$kind => $text),* }
        }
    };
}

columns! {
    Opens => "loses its .* at demo.internal",
    DetachesData => "demo_extra. is no longer mounted",
    DiscardsFiles => "outside its volumes, such as /uploads/photo",
    OlderCode => "older code meets the newer data",
    SharedData => "/shared is shared",
    NoWayBack => "/library does not fit",
    NewRights => "gets the capability SYS_PTRACE",
}

fn check_row(origin: Origin) {
    let mut arguments = vec![format!("{origin:?}")];
    for &kind in KINDS {
        match cell(origin, kind) {
            Cell::Named => arguments.push(format!("'{kind:?}={}'", pattern(kind))),
            Cell::NamedIn(script) => println!("{script} tests {kind:?} for {origin:?}"),
            Cell::Impossible(reason) => println!("{origin:?} cannot cause {kind:?}: {reason}"),
            Cell::Unnamed(reason) => println!("{origin:?} does not name {kind:?}: {reason}"),
        }
    }
    super::run("risks", &arguments.join(" "));
}

/// Defines a test for each row. The pattern fails to compile if an origin is missing.
macro_rules! rows {
    ($($origin:ident => $name:ident,)*) => {
        const _: fn(Origin) = |($(Origin::$origin)|*)| ();

        $(#[test]
        fn $name() {
            check_row(Origin::$origin);
        })*
    };
}

rows! {
    Up => of_compose_up,
    Edit => of_an_edit,
    Commit => of_a_commit,
    Update => of_an_update,
    Undo => of_an_undo,
    Restore => of_a_restore,
    JobFile => of_a_job_file,
    StateSnapshot => of_a_state_snapshot,
}
