//! Findings about standby copies.
//!
//! Pure: no I/O, clock or randomness.

use stead_view::Standby;

use super::{Finding, good, hinted, warning};

pub(super) const CHECK: &str = "standby";

pub(super) fn findings(copies: &[Standby]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for copy in copies {
        let (job, summary) = (&copy.job, copy.summary());
        let (found, hint) = hinted(&summary, "");
        let found = format!("the copy of `{job}`: {found}");
        findings.push(if copy.has_problem() || !copy.error.is_empty() {
            warning(CHECK, found, &if hint.is_empty() { copy.hint() } else { hint.to_owned() })
        } else {
            good(CHECK, found)
        });
        for text in &copy.warnings {
            findings.push(warning(
                CHECK,
                format!("`{job}`: {text}"),
                "fix this before a failover is needed",
            ));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::super::lines;
    use super::*;

    #[test]
    fn the_age_is_rounded_up_and_a_stale_copy_is_a_warning() {
        let copy = |status: &str, error: &str| Standby {
            job: "db".into(),
            node: "b".into(),
            age_millis: Some(60_001),
            status: status.into(),
            error: error.into(),
            ..Standby::default()
        };
        let found = findings(&[copy("current", ""), copy("stale", "disk full; hint: free space")]);
        let expected = [
            "Good: the copy of `db`: current, 1m1s old on b",
            "Warning: the copy of `db`: stale, 1m1s old on b: disk full",
        ];
        assert_eq!(lines(&found), expected);
        assert_eq!(found[1].cure.as_deref(), Some("free space"));
    }
}
