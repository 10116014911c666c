//! Formatting must match `hclwrite.Format` v2.25.0, which produced `laid_out.hcl` from
//! `written.hcl`.

use stead_jobspec::{Source, formatted};

fn laid_out(text: &str) -> String {
    formatted(&Source::new("job.hcl", text.as_bytes().to_vec())).unwrap()
}

#[test]
fn files_are_laid_out_as_editors_do_it() {
    let (written, wanted) = (include_str!("written.hcl"), include_str!("laid_out.hcl"));
    let made = laid_out(written);
    for (made, wanted) in made.lines().zip(wanted.lines()) {
        assert_eq!(made, wanted);
    }
    assert_eq!(made, wanted);
    assert_eq!(laid_out(wanted), wanted, "formatting must be idempotent");
}

#[test]
fn what_is_no_hcl_stays_as_it_is() {
    let text = "job \"a\" {\n  group =\n}\n";
    let refused = formatted(&Source::new("job.hcl", text.as_bytes().to_vec())).unwrap_err();
    assert!(refused.to_string().contains("job.hcl:2"), "{refused}");
    let json = "{ \"job\" : {} }";
    assert_eq!(laid_out(json), json);
}
