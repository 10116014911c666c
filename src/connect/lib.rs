//! The Connect proxy, service identities and intentions.
