//! The routes that only imports, upgrades, `doctor` and the Consul listener use.

use serde_json::Value;
use stead_model::vault::StoreConfig;
use stead_view::MeshNode;

use crate::{Ignored, routes};

routes! {
    clock_faults() = GET "alerts/clocks" -> Vec<String>;
    network_faults() = GET "client/alerts/network" -> Vec<String>;
    node_mesh() = GET "client/mesh" -> MeshNode;
    docker_import_places() = GET "client/docker/import" -> Value;
    validate_start() = PUT "validate/start" -> Value;
    update_external_check() = PUT "consul/external/check" -> Ignored;
    vault_config() = GET "vault/config" -> StoreConfig;
    set_vault_config() = PUT "vault/config" -> Ignored;
}

/// Defines the parts of responses that a crate reads, for `stead_api::decode`. The first token is
/// the case of the keys, and `as` gives a field another key. Responses may hold secrets, so the
/// structs lack `Debug`.
#[macro_export]
macro_rules! views {
    ($case:tt $($(#[$meta:meta])* struct $name:ident {
        $($(#[$inner:meta])* $field:ident $(as $key:tt)?: $type:ty),* $(,)?
    })*) => {$(
        #[derive(Clone, Default, serde::Deserialize)]
        #[serde(default, rename_all = $case)]
        $(#[$meta])*
        pub(crate) struct $name {
            $($(#[$inner])* $(#[serde(rename = $key)])? pub(crate) $field: $type),*
        }
    )*};
}
