//! Cluster certificates: the built-in CA, enrollment with a join token, renewal and hot reload.

pub(crate) mod ca;
pub(crate) mod enroll;
pub(super) mod region_trust;
pub(crate) mod reload;
pub(crate) mod renew;
pub(crate) mod tls;
