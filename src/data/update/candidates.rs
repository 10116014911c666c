//! The images that wait for a task's minimum age.
//!
//! A newer image starts the wait again, because it may replace a bad one. An image that is rebuilt
//! more often would then never be deployed, so a replaced build qualifies at twice the minimum age.
//! A single replacement always qualifies before the build that it replaced.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_model::{Nanos, Timestamp};

use crate::version;

/// An image that a check has found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Candidate {
    pub tag: String,
    pub digest: String,
    /// ID of the image for the task's platform. Empty from a node that runs 0.2.0.
    pub image_id: String,
    pub first_seen: Timestamp,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Candidates {
    pub newest: Option<Candidate>,
    /// The last replaced image that had reached the minimum age, or else the first replaced one.
    replaced: Option<Candidate>,
}

impl Candidates {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Candidate> {
        self.newest.iter().chain(&self.replaced)
    }

    /// Records the newest image. `withdrawn` are the digests that the registry has deleted.
    pub(crate) fn observe(&mut self, mut found: Candidate, withdrawn: &[String], min_age: Nanos) {
        let is_same = |known: &mut Candidate| {
            known.tag == found.tag
                && (known.digest == found.digest
                    || (!found.image_id.is_empty() && known.image_id == found.image_id))
        };
        if let Some(known) = self.newest.take_if(is_same).or_else(|| self.replaced.take_if(is_same))
        {
            found.first_seen = known.first_seen;
            // The record of rejected and reported images has the first digest.
            if !withdrawn.contains(&known.digest) {
                found.digest = known.digest;
            }
        } else if let Some(last) = self.newest.take()
            && (self.replaced.is_none() || last.first_seen.plus(min_age) <= found.first_seen)
        {
            self.replaced = Some(last);
        }
        self.replaced.take_if(|it| {
            // A node that reports no image ID reports no withdrawals either.
            found.image_id.is_empty()
                || withdrawn.contains(&it.digest)
                || version::is_newer(&it.tag, &found.tag)
        });
        self.newest = Some(found);
    }

    /// Removes a replaced image that was rolled back, so that the next one takes its place.
    pub(crate) fn reject(&mut self, tried: &[String]) {
        self.replaced.take_if(|it| tried.contains(&it.digest));
    }

    /// Returns the replaced image, if it is deployed in place of the newest one.
    pub(crate) fn overdue(&self, min_age: Nanos, now: Timestamp) -> Option<&Candidate> {
        self.newest.as_ref().filter(|it| it.first_seen.plus(min_age) > now)?;
        self.replaced.as_ref().filter(|it| it.first_seen.plus(min_age).plus(min_age) <= now)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const AGE: Nanos = Nanos(100);

    fn image(id: &str, time: i64) -> Candidate {
        let (digest, first_seen) = (format!("{id}{time}"), Timestamp(time));
        Candidate { tag: "1".into(), digest, image_id: id.into(), first_seen }
    }

    fn after(builds: &[(&str, i64)]) -> Candidates {
        let mut all = Candidates::default();
        for (id, time) in builds {
            all.observe(image(id, *time), &[], AGE);
        }
        all
    }

    #[test]
    fn a_new_index_keeps_the_age_and_the_digest_of_its_image() {
        let mut all = after(&[("a", 0), ("a", 50)]);
        assert_eq!(all, after(&[("a", 0)]));
        all.observe(image("a", 60), &["a0".into()], AGE);
        assert_eq!(all.newest, Some(Candidate { digest: "a60".into(), ..image("a", 0) }));
    }

    #[test]
    fn a_fixed_withdrawn_or_rejected_build_is_never_overdue() {
        let fixed = after(&[("bad", 0), ("fix", 99)]);
        assert!((99..999).all(|now| fixed.overdue(AGE, Timestamp(now)).is_none()));
        assert_eq!(after(&[("a", 0), ("bad", 10), ("a", 20)]), after(&[("a", 0)]));
        let mut all = after(&[("a", 0), ("b", 90), ("c", 180)]);
        assert_eq!(all.overdue(AGE, Timestamp(200)), Some(&image("a", 0)));
        let mut rejected = all.clone();
        rejected.reject(&["a0".into()]);
        all.observe(image("c", 190), &["a0".into()], AGE);
        assert_eq!((all.overdue(AGE, Timestamp(200)), &all), (None, &rejected));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn frequent_builds_qualify_at_twice_the_age(gaps in prop::collection::vec(1..AGE.0, 1..30)) {
            let (mut all, mut now) = (after(&[("first", 0)]), 0);
            for gap in gaps {
                now += gap;
                all.observe(image(&now.to_string(), now), &[], AGE);
                prop_assert_eq!(all.overdue(AGE, Timestamp(now)).is_some(), now >= 2 * AGE.0);
            }
        }
    }
}
