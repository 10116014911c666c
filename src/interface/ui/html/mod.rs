//! The layout and the components that pages are built from.
//!
//! `maud` escapes every value. `PreEscaped` and `style` attributes are not used anywhere.

mod action;
pub(crate) mod bidi;
mod components;
pub(crate) mod diff;
pub(crate) mod editor;
pub(crate) mod format;
mod icon;
pub(crate) mod layout;
mod page;
mod pager;
mod status;

pub(crate) use action::{Action, dialog, field, open_dialog};
pub(crate) use components::{
    card, card_with, code, command, copy, empty, external_link, facts, link_button, meter, notice,
    search_box, segments, stat, table,
};
pub(crate) use diff::job_diff;
pub(crate) use editor::{Problem, editor, problems, source_view};
pub(crate) use icon::Icon;
pub(crate) use page::{Page, Section, Tab};
pub(crate) use pager::paginate;
pub(crate) use status::{Tone, badge, status};
