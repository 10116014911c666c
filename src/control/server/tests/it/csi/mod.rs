//! CSI on a server whose nodes are scripted.

mod claims;
mod provider;
mod volumes;
