//! Network error type. Pure: no I/O, clock or randomness.

use std::io;
use std::net::IpAddr;

use stead_sys::error::ErrorKind;

use super::plan::PlanError;
use super::port_owner::PortOwnerInfo;
use super::types::Protocol;

/// Error from a network operation.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// The request is invalid or conflicts with another allocation.
    #[error(transparent)]
    Plan(PlanError),
    /// Another process is using the port.
    #[error(
        "port `{label}`: {port}/{protocol} on {address} is in use by {holder}; hint: stop \
         that process or publish another port"
    )]
    PortHeld {
        /// Port label in the job file.
        label: String,
        /// Host port.
        port: u16,
        /// TCP or UDP.
        protocol: Protocol,
        /// The address that could not be bound.
        address: IpAddr,
        /// The process that is using the port.
        holder: PortOwnerInfo,
    },
    /// The port could not be bound for another reason.
    #[error("port `{label}`: failed to bind {port}/{protocol} on {address}")]
    Bind {
        /// Port label in the job file.
        label: String,
        /// Host port.
        port: u16,
        /// TCP or UDP.
        protocol: Protocol,
        /// The address that could not be bound.
        address: IpAddr,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// The bridge's subnet overlaps an address on another link.
    #[error(
        "subnet {subnet} overlaps address {address} on link `{link}`; hint: set a different \
         `bridge_network_subnet`"
    )]
    SubnetInUse {
        /// The bridge's subnet.
        subnet: String,
        /// The conflicting link.
        link: String,
        /// The conflicting address.
        address: IpAddr,
    },
    /// A link with the bridge's name exists but is not a bridge.
    #[error("link `{name}` is not a bridge; hint: set a different `bridge_network_name`")]
    NotABridge {
        /// Link name.
        name: String,
    },
    /// Another agent on this host owns the bridge.
    #[error(
        "bridge `{name}` is owned by the agent with pid {pid}; hint: set a different \
         `bridge_network_name` and `bridge_network_subnet`"
    )]
    Owned {
        /// Bridge name.
        name: String,
        /// PID of the owning agent.
        pid: i32,
    },
    /// The bridge name is not a valid link name.
    #[error("invalid bridge name `{0}`: expected 1 to 15 letters, digits, `-`, `_` or `.`")]
    BridgeName(String),
    /// Creating, opening or removing a namespace failed.
    #[error("namespace `{name}`: failed to {action}")]
    Namespace {
        /// Namespace name.
        name: String,
        /// The failed operation.
        action: &'static str,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// An operation on a link, address or route failed.
    #[error("link `{name}`: failed to {action}")]
    Link {
        /// Link name.
        name: String,
        /// The failed operation.
        action: &'static str,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// An nftables operation failed.
    #[error("nftables table `{table}`: failed to {action}")]
    Rules {
        /// Table name.
        table: String,
        /// The failed operation.
        action: &'static str,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// Setting or restoring a sysctl failed.
    #[error("failed to {action} sysctl `{key}`")]
    Sysctl {
        /// Path relative to `/proc/sys`.
        key: String,
        /// The failed operation.
        action: &'static str,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// Creating the actor's thread or sockets failed.
    #[error("network: failed to {action}")]
    Open {
        /// The failed operation.
        action: &'static str,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// Several teardown steps failed. The others completed.
    #[error("alloc {alloc_id}: failed to remove {} parts of its network", failures.len())]
    Teardown {
        /// Allocation ID.
        alloc_id: String,
        /// Errors of the failed steps.
        failures: Vec<NetworkError>,
    },
    /// Allocations still have networks.
    #[error("network: still in use by {0} allocations")]
    InUse(usize),
    /// The actor's request queue is full.
    #[error("network: too many pending requests; retry later")]
    Busy,
    /// The actor has stopped.
    #[error("network: closed")]
    Closed,
}

impl NetworkError {
    /// Returns the error class to report to the caller.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Plan(PlanError::PortTaken { .. }) | Self::PortHeld { .. } => ErrorKind::Conflict,
            Self::Plan(PlanError::SubnetFull(_)) | Self::Busy => ErrorKind::Busy,
            Self::Plan(_)
            | Self::SubnetInUse { .. }
            | Self::NotABridge { .. }
            | Self::BridgeName(_) => ErrorKind::Invalid,
            Self::Bind { .. }
            | Self::Namespace { .. }
            | Self::Link { .. }
            | Self::Rules { .. }
            | Self::Sysctl { .. }
            | Self::Open { .. }
            | Self::Teardown { .. } => ErrorKind::Internal,
            Self::InUse(_) | Self::Owned { .. } => ErrorKind::Conflict,
            Self::Closed => ErrorKind::Unavailable,
        }
    }
}
