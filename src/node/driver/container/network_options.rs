//! Validates a container's `network_mode`, fixed addresses and aliases. The client applies the
//! latter two to the allocation's network, and replaces a reference to another task with that
//! task's mode.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::fixed_address::{self, FixedAddresses, MAX_ALIASES};
use stead_model::task_network::NetworkMode;

use super::plan::Network;
use crate::DriverError;
use crate::config::Keys;

/// Returns the container's network.
pub(super) fn network(keys: &Keys<'_>) -> Result<Network, DriverError> {
    keys.flag("advertise_ipv6_address")?;
    check_aliases(keys)?;
    let mode = keys.text("network_mode")?.unwrap_or_default();
    let network = match NetworkMode::parse(&mode) {
        NetworkMode::Bridge | NetworkMode::Named(_) | NetworkMode::Task(_) => Network::Group,
        NetworkMode::Host => Network::Host,
        NetworkMode::None => Network::None,
        NetworkMode::Interpolated | NetworkMode::Invalid => {
            let reason = format!(
                "invalid value {mode:?}: expected `bridge`, `host`, `none`, `task:<task>`, \
                 `container:<task>-${{NOMAD_ALLOC_ID}}` or a network name"
            );
            return Err(keys.invalid("network_mode", reason));
        }
    };
    let mut fixed = FixedAddresses::default();
    for option in fixed_address::OPTIONS {
        for text in keys.strings(option)?.iter().filter(|text| !text.is_empty()) {
            if network != Network::Group {
                let reason = format!("it needs the bridge, but `network_mode` is `{mode}`");
                return Err(keys.invalid(option, reason));
            }
            fixed.add(option, text).map_err(|reason| keys.invalid(option, reason))?;
        }
    }
    Ok(network)
}

fn check_aliases(keys: &Keys<'_>) -> Result<(), DriverError> {
    let aliases = keys.strings("network_aliases")?;
    let reason = match aliases.iter().find(|name| !fixed_address::is_alias(name)) {
        Some(name) => format!("invalid value {name:?}: expected a DNS name"),
        None if aliases.len() > MAX_ALIASES => format!("must have at most {MAX_ALIASES} names"),
        None => return Ok(()),
    };
    Err(keys.invalid("network_aliases", reason))
}
