//! The logins and the changes of users, which only the leader serves.

pub(super) mod login;
pub(super) mod people;
pub(super) mod profile;
mod record;
pub(super) mod unsaved;
