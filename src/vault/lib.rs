//! Client of a Vault server.
