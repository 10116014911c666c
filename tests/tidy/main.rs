//! Checks of the source tree that Cargo and clippy do not make: purity, layering inside a crate,
//! unused dependencies, file length, and files that no test uses.
#![expect(clippy::unwrap_used, reason = "an unreadable source tree fails the test")]

mod dependencies;
mod escaping;
mod hints;
mod layering;
mod layout;
mod purity;
mod source;

fn assert_none(problems: &[String]) {
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
}
