//! Dependency rules inside a crate. Cargo enforces those between crates.

use crate::assert_none;
use crate::source::{Source, uses_crate};

/// Folders, and the sibling modules that they must not import.
const FORBIDDEN_IMPORTS: &[(&str, &[&str])] = &[
    ("src/agent/", &["crate::commands", "crate::setup"]),
    ("src/http/middleware/", &["crate::v1"]),
    ("src/setup/", &["crate::commands"]),
];

/// Libraries that only a part of their crate may use, with the allowed path prefixes.
const CONFINED_LIBRARIES: &[(&str, &[&str])] = &[
    ("clap", &["src/cli/"]),
    ("hickory_proto", &["src/client/discovery/dns/", "src/acme/"]),
    ("instant_acme", &["src/acme/"]),
    ("indicatif", &["src/cli/"]),
    ("libcontainer", &["src/driver/container/"]),
    ("libseccomp", &["src/driver/container/"]),
    (
        "reqwest",
        &[
            "src/sys/http_client",
            "src/sys/escape.rs",
            "src/image/registry/",
            "src/backup/target/s3/",
            "src/client/artifact/",
            "src/client/git.rs",
            "src/login/fetch.rs",
            "src/acme/",
            "src/alert/",
            "src/autoscaler/",
            "src/consul/",
            "src/vault/",
            "src/migrate/",
        ],
    ),
    (
        "ring",
        &[
            "src/server/secrets/",
            "src/login/",
            "src/ui/session/",
            "src/account/secrets.rs",
            // quinn takes the key of its stateless resets as a type of ring.
            "src/proxy/udp/",
            "src/acme/dns/tsig_sha1.rs",
            "src/backup/repository/cipher",
        ],
    ),
    ("rusqlite", &["src/raft/", "src/state/disk", "src/client/journal"]),
    (
        "x509_parser",
        &[
            "src/acme/",
            "src/cluster/",
            "src/cli/tls_info.rs",
            "src/connect/identity.rs",
            "src/proxy/client_auth/",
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
