//! Formats the result of a change, with the outcome for each store.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt::Write as _;

use stead_model::reason::SHARED_OMITTED;
use stead_plan::api::Offer;
use stead_plan::risk::Origin;
use stead_plan::store::utc;
use stead_sys::escape::ShellWord;

use crate::journal::{Data, Journal, Scope, Stay};

/// Number of stores that one list names.
const MAX_NAMED: usize = 12;
const RESTORED: &str = "the previous version was restored";

fn named(names: impl IntoIterator<Item = String>) -> String {
    let mut names: Vec<String> = names.into_iter().collect();
    let more = names.drain(MAX_NAMED.min(names.len())..).count();
    names.extend((more > 0).then(|| format!("and {more} more")));
    names.join(", ")
}

/// Describes the parts that a rollback or an undo has restored and omitted.
pub(crate) fn describe_return(journal: &Journal) -> String {
    let Data { locked, returned, shared_names, left_out, omitted, .. } = &journal.data;
    if let Some(stay) = journal.stay {
        let cause = match stay {
            Stay::Clients => "a working service may have accepted writes since the snapshot",
            Stay::Incomplete => &format!("{} has no snapshot", named(omitted.clone())),
            Stay::Ahead => "`compose run` ran the new code before the change",
        };
        return format!("{RESTORED}, but the data stays as it is, because {cause}");
    }
    if journal.has_kept_data {
        return RESTORED.to_owned();
    }
    let own = if returned.is_empty() {
        named(locked.iter().map(|it| it.name.clone()))
    } else {
        named(returned.clone())
    };
    if journal.data.is_of_restore && shared_names.is_empty() && !own.is_empty() {
        return format!("{RESTORED} with the data of {own}; other data stays as it is");
    }
    let mut parts = vec![match (
        journal.data.own.is_empty(),
        shared_names.is_empty() && left_out.is_empty() && omitted.is_empty(),
    ) {
        (true, _) => RESTORED.to_owned(),
        (false, true) if own.is_empty() => format!("{RESTORED} with its data"),
        (false, true) => format!("{RESTORED} with its data ({own})"),
        (false, false) => format!("{RESTORED} with the data of {own}"),
    }];
    if !shared_names.is_empty() {
        parts.push(format!("{SHARED_OMITTED} ({})", named(shared_names.clone())));
    }
    // The journal of 0.4.0 has only `omitted`.
    let unexplained = omitted.iter().filter(|it| !left_out.contains_key(*it)).cloned();
    let others =
        named(left_out.iter().map(|(name, cause)| format!("{name} ({cause})")).chain(unexplained));
    if !others.is_empty() {
        parts.push(format!("{} {others}", if shared_names.is_empty() { "but not" } else { "nor" }));
    }
    parts.join(", ")
}

/// Returns the commands that go back with the data. `version` is that of the first job with data.
pub(crate) fn undo_command(journal: &Journal, version: u64) -> String {
    let has_data = journal.scopes.iter().any(|it| !it.paths.is_empty());
    let scopes = journal.scopes.iter().filter(|it| !has_data || !it.paths.is_empty());
    let command = |(index, it): (usize, &Scope)| {
        let version = if index == 0 { version } else { it.point.version };
        format!("`stead undo -to {version} {}`", ShellWord(&it.job))
    };
    scopes.enumerate().map(command).collect::<Vec<_>>().join(" and ")
}

/// Describes a rollback. `cause` is the failure of the previous version, if that does not work either.
pub fn describe_rollback(journal: &Journal, cause: Option<&str>) -> String {
    let mut text = format!("{}; {}", journal.failure, describe_return(journal));
    if let Some(cause) = cause {
        text = format!(
            "{text}. The job is not healthy with that version either, and is down: {cause}"
        );
    }
    if let Some(Offer { version, time }) = journal.progress.offer {
        let (command, time) = (undo_command(journal, version), utc(time));
        _ = write!(
            text,
            ". To return the data too, run {command}; the writes since {time} then go to the trash"
        );
    }
    if journal.was_slow {
        let flags = match journal.progress.origin {
            Origin::Up => ", or pass -wait-timeout or -no-rollback",
            Origin::Edit => ", or pass -no-rollback",
            _ => "",
        };
        _ = write!(
            text,
            ". If the new version only needs more time, raise the `start_period` of its health check{flags}"
        );
    }
    text
}

pub(crate) fn describe_abandonment(journal: &Journal, cause: &str) -> String {
    let flag = if journal.stay.is_some() { "-keep-data " } else { "" };
    let retry = match journal.scopes.first() {
        Some(it) if journal.progress.origin != Origin::Update || journal.stay.is_some() => {
            format!("`stead undo {flag}-to {} {}`", it.point.version, ShellWord(&it.job))
        }
        _ => "`stead job upgrade -rollback`, and then run `stead job start`".to_owned(),
    };
    format!("the job is stopped, because it could not be rolled back; retry with {retry}: {cause}")
}

#[cfg(test)]
mod tests {
    use stead_operation::LeasedVolume;
    use stead_plan::store::Omission;

    use super::*;

    #[test]
    fn only_a_return_of_all_stores_is_with_its_data() {
        for mask in 0..16 {
            let has = |bit: u8| mask >> bit & 1 == 1;
            let mut journal =
                Journal { stay: has(0).then_some(Stay::Clients), ..Journal::default() };
            let data = &mut journal.data;
            data.own.insert("node".into(), vec!["/db".into()]);
            data.locked.insert(LeasedVolume { namespace: String::new(), name: "rows".into() });
            data.shared_names.extend(has(1).then(|| "music".into()));
            data.left_out.extend(has(2).then(|| ("films".into(), Omission::Large)));
            data.omitted.extend(has(3).then(|| "index".into()));
            let text = describe_return(&journal);
            assert_eq!(text.contains("with its data"), mask == 0, "{text}");
            for (name, is_named) in
                [("rows", true), ("music", has(1)), ("films", has(2)), ("index", has(3))]
            {
                assert_eq!(text.contains(name), is_named && !has(0), "{text}");
            }
        }
    }
}
