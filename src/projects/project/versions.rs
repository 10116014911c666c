//! The facts about a project's versions that a change needs. Internal, with no stable API.

use serde_json::json;
use stead_compose::record::Source;
use stead_http::node_api::NodeApiResult;
use stead_model::Job;
use stead_plan::point::Image;

use crate::store::Blob;
use crate::{Entry, Record, images, points};

/// Time for which a snapshot stays in the trash.
const SNAPSHOT_SECONDS: i64 = 7 * 86_400;

#[doc(hidden)]
impl Record {
    /// Returns the versions, oldest first, also those of a deleted project.
    pub fn entries(&self) -> &[Entry] {
        if self.is_orphan() { &[] } else { &self.head.entries }
    }

    /// Whether a release after 0.3.0 has created the project.
    pub fn holds_risks(&self) -> bool {
        self.head.holds_risks
    }

    /// Returns the project's job as it last was, and stopped.
    pub fn last_job(&self) -> NodeApiResult<Option<Job>> {
        let copy = self.head.job.as_ref().filter(|_| !self.entries().is_empty());
        copy.map(|it| Ok(Job { stop: true, ..self.load(it)? })).transpose()
    }

    /// Returns the images that a version ran, as far as they are known.
    pub fn images(&self, entry: &Entry) -> NodeApiResult<Vec<Image>> {
        match &entry.images {
            Some(blob) => self.load(blob),
            None => images::before_restore(self, entry.version.number),
        }
    }

    pub(crate) async fn write_images(&self, images: &[Image]) -> NodeApiResult<Blob> {
        self.write(json!(images), self.head.entries.last().and_then(|it| it.images.as_ref())).await
    }

    /// Completes the last version with the images that it has run.
    pub async fn note_images(&mut self, images: &[Image]) -> NodeApiResult<()> {
        let blob = Some(self.write_images(images).await?);
        let Some(last) = self.head.entries.last_mut().filter(|it| it.images != blob) else {
            return Ok(());
        };
        last.images = blob;
        self.save().await
    }

    /// Marks the version that a step has installed, so that an undo skips it.
    pub async fn note_failure(&mut self, step: &str) -> NodeApiResult<()> {
        let Some(entry) = self.head.entries.iter_mut().find(|it| it.step == step && !it.has_failed)
        else {
            return Ok(());
        };
        entry.has_failed = true;
        self.save().await
    }

    /// Marks the current version, whose failure no change has judged.
    pub async fn note_current_failure(&mut self) -> NodeApiResult<()> {
        let Some(entry) = self.head.entries.last_mut().filter(|it| !it.has_failed) else {
            return Ok(());
        };
        entry.has_failed = true;
        self.save().await
    }

    /// Returns the versions that only repeat the one before them, as after `down` and `up`.
    pub fn repeats(&self) -> Vec<u64> {
        let pairs = self.entries().iter().zip(self.entries().iter().skip(1));
        let same = pairs.filter(|(old, new)| {
            new.step.is_empty()
                && (&old.files, &old.rest, &old.images) == (&new.files, &new.rest, &new.images)
                && old.access == new.access
        });
        same.map(|(_, new)| new.version.number).collect()
    }

    /// Returns the commit of a version, or an empty string.
    pub fn commit_of(&self, entry: &Entry) -> NodeApiResult<String> {
        Ok(if let Source::Git { commit, .. } = self.source(entry)? {
            commit
        } else {
            String::new()
        })
    }

    /// Returns the versions whose files and builds stay on the node for an undo: the last one of
    /// another commit, and those with a recent snapshot.
    pub fn retained(&self) -> NodeApiResult<Vec<&Entry>> {
        let mut points = points::of(&self.store, &self.key)?;
        points.retain(|it| {
            !it.has_failed && stead_feature::now() - it.time / 1_000_000_000 < SNAPSHOT_SECONDS
        });
        let (mut commits, mut found) = (Vec::new(), Vec::new());
        for entry in self.entries().iter().rev().filter(|it| !it.has_failed) {
            commits.push(self.commit_of(entry)?);
            commits.dedup();
            let has_point = points.iter().any(|it| it.version == entry.version.number);
            // 0.3.0 has kept only the current commit.
            found.extend(
                (entry.images.is_some() && (commits.len() <= 2 || has_point)).then_some(entry),
            );
        }
        Ok(found)
    }
}
