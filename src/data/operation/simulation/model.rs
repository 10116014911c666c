//! A job with one volume, and the effects of each phase on them.

use crate::phases::{FailoverPhase, MovePhase, Phase, RestorePhase, UpdatePhase};

/// A copy of the volume.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Data {
    /// One bit for each record.
    pub records: u128,
    /// The newest image that has written it. An older image cannot read it.
    pub format: u8,
}

#[derive(Debug, Default)]
pub(super) struct App {
    pub is_wanted: bool,
    /// Stays set for a while after a stop.
    pub is_running: bool,
    pub image: u8,
    pub volume: Data,
    pub acknowledged: u128,
    pub trash: u128,
}

impl App {
    /// Lets a running job write one record.
    pub(super) fn write(&mut self) {
        self.is_running |= self.is_wanted;
        if self.is_wanted {
            assert!(self.image >= self.volume.format, "an old image runs on migrated data");
            self.volume.format = self.image;
        }
        if self.is_running {
            let record = self.acknowledged.wrapping_add(1);
            self.acknowledged |= record;
            self.volume.records |= record;
        }
    }
}

/// The durable state of one operation, apart from its journal.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Work {
    /// The staged or the replaced data.
    pub copy: Option<Data>,
    pub is_swapped: bool,
    pub is_paused: bool,
    pub is_deployed: bool,
    /// Whether the job fails after the change.
    pub is_bad: bool,
    pub is_abandoned: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Download,
    Stop,
    AwaitExit,
    Snapshot,
    Swap,
    /// A swap that must keep every record in the volume.
    HandOver,
    Unswap,
    Deploy,
    Revert,
    Start,
    /// Starts the job if this operation has left it stopped.
    Resume,
    /// Lets the job be placed again. Does not override the stop of another operation.
    Unblock,
    Judge,
    Trash,
    Delete,
}

impl Effect {
    /// Returns `false` if the phase fails.
    pub(super) fn apply(self, app: &mut App, work: &mut Work, has_lease: bool) -> bool {
        let is_free = matches!(self, Self::Trash | Self::Delete | Self::Resume | Self::Unblock);
        assert!(has_lease || is_free, "{self:?} without the lease");
        match self {
            Self::Download => work.copy = Some(Data::default()),
            Self::Stop => (app.is_wanted, work.is_paused) = (false, true),
            Self::AwaitExit => app.is_running = app.is_wanted,
            Self::Snapshot => {
                assert!(!app.is_running, "the snapshot has a writer");
                work.copy.get_or_insert(app.volume);
            }
            Self::Swap | Self::HandOver | Self::Unswap => {
                if work.is_swapped == (self == Self::Unswap) {
                    assert!(!app.is_running && !app.is_wanted, "the replaced data has a writer");
                    let copy = work.copy.as_mut().expect("the copy exists");
                    assert!(self != Self::HandOver || copy.records == app.volume.records);
                    std::mem::swap(copy, &mut app.volume);
                    work.is_swapped = !work.is_swapped;
                }
            }
            Self::Deploy => app.image += u8::from(!std::mem::replace(&mut work.is_deployed, true)),
            Self::Revert => app.image -= u8::from(std::mem::take(&mut work.is_deployed)),
            Self::Start => (app.is_wanted, work.is_paused) = (true, false),
            Self::Resume if work.is_paused && !work.is_abandoned => {
                return Self::Start.apply(app, work, has_lease);
            }
            Self::Resume => {}
            Self::Unblock => app.is_wanted |= std::mem::take(&mut work.is_paused) && has_lease,
            Self::Judge => return !work.is_bad,
            Self::Trash => app.trash |= work.copy.take().unwrap_or_default().records,
            Self::Delete => work.copy = None,
        }
        true
    }
}

/// The model of one kind of operation. A phase that succeeds is followed by its first successor.
pub(super) trait Model: Phase {
    const FIRST: Self;
    /// The phase whose success is that of the operation.
    const DECISIVE: Self;

    fn effects(self) -> &'static [Effect];

    /// Returns whether the operation's change is in effect.
    fn has_changed(work: &Work) -> bool {
        work.is_swapped
    }
}

impl Model for RestorePhase {
    const FIRST: Self = Self::Download;
    const DECISIVE: Self = Self::Start;

    fn effects(self) -> &'static [Effect] {
        use Effect as E;
        match self {
            Self::Download => &[E::Download],
            Self::Swap => &[E::Stop, E::AwaitExit, E::Swap],
            Self::Start => &[E::Start, E::Judge],
            Self::Commit | Self::Abandon => &[E::Trash],
            Self::Discard => &[E::Delete],
            Self::Stop => &[E::Stop, E::AwaitExit],
            Self::Undo => &[E::Unswap, E::Trash],
            Self::Restart => &[E::Start],
            Self::Restored | Self::Undone | Self::Abandoned => &[],
        }
    }
}

impl Model for UpdatePhase {
    const FIRST: Self = Self::Pull;
    const DECISIVE: Self = Self::Watch;

    fn effects(self) -> &'static [Effect] {
        use Effect as E;
        match self {
            Self::Pull | Self::Verify => &[],
            Self::Stop => &[E::Stop, E::AwaitExit],
            Self::Snapshot => &[E::Snapshot],
            Self::Deploy => &[E::Deploy, E::Start],
            Self::Watch => &[E::Judge],
            Self::Halt => &[E::Stop, E::Revert, E::AwaitExit],
            Self::Restore => &[E::Swap],
            Self::Revert => &[E::Start],
            Self::Finish => &[E::Resume, E::Trash],
        }
    }

    fn has_changed(work: &Work) -> bool {
        work.is_deployed
    }
}

impl Model for MovePhase {
    const FIRST: Self = Self::Queued;
    const DECISIVE: Self = Self::Copy;

    fn effects(self) -> &'static [Effect] {
        use Effect as E;
        match self {
            Self::Queued | Self::Release | Self::Kept | Self::Done => &[],
            Self::Copy => &[E::Stop, E::AwaitExit, E::Snapshot],
            Self::Switch => &[E::HandOver, E::Start],
            Self::Observe => &[E::Judge],
            Self::Discard => &[E::Trash],
            Self::Undo => &[E::Start],
            Self::LateSwitch | Self::LateUndo => &[E::Resume],
            Self::Abort => &[E::Delete],
        }
    }
}

impl Model for FailoverPhase {
    const FIRST: Self = Self::Queued;
    const DECISIVE: Self = Self::Promote;

    fn effects(self) -> &'static [Effect] {
        use Effect as E;
        match self {
            Self::Queued | Self::Promote | Self::Settle | Self::Waiting | Self::Done => &[],
            Self::Drain | Self::Fence => &[E::Stop, E::AwaitExit, E::Snapshot],
            Self::Switch => &[E::HandOver, E::Start],
            Self::Observe => &[E::Judge],
            Self::LateSwitch | Self::Undo => &[E::Unblock],
            Self::Retire => &[E::Trash],
        }
    }
}
