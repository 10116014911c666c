//! Entry point of the fuzzer and the property tests.

use stead_compose::catalog::{Install, Listing};

use crate::entry::{Entry, Files};
use crate::generator::Generator;
use crate::listing::{Contents, Format};

/// Reads `text` as a list, an entry and a template. Panics if a file leaves the project, or if a
/// risk is not printable.
pub fn check(text: &str) {
    drop(Contents::parse(Format::Dokploy, text.as_bytes()));
    let compose = "services:\n  web: {image: a, volumes: ['${A:-/a}:/a']}".to_owned();
    let template = Files { compose, template: Some(text.to_owned()) };
    for files in [template, Files { compose: text.to_owned(), template: None }] {
        let Ok(entry) = Entry::parse(Listing::default(), files) else { continue };
        let host = if entry.details().needs_domain { "a.test" } else { "" };
        let request =
            Install { name: "a".to_owned(), domain: host.to_owned(), ..Install::default() };
        let Ok(definition) = entry.define(&request, &mut Generator::new([0; 32], 0)) else {
            continue;
        };
        assert!(
            definition
                .files
                .0
                .keys()
                .flat_map(|it| it.split('/'))
                .all(|it| !matches!(it, "" | ".."))
        );
        let found = crate::risks::examine("a", &definition, host).unwrap_or_default();
        assert!(found.risks.iter().all(|risk| !risk.detail.contains(char::is_control)));
    }
}
