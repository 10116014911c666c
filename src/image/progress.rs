//! Progress reporting for image pulls. Pure: no I/O, clock or randomness.

use std::fmt;
use std::sync::Arc;

use super::digest::Digest;

/// A progress event. Layers are identified by diff ID, which does not depend on the source or the
/// compression.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// Number of layers in the image.
    Layers(usize),
    /// The layer is already in the store.
    Present(Digest),
    /// The layer's download has started. `bytes` is its compressed size, if known.
    Started { layer: Digest, bytes: Option<u64> },
    /// Another `bytes` compressed bytes of the layer were unpacked.
    Read { layer: Digest, bytes: u64 },
    /// The layer is verified and in the store.
    Done(Digest),
}

/// A progress callback. It is called from several threads and must not block.
#[derive(Clone)]
pub struct Progress(Option<Arc<dyn Fn(Event) + Send + Sync>>);

impl Progress {
    /// Returns a `Progress` that discards all events.
    pub fn none() -> Self {
        Self(None)
    }

    pub fn new(listener: impl Fn(Event) + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(listener)))
    }

    pub(crate) fn emit(&self, event: Event) {
        if let Some(listener) = &self.0 {
            listener(event);
        }
    }
}

impl fmt::Debug for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "Progress(with listener)" } else { "Progress(none)" })
    }
}
