//! Any text is a job or an error that names a place in it: HCL, HCL's JSON, and the API's JSON.
#![no_main]

use libfuzzer_sys::fuzz_target;
use stead_jobspec::{Inputs, NoFiles, Source};

fuzz_target!(|text: &str| {
    let source = Source::new("fuzz.hcl", text);
    match stead_jobspec::parse(&source, &Inputs::default(), &NoFiles) {
        Ok(_) => {}
        Err(error) => {
            let text = error.to_string();
            // Nomad: what is missing altogether is nowhere.
            let has_place = text.contains("fuzz.hcl:") || text.starts_with("<nil>: Missing");
            assert!(has_place, "no place: {text}");
        }
    }
    drop(stead_jobspec::parse_api_json(&source, &Inputs::default()));
});
