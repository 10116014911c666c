//! The routes that only imports, upgrades, `doctor` and the Consul listener use.

use serde_json::Value;
use stead_model::vault::StoreConfig;
use stead_view::MeshNode;

use crate::{Ignored, routes};

routes! {
    clock_faults() = GET "alerts/clocks" -> Vec<String>;
    network_faults() = GET "client/alerts/network" -> Vec<String>;
    disk_faults() = GET "client/alerts/disk-faults" -> Vec<String>;
    node_mesh() = GET "client/mesh" -> MeshNode;
    docker_import_places() = GET "client/docker/import" -> Value;
    validate_start() = PUT "validate/start" -> Value;
    update_external_check() = PUT "consul/external/check" -> Ignored;
    vault_config() = GET "vault/config" -> StoreConfig;
    set_vault_config() = PUT "vault/config" -> Ignored;
}
