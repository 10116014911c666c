//! Idle timeouts. Progress only stores a time; one timer per connection or stream checks it.

use std::cell::Cell;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::{Duration, Instant};

use stead_sys::clock;
use tokio::time::{Sleep, sleep};

use crate::limits::Limits;

/// The event that a connection or an HTTP/2 stream is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The first byte of a request.
    Idle,
    /// The rest of a request's head.
    Head,
    /// The head of the response.
    Forwarding,
    /// More of the response's body from the instance.
    Receiving,
    /// The client accepting the response's body.
    Sending,
    /// The end of HTTP/2 streams, which have their own timeouts.
    Multiplexing,
}

/// The progress of one HTTP/1 connection, HTTP/2 connection or stream.
#[derive(Debug)]
pub(crate) struct Activity {
    phase: Cell<Phase>,
    since: Cell<Instant>,
    upload: Cell<Upload>,
}

/// The state of the request's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Upload {
    /// Complete, absent, or waiting for the instance.
    Ready,
    /// Waiting for the client.
    Pending,
    /// Malformed or cut off.
    Failed,
}

impl Activity {
    pub(crate) fn new(phase: Phase) -> Self {
        let since = Cell::new(clock::monotonic());
        Self { phase: Cell::new(phase), since, upload: Cell::new(Upload::Ready) }
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase.get()
    }

    /// Changes the phase, and restarts the timeout.
    pub(crate) fn enter(&self, phase: Phase) {
        self.phase.set(phase);
        self.touch();
    }

    /// Restarts the timeout.
    pub(crate) fn touch(&self) {
        self.since.set(clock::monotonic());
    }

    pub(crate) fn upload(&self) -> Upload {
        self.upload.get()
    }

    pub(crate) fn set_upload(&self, upload: Upload) {
        self.upload.set(upload);
    }

    /// Records a poll of the request's body. Unless it `may_pause`, a silent client times out.
    pub(crate) fn track_upload<T>(
        &self,
        polled: &Poll<T>,
        may_pause: bool,
        is_error: impl Fn(&T) -> bool,
    ) {
        let state = match polled {
            Poll::Pending if !may_pause => Upload::Pending,
            Poll::Ready(result) if is_error(result) => Upload::Failed,
            Poll::Pending | Poll::Ready(_) => Upload::Ready,
        };
        if polled.is_ready() || state != self.upload() {
            self.set_upload(state);
            self.touch();
        }
    }

    fn timeout(&self, limits: &Limits) -> Duration {
        match self.phase.get() {
            Phase::Idle => limits.keep_alive,
            Phase::Head => limits.head,
            Phase::Forwarding if self.upload.get() == Upload::Pending => limits.client_idle,
            Phase::Forwarding | Phase::Receiving => limits.instance_idle,
            Phase::Sending => limits.client_idle,
            Phase::Multiplexing => Duration::MAX,
        }
    }

    /// Returns once the current phase has timed out.
    pub(crate) async fn stalled(&self, limits: &Cell<Limits>) {
        self.stalled_by(pin!(self.timer(limits)), limits).await;
    }

    /// Returns a timer for [`Self::stalled_by`].
    pub(crate) fn timer(&self, limits: &Cell<Limits>) -> Sleep {
        let limits = limits.get();
        // A phase that starts meanwhile cannot time out sooner than that.
        sleep(self.left(&limits).min(limits.head))
    }

    fn left(&self, limits: &Limits) -> Duration {
        self.timeout(limits).saturating_sub(self.since.get().elapsed())
    }

    /// Like [`Self::stalled`], with a timer that an earlier activity may have used.
    pub(crate) async fn stalled_by(&self, mut timer: Pin<&mut Sleep>, limits: &Cell<Limits>) {
        loop {
            timer.as_mut().await;
            if self.left(&limits.get()).is_zero() {
                return;
            }
            timer.set(self.timer(limits));
        }
    }
}
