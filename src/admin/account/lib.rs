//! Users, passwords, invitations and the audit log.

pub mod audit;
pub mod feature;
mod password;
mod role;
mod second_factor;
mod secrets;
mod throttle;
