//! Automatic image updates. [`feature`] finds them, and proposes each to the crate `change`.
//!
//! - [`policy`] reads a task's `meta` keys, with [`version`] for tags and [`window`] for times.
//! - [`status`] decides from a registry check whether and when an image is replaced. `candidates`
//!   tracks the age of new images, and `companions` keeps the images of one application together.
//! - `range` decides whether the tags that a task follows have stopped getting images.
//! - [`spec`] writes digests into a job, and keeps them when the job file is submitted again.
//! - `hold` decides whether a submission asks for new code instead.
//! - [`health`] decides whether a deployed update works.
//! - [`record`] has the journal of the update in progress, and the history of a job.

pub use stead_operation::health;

mod candidates;
mod companions;
pub mod feature;
mod hold;
pub mod policy;
mod range;
pub mod record;
pub mod spec;
pub mod status;
#[cfg(test)]
mod tests;

pub use stead_model::update_policy::{version, window};

/// Runs every parser of this crate on `text`, for the fuzzer.
pub fn fuzz(text: &str) {
    for key in policy::KEYS {
        assert_ne!(policy::check_value(key, text), Err(""));
    }
    if let Ok(window) = text.parse::<window::Window>() {
        let now = stead_model::Timestamp(1_800_000_000_000_000_000);
        assert!(window.next_open(now) >= now);
    }
    if let Some(image) = spec::ImageName::parse(text) {
        let tags: Vec<String> = text.split(':').map(str::to_owned).collect();
        let newest = version::newest(image.tag, &tags, &version::Follow::Major);
        assert_ne!(newest, Some(image.tag));
    }
}
