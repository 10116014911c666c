//! `backup restore -all`, which rebuilds a lost server.

use super::restore::Args;
use crate::cli::connection::Connection;
use crate::cli::exit::{Failure, Outcome};

#[derive(Debug, clap::Args)]
pub(super) struct Flags {}

pub(super) async fn run(_: &Args, _: &Connection) -> Outcome {
    Err(Failure::new("restore -all is not implemented"))
}
