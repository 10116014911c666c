//! Intentions: rules that allow or deny the connections from one service to another.
//!
//! The most specific rule that matches decides, and the destination counts before the source, as
//! in Consul. A connection that no rule matches is allowed.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use crate::identity::{ServiceId, is_name};

/// Stands for every namespace, or for every service.
pub const WILDCARD: &str = "*";

/// One rule. A name may be [`WILDCARD`], and then its namespace too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intention {
    /// The service that connects.
    pub source: ServiceId,
    /// The service that accepts.
    pub destination: ServiceId,
    /// Whether the connection is allowed.
    pub allow: bool,
}

impl Intention {
    /// Returns the rank of the rule, from 1 to 9. The highest that matches decides.
    pub fn precedence(&self) -> u8 {
        let exact =
            |id: &ServiceId| u8::from(id.namespace != WILDCARD) + u8::from(id.name != WILDCARD);
        3 * exact(&self.destination) + exact(&self.source) + 1
    }
}

/// Returns whether `pattern` stands for the service `id`.
pub fn covers(pattern: &ServiceId, id: &ServiceId) -> bool {
    let is = |pattern: &str, text: &str| pattern == WILDCARD || pattern.eq_ignore_ascii_case(text);
    (pattern.namespace == WILDCARD || pattern.namespace == id.namespace)
        && is(&pattern.name, &id.name)
}

/// Returns the rule that decides about a connection.
pub fn decide<'a>(
    intentions: &'a [Intention],
    source: &ServiceId,
    destination: &ServiceId,
) -> Option<&'a Intention> {
    let matches =
        |it: &&Intention| covers(&it.source, source) && covers(&it.destination, destination);
    intentions.iter().filter(matches).max_by_key(|it| (it.precedence(), !it.allow))
}

/// Returns whether `source` may connect to `destination`.
pub fn allows(intentions: &[Intention], source: &ServiceId, destination: &ServiceId) -> bool {
    decide(intentions, source, destination).is_none_or(|intention| intention.allow)
}

/// Parses `SERVICE`, `NAMESPACE/SERVICE`, `NAMESPACE/*` or `*`. A service without a namespace is in
/// `namespace`, and `*` alone stands for the services of all namespaces.
pub fn parse(text: &str, namespace: &str) -> Result<ServiceId, String> {
    let default = if text == WILDCARD { WILDCARD } else { namespace };
    let (namespace, name) = text.split_once('/').unwrap_or((default, text));
    let is_valid = match (namespace, name) {
        (WILDCARD, name) => name == WILDCARD,
        (namespace, name) => is_name(namespace) && (name == WILDCARD || is_name(name)),
    };
    if !is_valid {
        let shown: String = text.chars().take(80).collect();
        return Err(format!(
            "invalid service {shown:?}: expected SERVICE, NAMESPACE/SERVICE, NAMESPACE/* or *"
        ));
    }
    Ok(ServiceId { namespace: namespace.to_owned(), name: name.to_ascii_lowercase() })
}

/// Formats a pattern so that [`parse`] returns it in any namespace.
pub fn format(id: &ServiceId) -> String {
    if id.namespace == WILDCARD {
        return WILDCARD.to_owned();
    }
    id.to_string()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn id(text: &str) -> ServiceId {
        parse(text, "default").unwrap()
    }

    fn rule(source: &str, destination: &str, allow: bool) -> Intention {
        Intention { source: id(source), destination: id(destination), allow }
    }

    #[test]
    fn the_destination_counts_before_the_source() {
        let rules = [
            rule("*", "*", false),
            rule("web", "*", true),
            rule("*", "db", false),
            rule("apps/*", "db", true),
            rule("apps/bot", "db", false),
        ];
        assert_eq!(rules.each_ref().map(Intention::precedence), [1, 3, 7, 8, 9]);
        for (source, destination, expected) in [
            ("api", "cache", false),
            ("web", "cache", true),
            ("apps/web", "cache", false),
            ("web", "db", false),
            ("web", "apps/db", true),
            ("apps/api", "db", true),
            ("apps/bot", "db", false),
        ] {
            let found = allows(&rules, &id(source), &id(destination));
            assert_eq!(found, expected, "{source} to {destination}");
        }
        assert!(allows(&[], &id("web"), &id("db")));
        let upper = ServiceId { name: "DB".to_owned(), ..id("db") };
        assert!(!allows(&rules, &id("web"), &upper));
    }

    #[test]
    fn invalid_patterns_are_rejected() {
        for text in ["", "/", "a/", "*/web", "web*", "a/b/c", "a b", &"a".repeat(129)] {
            assert!(parse(text, "default").is_err(), "{text}");
        }
        assert!(parse("web", WILDCARD).is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn the_order_of_rules_does_not_matter(
            rules in prop::collection::vec(("\\*|[ab]/[*xy]", "\\*|[ab]/[*xy]", any::<bool>()), 0..9),
            source in "[ab]/[xy]",
            destination in "[ab]/[xy]",
        ) {
            let mut rules: Vec<_> = rules.iter().map(|it| rule(&it.0, &it.1, it.2)).collect();
            let before = allows(&rules, &id(&source), &id(&destination));
            rules.reverse();
            prop_assert_eq!(allows(&rules, &id(&source), &id(&destination)), before);
            for rule in &rules {
                prop_assert_eq!(&parse(&format(&rule.source), "other").unwrap(), &rule.source);
            }
        }
    }
}
