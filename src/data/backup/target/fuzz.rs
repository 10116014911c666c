//! Entry point for the fuzzer and the property tests.

use super::location::Location;

/// Parses `text` as a target URL, a credentials file, a path in a volume, a pack header and a dump
/// command. Panics if a URL changes its meaning when it is stored, or could pass an option to `ssh`.
pub fn check(text: &str) {
    drop(crate::loader::Loader::of(text).map(|it| it.adapt(text.as_bytes())));
    crate::repository::fuzz_header(text.as_bytes());
    crate::browse::fuzz(text);
    drop(crate::loader::Loader::of(text).map(|it| it.adapt(text.as_bytes())));
    drop(super::access::parse_credentials(text, "default"));
    let Ok(location) = Location::parse(text, None) else { return };
    assert_eq!(Location::parse(&location.to_string(), None).as_ref(), Ok(&location));
    if let Location::Sftp(at) = location {
        for argument in [at.user, at.host] {
            assert!(!argument.starts_with('-') && !argument.contains([' ', '%', '$', '"', '=']));
        }
    }
}
