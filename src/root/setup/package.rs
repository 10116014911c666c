//! The parts of `setup` that concern the Debian package, whether it is installed or was removed.

use std::fs;

use super::plan::{CONFIG_DIR, InstalledState, Step};

/// The script and the file list that dpkg keeps of a removed package, until it is purged.
const POSTRM: &str = "/var/lib/dpkg/info/stead.postrm";
const FILE_LIST: &str = "/var/lib/dpkg/info/stead.list";
const INERT_POSTRM: &str =
    "#!/bin/sh\n# `stead setup` has taken over the configuration and the data of this package.\n";

/// Returns the steps that take the configuration and the data over from a removed package. Its
/// purge would delete the configuration, and up to 0.2.0 also the data directory.
pub(crate) fn takeover_steps(found: &InstalledState) -> Vec<Step> {
    let read = |path: &str| fs::read_to_string(path).ok().filter(|_| !found.is_packaged);
    let mut steps = Vec::new();
    if read(POSTRM).is_some_and(|script| script != INERT_POSTRM) {
        steps.push(Step::Write { path: POSTRM, text: INERT_POSTRM.into(), mode: 0o755 });
    }
    // dpkg purges only the conffiles that are in the list.
    if let Some(list) = read(FILE_LIST).filter(|list| list.contains(CONFIG_DIR)) {
        let text: String =
            list.split_inclusive('\n').filter(|it| !it.contains(CONFIG_DIR)).collect();
        steps.push(Step::Write { path: FILE_LIST, text: text.into(), mode: 0o644 });
    }
    steps
}
