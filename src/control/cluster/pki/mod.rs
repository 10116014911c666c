//! Cluster certificates: the built-in CA, enrollment with a join token, renewal and hot reload.

pub mod ca;
pub mod enroll;
pub(super) mod region_trust;
pub mod reload;
pub mod renew;
pub mod tls;
