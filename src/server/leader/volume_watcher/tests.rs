//! Tests of the volume watcher.
