//! Alerts, from the events of a real agent to the servers that receive them. The tests with several
//! hosts are in `agent::alerts`.

mod channels;
mod jobs;
mod outages;
pub(crate) mod receiver;
mod replies;
