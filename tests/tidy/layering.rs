//! Dependency rules inside a crate. Cargo enforces those between crates.

use crate::assert_none;
use crate::source::{Source, uses_crate};

/// Folders, and the sibling modules that they must not import.
const FORBIDDEN_IMPORTS: &[(&str, &[&str])] = &[
    ("src/root/agent/", &["crate::commands", "crate::setup"]),
    ("src/control/http/middleware/", &["crate::v1"]),
    ("src/root/setup/", &["crate::commands"]),
];

/// Libraries that only a part of their crate may use, with the allowed path prefixes.
const CONFINED_LIBRARIES: &[(&str, &[&str])] = &[
    ("clap", &["src/interface/cli/"]),
    ("hickory_proto", &["src/node/client/discovery/dns/", "src/web/acme/"]),
    ("instant_acme", &["src/web/acme/"]),
    ("indicatif", &["src/interface/cli/"]),
    ("libcontainer", &["src/node/driver/container/"]),
    ("libseccomp", &["src/node/driver/container/"]),
    (
        "reqwest",
        &[
            "src/base/sys/http_client",
            "src/base/sys/escape.rs",
            "src/node/image/registry/",
            "src/data/backup/target/s3/",
            "src/node/client/artifact/",
            "src/node/client/git.rs",
            "src/control/login/fetch.rs",
            "src/web/acme/",
            "src/admin/alert/",
            "src/fleet/autoscaler/",
            "src/fleet/consul/",
            "src/fleet/hetzner/",
            "src/fleet/vault/",
            "src/fleet/migrate/",
        ],
    ),
    (
        "ring",
        &[
            "src/control/server/secrets/",
            "src/control/login/",
            "src/interface/ui/session/",
            "src/admin/account/secrets.rs",
            // quinn takes the key of its stateless resets as a type of ring.
            "src/web/proxy/udp/",
            "src/web/acme/dns/tsig_sha1.rs",
            "src/data/backup/repository/cipher",
        ],
    ),
    ("rusqlite", &["src/control/raft/", "src/control/state/disk", "src/node/client/journal"]),
    (
        "x509_parser",
        &[
            "src/web/acme/",
            "src/control/cluster/",
            "src/interface/cli/tls_info.rs",
            "src/fleet/connect/identity.rs",
            "src/web/proxy/client_auth/",
        ],
    ),
];

#[test]
fn modules_do_not_import_higher_layers() {
    let mut problems = Vec::new();
    for source in Source::production() {
        let rules = FORBIDDEN_IMPORTS.iter().filter(|(dir, _)| source.path.starts_with(dir));
        for module in rules.flat_map(|(_, modules)| *modules) {
            for (number, _) in source.code().filter(|(_, line)| line.contains(module)) {
                problems.push(format!("{}:{number}: must not import `{module}`", source.path));
            }
        }
    }
    assert_none(&problems);
}

#[test]
fn confined_libraries_stay_in_their_modules() {
    let mut problems = Vec::new();
    for source in Source::production() {
        for (library, allowed) in CONFINED_LIBRARIES {
            let is_allowed = allowed.iter().any(|prefix| source.path.starts_with(prefix));
            if is_allowed || !source.text.contains(library) {
                continue;
            }
            for (number, _) in source.code().filter(|(_, line)| uses_crate(line, library)) {
                let allowed = allowed.join(", ");
                problems
                    .push(format!("{}:{number}: use `{library}` only in {allowed}", source.path));
            }
        }
    }
    assert_none(&problems);
}
