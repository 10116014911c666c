//! Stores the owners of host names as variables.
//!
//! Pure: no I/O, clock or randomness.

use stead_routes::routes::Claim;

use super::{Items, Variables};

/// The common start of the variables' paths.
pub(crate) const CLAIMS_PREFIX: &str = "claims/";
/// Size at which a variable is full, well below the limit of 64 KiB.
const MAX_PART_BYTES: usize = 32 * 1024;
const ITEM: &str = "lines";

/// Encodes the claims in order, with one line of JSON each.
pub(crate) fn encode_claims(claims: &[Claim]) -> Variables {
    let mut parts: Vec<String> = Vec::new();
    for line in claims.iter().filter_map(|claim| serde_json::to_string(claim).ok()) {
        match parts.last_mut().filter(|part| part.len() < MAX_PART_BYTES) {
            Some(part) => part.extend(["\n", line.as_str()]),
            None => parts.push(line),
        }
    }
    let variable = |(number, part): (usize, String)| {
        (format!("{CLAIMS_PREFIX}{number:05}"), Items::from([(ITEM.to_owned(), part)]))
    };
    parts.into_iter().enumerate().map(variable).collect()
}

pub(super) fn decode(variables: &Variables) -> Vec<Claim> {
    let parts = variables.iter().filter(|(path, _)| path.starts_with(CLAIMS_PREFIX));
    let lines = parts.filter_map(|(_, items)| items.get(ITEM)).flat_map(|part| part.lines());
    lines.filter_map(|line| stead_sys::json::from_str(line).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_claims_keep_their_order_across_variables() {
        let claim = |number: usize| Claim {
            host: format!("app{number}.example.com"),
            namespace: "default".to_owned(),
            job: "a\nb".to_owned(),
        };
        let claims: Vec<Claim> = (0..3000).rev().map(claim).collect();
        let variables = encode_claims(&claims);
        assert!(variables.len() > 1);
        assert!(variables.values().all(|items| items[ITEM].len() < 60 * 1024));
        assert_eq!(decode(&variables), claims);
    }
}
