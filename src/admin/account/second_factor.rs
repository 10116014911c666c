//! Time-based one-time passwords (RFC 6238) and recovery codes.

use serde::{Deserialize, Serialize};
use stead_http::node_api::NodeApiResult;
use stead_model::acl::Secret;

use crate::secrets;

const RECOVERY_CODES: usize = 8;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SecondFactor {
    /// In Base32.
    key: Secret,
    /// The time step of the last accepted code. Codes up to it are replays.
    pub(crate) last_step: u64,
    /// Hashes of the unused recovery codes.
    pub(crate) recovery: Vec<String>,
}

fn normalize(code: &str) -> String {
    code.chars().filter(|c| !c.is_whitespace() && *c != '-').collect::<String>().to_lowercase()
}

impl SecondFactor {
    /// Also returns the recovery codes.
    pub(crate) fn new(key: Secret) -> NodeApiResult<(Self, Vec<String>)> {
        let mut codes = Vec::new();
        for _ in 0..RECOVERY_CODES {
            codes.push(
                format!("{}-{}", secrets::random::<5>()?, secrets::random::<5>()?).to_lowercase(),
            );
        }
        let recovery = codes.iter().map(|code| secrets::digest(&normalize(code))).collect();
        Ok((Self { key, last_step: 0, recovery }, codes))
    }

    /// Uses up a code of either kind, and returns whether it was valid. The caller stores the change.
    pub(crate) fn consume(&mut self, code: &str, now: i64) -> bool {
        let code = normalize(code);
        if let Some(step) = self.step_of(&code, now).filter(|step| *step > self.last_step) {
            self.last_step = step;
            return true;
        }
        let (hash, before) = (secrets::digest(&code), self.recovery.len());
        self.recovery.retain(|unused| *unused != hash);
        self.recovery.len() < before
    }

    /// Accepts the current step and its two neighbours.
    fn step_of(&self, code: &str, now: i64) -> Option<u64> {
        let key = totp_rs::Secret::try_from_base32(self.key.reveal()).ok()?;
        totp_rs::Builder::new().with_secret(key).build().ok()?.check(code, u64::try_from(now).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The key of the test vectors in RFC 6238.
    fn factor() -> (SecondFactor, Vec<String>) {
        SecondFactor::new("GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ".to_owned().into()).unwrap()
    }

    #[test]
    fn a_code_works_once_and_only_near_its_time() {
        let (mut factor, _) = factor();
        assert!(!factor.consume("050471", 1_111_111_111 + 90));
        assert!(factor.consume("050 471", 1_111_111_111));
        assert!(!factor.consume("050471", 1_111_111_111));
        assert!(!factor.consume("081804", 1_111_111_111), "the code of the previous step");
    }

    #[test]
    fn a_recovery_code_works_once() {
        let (mut factor, codes) = factor();
        assert!(factor.consume(&codes[3].to_uppercase(), 59));
        assert!(!factor.consume(&codes[3], 59) && !factor.consume("", 59));
        assert_eq!(factor.recovery.len(), RECOVERY_CODES - 1);
    }
}
