//! Refers to the trash entries of one operation by its ID.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::trash::{RETENTION_DAYS, TrashEntry, names};

const SHORT_ID_BYTES: usize = 8;
const NOTICE_START: &str = "The previous data of";
/// The end of the cause of an entry without data, which removes its path when it is put back.
pub(crate) const WAS_MISSING: &str = ", was missing";

/// Returns whether an entry records only that a restore has created its path.
#[doc(hidden)]
pub fn was_missing(entry: &TrashEntry) -> bool {
    entry.cause.ends_with(WAS_MISSING)
}

/// Returns whether `id` is that of the entry or of its operation, which is stored as `1a2b3c4d` or
/// as a kind and a UUID.
pub fn has_id(entry: &TrashEntry, id: &str) -> bool {
    let is_short =
        id.len() == SHORT_ID_BYTES && entry.operation.split('-').take(2).any(|it| it == id);
    !id.is_empty() && (entry.id == id || entry.operation == id || is_short)
}

/// Returns the sentence about the entries of one operation, with the command that puts all of them
/// back. It is empty without entries.
pub fn notice(entries: &[TrashEntry]) -> String {
    let id = match entries {
        [] => return String::new(),
        all if all.iter().all(was_missing) => return String::new(),
        [only] => only.id.as_str(),
        [first, rest @ ..] if rest.iter().all(|it| it.node_id == first.node_id) => {
            first.operation.as_str()
        }
        _ => "ID",
    };
    format!(
        "{NOTICE_START} {} is in the trash for {RETENTION_DAYS} days; `stead trash restore \
         {id}` puts it back",
        names(entries)
    )
}

/// Returns whether `text`, which may be truncated, is an informational [`notice`].
pub fn is_notice(text: &str) -> bool {
    text.starts_with(NOTICE_START)
}
