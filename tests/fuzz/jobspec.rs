//! Fuzzes the parsers for HCL, HCL's JSON syntax, API JSON, volume specifications and agent
//! configurations in HCL 1. Every HCL error must have a location.

use stead_jobspec::{Inputs, NoFiles, Source};

pub(crate) fn run(text: &str) {
    let source = Source::new("fuzz.hcl", text);
    match stead_jobspec::parse(&source, &Inputs::default(), &NoFiles) {
        Ok(_) => {}
        Err(error) => {
            let text = error.to_string();
            // As in Nomad, a missing job block has no location.
            let has_location = text.contains("fuzz.hcl:") || text.starts_with("<nil>: Missing");
            assert!(has_location, "error without a location: {text}");
        }
    }
    if let Err(error) = stead_jobspec::parse_volume(&source) {
        let is_too_large = text.len() > stead_jobspec::MAX_VOLUME_SOURCE;
        assert!(is_too_large || error.to_string().contains("fuzz.hcl:"), "no location: {error}");
    }
    if let Err((offset, _)) = stead_jobspec::agent_config::parse(text) {
        assert!(text.is_char_boundary(offset), "the error is outside of the text");
    }
    drop(stead_jobspec::parse_api_json(&source, &Inputs::default()));
}
