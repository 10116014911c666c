//! Users, passwords, invitations and the audit log.

pub mod audit;
