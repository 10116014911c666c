//! Vault's secrets: from the built-in store, and from a real Vault server.
