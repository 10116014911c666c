//! The recorded history: each client request with its timing and outcome.
//! Pure: no I/O, clock or randomness.

/// Nanoseconds since the start of the run.
pub(super) type Nanos = u64;

/// A written value. Every write has a unique one.
pub(super) type Value = u64;

/// A value and the index at which it was written.
pub(super) type Version = (Value, u64);

/// A client request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    /// Unconditional write.
    Put(Value),
    /// Compare-and-swap on the index of the current value, or on 0 if the key is absent.
    Swap(u64, Value),
    /// Default read.
    Get,
    /// Read with `?stale`.
    GetStale,
}

/// Outcome of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The value was written at this index.
    Written(u64),
    /// The current version. For a swap, this means that it failed.
    Found(Option<Version>),
    /// No usable response. The request may have taken effect, may do so later, or never.
    Unknown,
}

/// One request and its outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Operation {
    /// Client number, for diagnostics.
    pub client: usize,
    /// Keys are independent of each other.
    pub key: String,
    pub request: Request,
    pub outcome: Outcome,
    pub began: Nanos,
    pub ended: Nanos,
}
