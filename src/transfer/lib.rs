//! Copies a directory tree to another node.
