//! The routes that only Compose projects use.

use crate::{Ignored, routes};

routes! {
    control_container(id) = PUT "client/allocation/*/container" -> Ignored;
}
