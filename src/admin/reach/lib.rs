//! Lists what each job or project could reach if it were taken over, for `stead doctor` and the
//! web UI. It changes nothing, and works only during a request.
//!
//! - `subject`: the tasks of all apps, with the access that their definitions give them.
//! - `feature`: the routes. Each node replaces that access with what its tasks really have.
//! - `own`: the items that follow from one task.
//! - `shared`: the items that involve other apps.
//! - `report`: the response.
//! - `summary`: its short form.

mod control;
pub mod feature;
mod own;
mod report;
mod shared;
mod subject;
pub mod summary;
