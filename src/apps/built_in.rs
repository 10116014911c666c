//! The entries that are part of the binary.

macro_rules! entries {
    ($($id:literal)*) => {
        &[$(($id, include_str!(concat!("entries/", $id, ".yaml")))),*]
    };
}

/// IDs with their Compose files.
pub(crate) const ALL: &[(&str, &str)] = entries! {
    "ntfy"
};
