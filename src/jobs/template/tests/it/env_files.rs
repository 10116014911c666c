//! The syntax of environment files, and the secrets that pass through them.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use stead_template::environment::{Options, parse, parse_with};
use stead_template::render;

use super::fixture::{FakeDataSource, default_settings};

fn value(text: &str, options: Options<'_>) -> Result<String, String> {
    parse_with(text, options).map(|mut variables| variables.remove(0).1)
}

#[test]
fn values_follow_nomads_syntax() {
    for (line, expected) in [
        (r#"A="\"\\\/\b\f\n\r\t""#, "\"\\/\u{8}\u{c}\n\r\t"),
        (r#"A="\u0026\u00E9\ud83c\udfe0""#, "&é🏠"),
        ("A=a#b", "a"),
        ("A=é # c", "é"),
        ("A=# c", ""),
        (r#"A="a " # c"#, "a "),
        (r#"A=a' #\n'"b#"\c"#, r"a #\nb#\c"),
        ("export A = a  b ", "a  b"),
        ("export =1", "1"),
    ] {
        assert_eq!(value(line, Options::default()).as_deref(), Ok(expected), "{line}");
    }
}

#[test]
fn invalid_lines_name_the_cause() {
    for (line, expected) in [
        (r#"A="\q""#, "invalid escape sequence"),
        (r#"A="\"#, "incomplete escape sequence"),
        (r#"A="\u12""#, "incomplete hex sequence"),
        (r#"A="\u+123""#, "incomplete hex sequence"),
        (r#"A="\ud83c x""#, "surrogate pair"),
        (r#"A="\ud83c\u0041""#, "surrogate pair"),
        (r#"A="\u0000""#, "NUL"),
        ("A=a\0", "0x00 is an invalid value character"),
        ("A=a\tb", "0x09 is an invalid value character"),
        ("A=a\rB=b", "carriage return"),
        ("# c\rA=a", "carriage return"),
        ("A='a", "unmatched '"),
    ] {
        let error = parse(&format!("\n{line}\n")).unwrap_err();
        assert!(error.starts_with("error on line 2: ") && error.contains(expected), "{error}");
    }
}

#[test]
fn a_byte_order_mark_and_line_endings_make_no_difference() {
    let clean = "# settings\nA=1\n\nB='2'\n";
    assert_eq!(parse(clean).unwrap().len(), 2);
    for ending in ["\n", "\r\n", "\r"] {
        assert_eq!(parse(&format!("\u{feff}{}", clean.replace('\n', ending))), parse(clean));
    }
}

#[test]
fn the_lenient_syntax_is_that_of_the_first_release() {
    let lenient = Options { is_lenient: true, ..Options::default() };
    for (line, expected) in [
        ("A=a#b # c", "a#b"),
        ("A=a\tb", "a\tb"),
        (r#"A="\$\users""#, "$users"),
        (r#"A="\u0026""#, "&"),
    ] {
        assert_eq!(value(line, lenient).as_deref(), Ok(expected), "{line}");
    }
}

#[test]
fn a_secret_keeps_its_hash_sign_and_loses_only_enclosing_quotes() {
    let read = |secret: &str| {
        let options = Options { secrets: &[secret], ..Options::default() };
        value(&format!("A={secret}\nB=1\n"), options)
    };
    assert_eq!(read("#a #b\n").as_deref(), Ok("#a #b"));
    assert_eq!(read("'a b'").as_deref(), Ok("a b"));
    for secret in ["x'y'z", " xyz", "xy\nz=", "x\"yz"] {
        let error = read(secret).unwrap_err();
        assert!(error.contains("toJSON") && !error.contains(secret), "{error}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn any_secret_passes_through_to_json(secret in "[\\x01-\\x7f\u{85}\u{2028}é🏠]{0,20}") {
        let environment = [("S".to_owned(), secret.clone())].into();
        let source = FakeDataSource { environment, ..FakeDataSource::default() };
        let text = render("e", "A={{ env `S` | toJSON }}\n", &default_settings(), &source).output;
        let options = Options { secrets: &[&secret], ..Options::default() };
        prop_assert_eq!(value(&String::from_utf8(text.unwrap()).unwrap(), options), Ok(secret.clone()));
    }

    #[test]
    fn a_verbatim_secret_is_intact_or_rejected(
        secret in "x[a#'\"\\\\ =\nn]{0,8}y",
        quote in "['\"]?",
    ) {
        let options = Options { secrets: &[&secret], ..Options::default() };
        if let Ok(found) = value(&format!("A={quote}{secret}{quote}\n"), options) {
            prop_assert_eq!(found, secret.clone());
        }
    }
}
