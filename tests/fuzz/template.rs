//! Fuzzes template rendering. Errors must have a location, and output must be bounded and
//! deterministic.
#![no_main]

use std::collections::{BTreeMap, BTreeSet};

use libfuzzer_sys::fuzz_target;
use stead_model::{ServiceRegistration, Timestamp, Variable, VariableMetadata};
use stead_template::go::Limits;
use stead_template::data_source::InterfaceAddress;
use stead_template::{Answer, Known, Place, Settings, render};

/// Data source with one value of each kind; variable listings stay pending.
struct World;

impl Known for World {
    fn environment(&self, name: &str) -> Option<String> {
        (name.len() % 2 == 0).then(|| "a b=c".to_owned())
    }

    fn addresses(&self) -> Answer<Vec<InterfaceAddress>> {
        let address = |address: &str, flags| InterfaceAddress {
            interface: "eth0".to_owned(),
            address: address.parse().unwrap(),
            prefix: 24,
            flags,
            is_default: true,
        };
        Answer::Known(vec![address("192.0.2.1", vec!["up"]), address("fe80::1", Vec::new())])
    }

    fn file(&self, path: &str) -> Answer<Vec<u8>> {
        if path.contains('/') { Answer::Failed("no".to_owned()) } else { Answer::Known(vec![0xff]) }
    }

    fn service(&self, name: &str, _: Option<&str>) -> Answer<Vec<ServiceRegistration>> {
        let one = |port| ServiceRegistration {
            service_name: name.to_owned(),
            address: "192.0.2.1".to_owned(),
            port,
            ..ServiceRegistration::default()
        };
        Answer::Known((1..4).map(one).collect())
    }

    fn services(&self, _: Option<&str>) -> Answer<BTreeMap<String, BTreeSet<String>>> {
        Answer::Known(BTreeMap::from([("web".to_owned(), BTreeSet::from(["a".to_owned()]))]))
    }

    fn variable(&self, _: &Place) -> Answer<Option<Variable>> {
        Answer::Known(Some(Variable::default()))
    }

    fn variables(&self, _: &Place) -> Answer<Vec<VariableMetadata>> {
        Answer::NotYet
    }
}

fuzz_target!(|text: &str| {
    let settings = Settings {
        limits: Limits { steps: 20_000, output: 100_000 },
        ..Settings::new(Timestamp(1_800_000_000_000_000_000), [7; 32])
    };
    let rendered = render("fuzz", text, &settings, &World);
    match &rendered.output {
        Ok(output) => assert!(output.len() <= 100_000),
        Err(error) => assert!(error.to_string().contains("fuzz:"), "error without a location: {error}"),
    }
    assert_eq!(rendered, render("fuzz", text, &settings, &World));
});
