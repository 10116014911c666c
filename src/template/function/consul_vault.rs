//! ◆ The functions that ask Consul or Vault, which this agent does not speak to.

use super::{Function, open};
use crate::go::Type::Any;

pub(super) const FUNCTIONS: &[Function] = &[
    open(
        &[
            "byKey",
            "byMeta",
            "caLeaf",
            "caRoots",
            "connect",
            "datacenters",
            "explode",
            "exportedServices",
            "importedServices",
            "key",
            "keyExists",
            "keyExistsGet",
            "keyOrDefault",
            "ls",
            "node",
            "nodes",
            "partitions",
            "peerings",
            "safeLs",
            "safeTree",
            "service",
            "services",
            "tree",
        ],
        &[],
        Any,
        |_| {
            Err("it needs Consul, and no Consul is configured; `nomadService` reads services of jobs, `nomadVar` what is kept for them".to_owned())
        },
    ),
    open(&["pkiCert", "secret", "secrets"], &[], Any, |_| {
        Err("it needs Vault, and no Vault is configured".to_owned())
    }),
];
