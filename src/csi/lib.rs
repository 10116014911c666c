//! A gRPC client for Container Storage Interface (CSI) plugins.
