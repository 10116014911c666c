//! Entry point of the fuzzer and the property tests.

use super::{LoadOptions, MemoryFiles, load};

/// Loads `text` as a Compose file, with the text after a form feed as `.env`, and converts it.
/// Panics if a failure has no error, or if the output of `compose config` is not valid YAML.
pub fn check(text: &str) {
    let (compose, dotenv) = text.split_once('\u{c}').unwrap_or((text, ""));
    let options = LoadOptions { directory: "/app".into(), ..LoadOptions::default() };
    let files = MemoryFiles::default().with("/app/.env", dotenv);
    drop((super::mask(compose), super::dotenv_values(dotenv, &options.environment)));
    let skipped = [super::Step::Interpolation, super::Step::Paths];
    drop(super::render(&files.clone().with("/app/compose.yaml", compose), &options, &[], &skipped));
    let loaded = match load(&files.clone().with("/app/compose.yaml", compose), &options) {
        Ok(loaded) => loaded,
        Err(diagnostics) => return assert!(diagnostics.iter().any(crate::Diagnostic::is_error)),
    };
    drop(crate::convert(&loaded.project, &crate::convert::Options::default()));
    if let Err(errors) = load(&files.with("/app/compose.yaml", loaded.to_yaml()), &options) {
        assert!(
            !errors.iter().any(|error| error.message.starts_with("invalid YAML")),
            "{errors:?}"
        );
    }
}
