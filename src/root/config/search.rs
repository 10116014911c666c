//! Resolves the `server.search` block. Pure: no I/O, clock or randomness.

use stead_http::SearchLimits;

use super::settings::Settings;

/// An invalid setting gives a warning, because 0.1.0 accepted anything in this block.
pub(super) fn resolve(s: &Settings, warnings: &mut Vec<String>) -> SearchLimits {
    let mut limits = SearchLimits::default();
    for (name, text) in s.strings_below("server.search") {
        let number = |field: &mut usize| {
            let found = text.parse::<usize>().ok().filter(|number| *number > 0);
            found.map(|number| *field = number).ok_or("expected a positive number")
        };
        let result = match name.as_str() {
            "fuzzy_enabled" => {
                let found = text.parse::<bool>().ok();
                found.map(|flag| limits.is_enabled = flag).ok_or("expected true or false")
            }
            "limit_query" => number(&mut limits.max_objects),
            "limit_results" => number(&mut limits.max_matches),
            "min_term_length" => number(&mut limits.min_text_bytes),
            _ => Err("expected fuzzy_enabled, limit_query, limit_results or min_term_length"),
        };
        if let Err(reason) = result {
            let error = s.invalid(&format!("server.search.{name}"), reason);
            warnings.push(format!("{error}; the setting is ignored"));
        }
    }
    limits
}

#[cfg(test)]
mod tests {
    use super::super::syntax;
    use super::*;

    #[test]
    fn valid_settings_apply_and_others_warn() {
        let text = "server {\n search {\n limit_query = 500\n limit_results = \"many\"\n }\n}\n";
        let (mut settings, mut warnings) = (Settings::default(), Vec::new());
        settings.merge(syntax::parse("a.hcl", text).unwrap()).unwrap();
        let limits = resolve(&settings, &mut warnings);
        assert_eq!((limits.max_objects, limits.max_matches), (500, 100));
        assert!(matches!(&warnings[..], [only] if only.contains("a.hcl:4")), "{warnings:?}");
    }
}
