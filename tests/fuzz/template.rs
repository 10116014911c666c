//! Fuzzes template rendering. Errors must have a location, and output must be bounded and
//! deterministic.
#![no_main]

use std::collections::{BTreeMap, BTreeSet};

use libfuzzer_sys::fuzz_target;
use stead_model::{ServiceRegistration, Timestamp, Variable, VariableMetadata};
use stead_template::data_source::InterfaceAddress;
use stead_template::go::Limits;
use stead_template::{DataResult, DataSource, Settings, VariablePath, find_addresses, render};

/// Data source with one value of each kind; variable listings stay pending.
struct FixedData;

impl DataSource for FixedData {
    fn environment(&self, name: &str) -> Option<String> {
        name.len().is_multiple_of(2).then(|| "a b=c".to_owned())
    }

    fn addresses(&self) -> DataResult<Vec<InterfaceAddress>> {
        let address = |address: &str, flags| InterfaceAddress {
            interface: "eth0".to_owned(),
            address: address.parse().unwrap(),
            prefix: 24,
            flags,
            is_default: true,
        };
        DataResult::Known(vec![address("192.0.2.1", vec!["up"]), address("fe80::1", Vec::new())])
    }

    fn file(&self, path: &str) -> DataResult<Vec<u8>> {
        if path.contains('/') {
            DataResult::Failed("no".to_owned())
        } else {
            DataResult::Known(vec![0xff])
        }
    }

    fn service(&self, name: &str, _: Option<&str>) -> DataResult<Vec<ServiceRegistration>> {
        let one = |port| ServiceRegistration {
            service_name: name.to_owned(),
            address: "192.0.2.1".to_owned(),
            port,
            ..ServiceRegistration::default()
        };
        DataResult::Known((1..4).map(one).collect())
    }

    fn services(&self, _: Option<&str>) -> DataResult<BTreeMap<String, BTreeSet<String>>> {
        DataResult::Known(BTreeMap::from([("web".to_owned(), BTreeSet::from(["a".to_owned()]))]))
    }

    fn variable(&self, _: &VariablePath) -> DataResult<Option<Variable>> {
        DataResult::Known(Some(Variable::default()))
    }

    fn variables(&self, _: &VariablePath) -> DataResult<Vec<VariableMetadata>> {
        DataResult::NotYet
    }
}

fuzz_target!(|text: &str| {
    if let DataResult::Known(host) = FixedData.addresses() {
        assert_eq!(find_addresses("fuzz", text, &host), find_addresses("fuzz", text, &host));
    }
    let settings = Settings {
        limits: Limits { steps: 20_000, output: 100_000 },
        ..Settings::new(Timestamp(1_800_000_000_000_000_000), [7; 32])
    };
    let rendered = render("fuzz", text, &settings, &FixedData);
    match &rendered.output {
        Ok(output) => assert!(output.len() <= 100_000),
        Err(error) => {
            assert!(error.to_string().contains("fuzz:"), "error without a location: {error}")
        }
    }
    assert_eq!(rendered, render("fuzz", text, &settings, &FixedData));
});
