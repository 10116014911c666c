//! A terminal in a task, for a command or an action. The agent emulates the terminal, and the browser shows its rows.
//!
//! ```text
//! browser ──keys, size──▶ socket ──▶ relay ──stdin──▶ exec ──▶ the API's exec route ──▶ task
//!         ◀──changed rows────────── screen ◀──stdout──┘
//! ```
//!
//! | direction | WebSocket message | meaning |
//! |---|---|---|
//! | to the agent | `{csrf, task, command, cols, rows}` | Starts the command. Must be the first. |
//! | to the agent | `{csrf, task, action, allocation, cols, rows}` | The same for an action |
//! | to the agent | binary | Input |
//! | to the agent | `{cols, rows}` | Resizes the terminal |
//! | to the agent | `ack` | The last frame is drawn, and the next may be sent |
//! | to the browser | `{rows, …}` | A frame; see `screen` |
//! | to the browser | `{exit}` or `{error}` | The last message |

mod actions;
mod command;
mod exec;
mod page;
mod relay;
pub(crate) mod screen;
mod socket;

use crate::route::{Route, page, raw};

pub(super) const ROUTES: &[Route] = &[
    page!("allocations/*/terminal", page::show),
    raw!("allocations/*/terminal/socket", socket::upgrade),
    page!("projects/*/shell", page::of_project),
    page!("jobs/*/actions", actions::show),
    raw!("jobs/*/actions/socket", socket::upgrade_for_action),
    // Nomad's paths: the job, the group and the task.
    raw!("exec/*", page::redirect),
    raw!("exec/*/*", page::redirect),
    raw!("exec/*/*/*", page::redirect),
];
