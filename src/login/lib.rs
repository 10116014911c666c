//! JWT verification, the OIDC client and binding rules.
