//! Selects the owner of an unpacked file. Many images contain the IDs of their author's account,
//! which a user namespace with 65,536 IDs may lack.

use std::sync::Once;

use nix::sys::stat::Mode;
use nix::unistd::{Gid, Uid};
use stead_sys::user_namespace::{has_gid, has_uid, is_active};

use crate::tar::Entry;

/// The ID that the kernel shows for an unmapped one.
const NOBODY: u32 = 65_534;

#[derive(Debug)]
pub(crate) struct Ownership {
    pub(crate) uid: Uid,
    pub(crate) gid: Gid,
    pub(crate) mode: Mode,
}

impl Ownership {
    /// Replaces an unmapped ID with `nobody`, and clears its set-ID bit.
    pub(crate) fn of(entry: &Entry) -> Self {
        static WARNING: Once = Once::new();
        let mut mode = Mode::from_bits_truncate(entry.mode);
        let mut mapped = |id: u32, exists: bool, set_id: Mode| {
            if exists || !is_active() {
                return id;
            }
            WARNING.call_once(|| {
                tracing::warn!(id, "image files with an unmapped owner belong to `nobody`");
            });
            mode.remove(set_id);
            NOBODY
        };
        let uid = Uid::from_raw(mapped(entry.uid, has_uid(entry.uid), Mode::S_ISUID));
        let gid = Gid::from_raw(mapped(entry.gid, has_gid(entry.gid), Mode::S_ISGID));
        Self { uid, gid, mode }
    }
}
