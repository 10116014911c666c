//! The phases of each operation, and the rules by which the engine runs them.
//!
//! A phase is journaled before it is performed. The names of the variants are stored.
//!
//! Pure: no I/O, clock or randomness.

mod failover;
mod moves;
mod restore;
mod update;

use stead_model::Nanos;

pub use self::failover::FailoverPhase;
pub use self::moves::MovePhase;
pub use self::restore::RestorePhase;
pub use self::update::UpdatePhase;

const HOUR: Nanos = Nanos::from_secs(3600);
const DAY: Nanos = Nanos::from_secs(86_400);
const WEEK: Nanos = Nanos::from_secs(7 * 86_400);

/// The phases of one kind of operation.
pub trait Phase: Copy + Eq + std::fmt::Debug + Send + Sync + 'static {
    /// The operation's kind, as a noun for messages.
    const KIND: &'static str;

    fn rule(self) -> Rule<Self>;

    /// Returns the text for the status, such as `stopping jobs`.
    fn describe(self) -> &'static str;

    /// Returns whether another phase follows.
    fn is_active(self) -> bool {
        !self.rule().next.is_empty()
    }
}

/// The handling of a phase's failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Depends on the memory of the leader that accepted the request, and is never repeated.
    Once,
    /// Is repeated by a new leader, and for a short time while a node is unreachable.
    Repeatable,
    /// Is repeated after any error, because the jobs or the data are not in a usable state yet.
    Required,
}

/// The state of the lease during a phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Leasing {
    Held,
    /// Held only if an earlier phase acquired it.
    Unchanged,
    Released,
}

/// The way in which the engine runs one phase.
#[derive(Debug, Clone, Copy)]
pub struct Rule<P: 'static> {
    pub(crate) mode: Mode,
    /// The phases that may follow a success. Empty for the last phase.
    pub(crate) next: &'static [P],
    /// The phase that follows a failure, a cancellation or the timeout.
    pub(crate) fallback: Option<P>,
    /// Time from the start of the phase on this leader. Without a fallback, it limits one attempt.
    pub(crate) timeout: Nanos,
    pub(crate) leasing: Leasing,
}

impl<P> Rule<P> {
    fn once(next: &'static [P], undo: P, timeout: Nanos) -> Self {
        Self { mode: Mode::Once, next, fallback: Some(undo), timeout, leasing: Leasing::Held }
    }

    fn repeatable(next: &'static [P], undo: P, timeout: Nanos) -> Self {
        Self { mode: Mode::Repeatable, ..Self::once(next, undo, timeout) }
    }

    fn required(next: &'static [P]) -> Self {
        Self { mode: Mode::Required, next, fallback: None, timeout: DAY, leasing: Leasing::Held }
    }

    /// A required phase that changes neither the jobs nor their current data.
    fn cleanup(next: &'static [P]) -> Self {
        Self { leasing: Leasing::Released, ..Self::required(next) }
    }

    /// Lets the timeout, or a cancellation while the phase is stuck, end a required phase.
    fn or_abandon(self, phase: P) -> Self {
        Self { fallback: Some(phase), ..self }
    }
}
