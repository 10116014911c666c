//! Rewrites JSON into an HCL object expression with the same value.
//!
//! HCL lacks the escapes `\/` and surrogate pairs, treats `${` as an interpolation, and allows
//! newlines only between the entries of an object. Each key stays on its line.
//!
//! Pure: no I/O, clock or randomness.

use std::borrow::Cow;
use std::fmt::Write as _;

use serde::de::IgnoredAny;
use stead_sys::escape::HclString;

/// Rewrites valid JSON. Other text is returned unchanged, for the HCL parser to accept or reject.
pub(super) fn to_hcl(json: &str) -> Cow<'_, str> {
    if serde_json::from_str::<IgnoredAny>(json).is_err() {
        return json.into();
    }
    let mut hcl = String::with_capacity(json.len());
    let (mut rest, mut allows_newline, mut deferred_newlines) = (json, true, 0);
    while let Some(next) = rest.chars().next() {
        let mut length = next.len_utf8();
        match next {
            '"' => {
                let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
                let Some(Ok(string)) = strings.next() else { return json.into() };
                length = strings.byte_offset();
                // As in version 0.1.0, `$${` and `%%{` mean `${` and `%{`.
                let plain = string.replace("$${", "${").replace("%%{", "%{");
                // Writing to a `String` cannot fail.
                write!(hcl, "{}", HclString(&plain)).unwrap_or_default();
                allows_newline = false;
            }
            '\n' if !allows_newline => deferred_newlines += 1,
            '\r' => {}
            '\n' | ' ' | '\t' => hcl.push(next),
            '{' | '[' | ',' => {
                hcl.push(next);
                hcl.push_str(&"\n".repeat(std::mem::take(&mut deferred_newlines)));
                allows_newline = true;
            }
            _ => {
                hcl.push(next);
                allows_newline = false;
            }
        }
        rest = &rest[length..];
    }
    hcl.into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::json;

    use super::super::parse;

    #[test]
    fn all_escapes_and_layouts_are_read_and_keys_keep_their_lines() {
        let text = "\n{ \"name\"\n:\n\"\\ud83c\\udfe0\\/\\b\\f${a}%{b}\"\n, \"client\":\n{\n\"enabled\": true\n}\n}";
        let settings = parse("a.json", text).unwrap();
        let found: Vec<_> = settings.iter().map(|it| (&it.value, it.location.line)).collect();
        assert_eq!(found, [(&json!("🏠/\u{8}\u{c}${a}%{b}"), 2), (&json!(true), 7)]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn any_string_keeps_its_value(name in "[a$%{}\"\\\\/\\x00\\x1b\\x7f\r\n🏠]{0,12}") {
            prop_assume!(!name.contains("$${") && !name.contains("%%{"));
            let settings = parse("a.json", &json!({ "name": name }).to_string()).unwrap();
            prop_assert_eq!(&settings[0].value, &json!(name));
        }
    }
}
