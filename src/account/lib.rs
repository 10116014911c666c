//! Users, passwords, invitations and the audit log.
