//! The WireGuard network between nodes.
