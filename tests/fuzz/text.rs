//! Fuzzes the decoding of text files and the parsers of environment files and of login. A value that
//! is quoted as JSON must be read back unchanged.
#![no_main]

use libfuzzer_sys::fuzz_target;
use stead_sys::text;
use stead_template::environment::{self, Options};

fuzz_target!(|bytes: &[u8]| {
    let Ok(text) = text::normalize(bytes) else { return };
    assert!(!text::escape_controls(&text, &[]).contains(char::is_control));
    stead_login::fuzz::parse(&text);
    let secrets: Vec<&str> = text.split('=').take(4).collect();
    for is_lenient in [false, true] {
        drop(environment::parse_with(&text, Options { secrets: &secrets, is_lenient }));
    }
    if !text.contains('\0') {
        let parsed = environment::parse(&format!("A={}", serde_json::json!(text)));
        assert_eq!(parsed, Ok(vec![("A".to_owned(), text)]));
    }
});
