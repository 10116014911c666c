//! Deployments from git repositories.
