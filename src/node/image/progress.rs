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

/// A step of a pull that transfers no layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Notice<'a> {
    /// The registry or a credential helper has responded without an error.
    Responded,
    /// A request failed for this reason and will be retried.
    Retrying(&'a str),
    /// The store lacks the image that the reference resolves to, so it will be downloaded.
    Outdated,
}

type NoticeListener = Arc<dyn Fn(Notice<'_>) + Send + Sync>;

/// A progress callback. It is called from several threads and must not block.
#[derive(Clone)]
pub struct Progress {
    events: Option<Arc<dyn Fn(Event) + Send + Sync>>,
    notices: Option<NoticeListener>,
}

impl Progress {
    /// Returns a `Progress` that discards all events.
    pub fn none() -> Self {
        Self { events: None, notices: None }
    }

    pub fn new(listener: impl Fn(Event) + Send + Sync + 'static) -> Self {
        Self { events: Some(Arc::new(listener)), notices: None }
    }

    /// Adds a listener for notices.
    #[must_use]
    pub fn with_notices(self, listener: impl Fn(Notice<'_>) + Send + Sync + 'static) -> Self {
        Self { notices: Some(Arc::new(listener)), ..self }
    }

    pub(crate) fn notify(&self, notice: Notice<'_>) {
        if let Some(listener) = &self.notices {
            listener(notice);
        }
    }

    pub(crate) fn emit(&self, event: Event) {
        if let Some(listener) = &self.events {
            listener(event);
        }
    }
}

impl fmt::Debug for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.events.is_some() {
            "Progress(with listener)"
        } else {
            "Progress(none)"
        })
    }
}
