//! A service that runs one digest, whichever image its tag has now.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_model::image_pin::Pin;
use stead_view::short_image;

/// The event that has started a [`Hold`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    Update,
    Rollback,
    Undo,
    /// A restore, a move, or a change that is no longer recorded.
    #[default]
    Other,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Hold {
    pub pin: Pin,
    pub cause: Cause,
    /// Whether a user has pulled or loaded another image of the tag since. The next `up` installs it.
    pub is_pulled: bool,
}

impl Hold {
    pub fn has_digest(&self) -> bool {
        self.pin.image.contains('@')
    }

    pub fn describe(&self) -> String {
        let cause = match self.cause {
            _ if !self.has_digest() => "an update has chosen that tag",
            Cause::Update => "an update has installed it",
            Cause::Rollback => "a failed change was rolled back to it",
            Cause::Undo => "an undo has returned to it",
            Cause::Other => "it wrote the data before a restore, a move or an earlier change",
        };
        format!("{} is held at {}, because {cause}", self.pin.task, short_image(&self.pin.image))
    }
}
