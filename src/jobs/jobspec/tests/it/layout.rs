//! Formatting must match `hclwrite.Format` v2.25.0, which produced `laid_out.hcl` from
//! `written.hcl`.

use stead_jobspec::{Source, formatted};

fn format_text(text: &str) -> String {
    formatted(&Source::new("job.hcl", text.as_bytes().to_vec())).unwrap()
}

#[test]
fn output_matches_hclwrite() {
    let (written, expected) = (include_str!("written.hcl"), include_str!("laid_out.hcl"));
    let actual = format_text(written);
    for (actual, expected) in actual.lines().zip(expected.lines()) {
        assert_eq!(actual, expected);
    }
    assert_eq!(actual, expected);
    assert_eq!(format_text(expected), expected, "formatting must be idempotent");
}

#[test]
fn invalid_hcl_is_rejected_and_json_is_unchanged() {
    let text = "job \"a\" {\n  group =\n}\n";
    let error = formatted(&Source::new("job.hcl", text.as_bytes().to_vec())).unwrap_err();
    assert!(error.to_string().contains("job.hcl:2"), "{error}");
    let json = "{ \"job\" : {} }";
    assert_eq!(format_text(json), json);
}
