//! The live logs of an allocation or a job.
//!
//! ```text
//! page ──lists the tasks──▶ logs.js ──▶ logs/history   the lines before a position
//!                                   ──▶ logs/stream    the lines after a position
//!                                   ──▶ logs/download  all bytes
//! ```
//!
//! The agent stores nothing between requests. The browser holds a position for each source, so it
//! resumes on any agent. New allocations reach the script through the page's live updates.

mod ansi;
mod decoder;
mod download;
mod follow;
mod history;
mod lines;
mod page;
mod position;
mod reader;
mod selection;
mod source;

pub(crate) use history::last_lines;
pub use lines::check_log_lines;

use crate::route::{Route, page, raw};

pub(super) const ROUTES: &[Route] = &[
    page!("allocations/*/logs", page::of_alloc),
    page!("jobs/*/logs", page::of_job),
    page!("projects/*/logs", page::of_project),
    raw!("logs/history", history::history),
    raw!("logs/stream", follow::stream),
    raw!("logs/download", download::download),
];
