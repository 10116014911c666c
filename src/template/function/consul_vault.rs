//! Stubs of the Consul and Vault functions, which stead does not support.
//! Pure: no I/O, clock or randomness.

use super::{Function, variadic};
use crate::go::Type::Any;

pub(super) const FUNCTIONS: &[Function] = &[
    variadic(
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
            Err("requires Consul, which is not configured; hint: use `nomadService` for services \
             and `nomadVar` for variables"
                .to_owned())
        },
    ),
    variadic(&["pkiCert", "secret", "secrets"], &[], Any, |_| {
        Err("requires Vault, which is not configured".to_owned())
    }),
];
