//! Saves volumes as they are at one instant, without a local copy. See [`crate::worker::capture`].

use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use stead_sys::clock;
use stead_sys::file_system::FileSystem;

use super::draft::Draft;
use super::model::SECOND;
use super::packer::{Lane, Packer};
use super::read::Pass;
use super::scan::{Root, Times};
use super::spool::Spool;
use crate::Excludes;
use crate::error::{EngineError, Failure, Result};
use crate::local::{fs_snapshot, kernel};
use crate::repository::Repository;
use crate::repository::walk::unreadable;
use crate::worker::capture::{Captured, Method, Volume};

/// Also covers a direct write that is in flight after it has set the change time.
const SETTLE_NANOS: i64 = 2 * SECOND;
/// A pass that takes longer is repeated, so that less is left for the pause.
const SHORT_PASS: Duration = Duration::from_secs(5);
const MAX_LIVE_PASSES: usize = 5;

pub(in crate::repository) struct Capture {
    packer: Packer,
    lanes: Vec<Lane>,
    parts: Vec<Result<Part>>,
    is_staged: bool,
}

/// The state of one volume.
struct Part {
    draft: Draft,
    work_dir: PathBuf,
    max_pause: Duration,
    spool: Spool,
    /// The volume in a snapshot of its file system.
    snapshot: Option<File>,
}

impl Repository {
    pub(crate) fn begin_capture(&mut self, volumes: &[Volume]) -> Result<usize> {
        self.capture = None;
        let (packer, lanes) = self.packer()?;
        let parts = volumes.iter().map(|volume| self.part(volume, &packer)).collect();
        let mut capture = Capture { packer, lanes, parts, is_staged: false };
        let mut previous = Duration::MAX;
        for _ in 0..MAX_LIVE_PASSES {
            let started = clock::monotonic();
            capture.advance(Part::live_pass)?;
            let elapsed = started.elapsed();
            // Each pass uploads the changes of a busy database again.
            if elapsed < SHORT_PASS || elapsed > previous / 2 {
                break;
            }
            previous = elapsed;
        }
        Ok(self.capture.insert(capture).parts.iter().flatten().count())
    }

    pub(crate) fn stage_capture(&mut self) -> Result<()> {
        let mut capture = self.take_capture(false)?;
        capture.advance(Part::stage)?;
        self.capture = Some(Capture { is_staged: true, ..capture });
        Ok(())
    }

    pub(crate) fn finish_capture(&mut self) -> Result<Vec<Result<Captured>>> {
        let Capture { packer, mut lanes, parts, .. } = self.take_capture(true)?;
        let mut results = Vec::new();
        for part in parts {
            results.push(part.and_then(|part| part.finish(&packer, &mut lanes)));
            packer.flush(&mut lanes)?;
        }
        Ok(results)
    }

    fn take_capture(&mut self, is_staged: bool) -> Result<Capture> {
        self.capture.take().filter(|it| it.is_staged == is_staged).ok_or_else(|| {
            EngineError::new(
                Failure::Invalid,
                "invalid step: expected begin, stage and then finish",
            )
        })
    }

    fn part(&self, volume: &Volume, packer: &Packer) -> Result<Part> {
        let mut root = Root::new(&volume.path, volume.is_file, Times::Own);
        (root.excludes, root.skips_mounts) = (Some(Excludes::kept(volume.excluded.clone())), true);
        if !volume.is_read_only && !kernel::has_reliable_times(&root.open()?) {
            root.times = Times::Ignored;
        }
        Ok(Part {
            draft: Draft::new(&volume.label, root, self.parent(&volume.label), packer)?,
            work_dir: volume.work_dir.clone(),
            max_pause: if volume.is_read_only { Duration::MAX } else { volume.max_pause },
            spool: Spool::new(&volume.work_dir),
            snapshot: None,
        })
    }
}

impl Capture {
    /// Applies `step` to each volume that has not failed. Fails if the repository does.
    fn advance(&mut self, step: fn(&mut Part, &Packer, &mut [Lane]) -> Result<()>) -> Result<()> {
        for slot in &mut self.parts {
            if let Ok(part) = slot
                && let Err(error) = step(part, &self.packer, &mut self.lanes)
            {
                *slot = Err(error);
            }
            self.packer.store.status()?;
        }
        Ok(())
    }
}

impl Part {
    fn live_pass(&mut self, packer: &Packer, lanes: &mut [Lane]) -> Result<()> {
        let dir = self.draft.open()?;
        let pass = Pass { settle_nanos: Some(SETTLE_NANOS), ..Pass::default() };
        // The first attempt may spend its time on uploads. The second does the work of the pause.
        for _ in 0..2 {
            let started = clock::monotonic();
            self.draft.pass(packer, lanes, &dir, pass)?;
            if self.draft.root.times != Times::Ignored || started.elapsed() < self.max_pause {
                return Ok(());
            }
        }
        let path = &self.draft.root.path;
        let cause = format!(
            "the file times of {} may miss a write, and reading all files exceeds a pause of {} s",
            FileSystem::of(path).map_err(|error| unreadable(path, &error))?,
            self.max_pause.as_secs()
        );
        Err(EngineError::local(format!("save `{}`", path.display()), cause)
            .with_hint("set the job's meta `stead_backup = \"live\"` to read it without a pause"))
    }

    fn stage(&mut self, packer: &Packer, lanes: &mut [Lane]) -> Result<()> {
        let (dir, model) = (self.draft.open()?, &self.draft.model);
        // A snapshot shows empty directories in the place of nested subvolumes and mounts.
        if !model.spans_devices && model.mounts.is_empty() {
            self.snapshot = fs_snapshot::create(&dir, &self.work_dir).ok();
        }
        if self.snapshot.is_some() {
            return Ok(());
        }
        self.draft.last_pass(packer, lanes, Some(&self.spool))
    }

    fn finish(self, packer: &Packer, lanes: &mut [Lane]) -> Result<Captured> {
        let Self { mut draft, spool, snapshot, .. } = self;
        let mut method = if draft.reflinks.is_empty() { Method::Copy } else { Method::Reflinks };
        if let Some(dir) = snapshot {
            method = Method::Snapshot;
            draft.pass(packer, lanes, &dir, Pass { is_last: true, ..Pass::default() })?;
            if draft.model.spans_devices {
                let error = std::io::Error::other("a subvolume was created during the backup");
                return Err(unreadable(&draft.root.path, &error).with_hint("run the backup again"));
            }
        }
        let staged_bytes = draft.upload_staged(packer, lanes, &spool)?;
        let (mounts, unstable) = (std::mem::take(&mut draft.model.mounts), draft.unstable.take());
        Ok(Captured { saved: draft.write(packer, lanes)?, method, staged_bytes, mounts, unstable })
    }
}
