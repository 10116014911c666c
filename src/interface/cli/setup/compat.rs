//! The released interface, in which [`Host::setup`] gets only [`Args`] and queries the
//! other flags. stead itself passes a [`Request`].

use std::path::Path;
use std::process::ExitCode;
use std::sync::OnceLock;

use super::{Args, Request};
use crate::Host;
use crate::exit::Failure;

static UI_HOST: OnceLock<String> = OnceLock::new();
static GROW: OnceLock<bool> = OnceLock::new();

impl<'a> From<&'a Args> for Request<'a> {
    fn from(args: &'a Args) -> Self {
        Self { args, ui_host: ui_host(), grow: GROW.get() == Some(&true) }
    }
}

/// Runs the command line `args` (program name first) and returns its exit code.
pub fn run_with(host: &Host, args: impl IntoIterator<Item = String>) -> ExitCode {
    crate::run(host, args.into_iter().collect(), &|request| {
        if let Some(name) = request.ui_host {
            UI_HOST.get_or_init(|| name.to_owned());
        }
        GROW.get_or_init(|| request.grow);
        (host.setup)(request.args)
    })
}

/// Returns the validated value of `-ui-host`.
pub fn ui_host() -> Option<&'static str> {
    UI_HOST.get().map(String::as_str)
}

/// Calls [`await_membership`](super::await_membership) with the value of `-grow`.
pub fn finish_server_join(socket: &Path) -> Result<(), Failure> {
    super::await_membership(socket, GROW.get() == Some(&true))
}
