//! Decides when a good copy has lost so much that its predecessor is kept too, and when the operator
//! gets a notice. Neither fails a backup.
//!
//! Pure: no I/O, clock or randomness.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::details::{Document, Doubt, Level};
use crate::manifest::Manifest;

/// Days for which the copy before a loss is kept.
pub(crate) const KEEP_DAYS: i64 = 180;
/// Copies of one item that are kept.
const MAX_DOUBTS: usize = 3;
/// The smallest loss of files that counts, if it is also a third of them.
const MANY_FILES: u64 = 10;
/// The same for files that only one backup has held, as it holds those of an inbox.
const MANY_NEW_FILES: u64 = 100;
/// A loss of this many files counts if it is a tenth of them.
const VERY_MANY_FILES: u64 = 1000;
/// The smallest size of which the loss of half counts.
const MIN_BYTES: u64 = 512;

/// The last words of the names of files and directories that programs remove in their normal work.
/// The case matters, because people have folders such as `Journal` and `INBOX`.
const TRANSIENT_WORDS: &str = "Cache Logs binlog cache caches consume inbox incoming incomplete journal \
    lock log logs outbox pid queue queues sessions shm spool temp thumbnails thumbs tmp transcodes wal";

/// A number of files with their size.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Size {
    pub files: u64,
    pub bytes: u64,
}

/// The files of two consecutive copies that are not transient.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Census {
    pub before: Size,
    pub after: Size,
    /// The number of vanished files that the copy before both also has, if there is one.
    pub settled: Option<u64>,
}

impl Size {
    /// Returns whether totals that include transient files call for a [`Census`].
    pub(crate) fn may_have_lost(self, after: Self) -> bool {
        self.files.saturating_sub(after.files) >= MANY_FILES.min(self.files.div_ceil(3)).max(1)
            || self.has_halved(after)
    }

    fn has_halved(self, after: Self) -> bool {
        after.bytes < self.bytes.div_ceil(2) && (after.bytes == 0 || self.bytes >= MIN_BYTES)
    }
}

impl Census {
    /// A renamed file is not lost.
    pub(crate) fn lost(self) -> u64 {
        self.before.files.saturating_sub(self.after.files)
    }

    fn is_many(self, lost: u64, least: u64) -> bool {
        lost >= least.max(self.before.files.div_ceil(3))
            || lost >= VERY_MANY_FILES.max(self.before.files / 10)
    }

    /// Returns whether the earlier copy is kept.
    pub(crate) fn is_doubtful(self) -> bool {
        self.is_many(self.lost(), MANY_FILES) || self.before.has_halved(self.after)
    }

    /// Rates a doubtful loss. `sizes` are those of the item's earlier copies, newest first.
    /// `is_repeated` if the item has had a notice.
    pub(crate) fn level(self, sizes: &[u64], is_repeated: bool) -> Level {
        let settled = self.settled.unwrap_or(u64::MAX).min(self.lost());
        // An inbox has been emptied before.
        if is_repeated || sizes.windows(2).any(|pair| pair[0] < pair[1] / 2) {
            let quiet = if settled == 0 && self.lost() > 0 { Level::Kept } else { Level::Shown };
            return if self.is_many(settled, MANY_NEW_FILES) { Level::Reported } else { quiet };
        }
        let is_wiped =
            self.after.files == 0 && self.settled == Some(self.before.files) && !sizes.contains(&0);
        let is_notable = self.is_many(settled, if is_wiped { 1 } else { MANY_FILES })
            || self.is_many(self.lost(), MANY_NEW_FILES);
        if is_notable { Level::Reported } else { Level::Shown }
    }
}

/// Returns whether the last component of `path` names logs, a cache or a queue.
pub(crate) fn is_transient(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    // Rotation adds a number, a date or a compression.
    let word = name
        .rsplit(|c: char| !c.is_ascii_alphabetic())
        .find(|it| !matches!(*it, "" | "gz" | "zst"));
    let is_listed = word.is_some_and(|word| TRANSIENT_WORDS.split(' ').any(|it| it == word));
    // Git packs its loose objects.
    let is_loose = name.len() == 2
        && path.parent().is_some_and(|it| it.to_string_lossy().ends_with(".git/objects"));
    is_listed || is_loose
}

/// Returns the doubts of the previous backup that still apply to `backup`.
pub(crate) fn carry(previous: &[Doubt], backup: &Manifest, accepted: &[Document]) -> Vec<Doubt> {
    let applies = |doubt: &&Doubt| {
        let is_accepted = accepted.iter().map(|it| &it.manifest).any(|it| {
            (it.started, it.index) > (doubt.started, doubt.index)
                && it.items.iter().any(|item| doubt.is_about(item))
        });
        let has_refilled =
            backup.saved().any(|it| doubt.is_about(it) && it.size_bytes >= doubt.copy.size_bytes);
        !is_accepted
            && (doubt.level == Level::Reported || !has_refilled)
            && backup.started - doubt.found < KEEP_DAYS * 86_400
    };
    previous.iter().filter(applies).cloned().collect()
}

/// Adds a doubt. Beyond the limit, drops the item's smallest copy, and a reported one last.
pub(crate) fn add(doubts: &mut Vec<Doubt>, new: Doubt) {
    let own: Vec<_> = doubts.iter().enumerate().filter(|(_, it)| it.is_about(&new.copy)).collect();
    let least = own.iter().min_by_key(|(_, it)| (it.level, it.copy.size_bytes));
    if let Some(&(index, _)) = least.filter(|_| own.len() >= MAX_DOUBTS) {
        doubts.remove(index);
    }
    doubts.push(new);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{Item, Status};

    #[test]
    fn only_the_loss_of_many_lasting_files_is_reported() {
        for (before, after, settled, expected) in [
            (90, 50, None, (true, true)),
            (90, 70, Some(20), (false, false)),
            (3, 0, Some(3), (true, true)),
            (1, 0, None, (true, false)),
            (40, 0, Some(0), (true, false)),
            (400, 0, Some(0), (true, true)),
            (40, 40, Some(40), (false, false)),
            (90_000, 70_000, Some(20_000), (true, true)),
        ] {
            let [before, after] = [before, after].map(|files| Size { files, bytes: files << 10 });
            let census = Census { before, after, settled };
            assert_eq!(
                (census.is_doubtful(), census.level(&[], false) == Level::Reported),
                expected,
                "{census:?}"
            );
            assert!(before.may_have_lost(after) || !expected.0);
            assert!(census.level(&[9, 0, 9], false) < Level::Reported || before.files > 400);
        }
    }

    #[test]
    fn logs_caches_and_inboxes_are_transient() {
        for path in
            "app.db-wal pg_wal a.log.2.gz binlog.000012 paperless_consume .Cache r.git/objects/a1"
                .split(' ')
        {
            assert!(is_transient(Path::new(path)), "{path}");
        }
        for path in "app.db blog catalog cache_data mail/INBOX 2024 objects/a1 log.jpg".split(' ') {
            assert!(!is_transient(Path::new(path)), "{path}");
        }
    }

    #[test]
    fn a_doubt_ends_with_its_time_and_an_unreported_one_also_when_the_data_is_back() {
        let backup = |day: i64, size_bytes| {
            let items = vec![Item { status: Status::Saved, size_bytes, ..Item::default() }];
            Manifest { started: day * 86_400, items, ..Manifest::default() }
        };
        let full = backup(0, 900);
        let doubts =
            [Level::Shown, Level::Reported].map(|it| Doubt::new(&full, &full.items[0], 0, it));
        for (day, bytes, left) in [(KEEP_DAYS - 1, 1, 2), (1, 900, 1), (KEEP_DAYS, 1, 0)] {
            assert_eq!(carry(&doubts, &backup(day, bytes), &[]).len(), left);
        }
    }
}
