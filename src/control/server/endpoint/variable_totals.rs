//! The limits on all variables together, which include Consul's keys and Vault's secrets. Every
//! server holds them in memory.
//!
//! They are checked before a write is proposed, so they never affect the Raft log or a snapshot.

use stead_model::{Items, VariableKey};

use crate::{Server, ServerError};

const MAX_VARIABLES: usize = 250_000;
/// Maximum stored size, which is about 4/3 of the text.
const MAX_BYTES: usize = 512 << 20;

/// The effect of a write on the totals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Growth {
    None,
    Size,
    Count,
}

impl Server {
    /// Fails with the reason if no variable may be added.
    pub fn check_variable_capacity(&self) -> Result<(), String> {
        let state = self.state();
        check(state.variable_count(), state.variable_bytes(), || Growth::Count)
    }

    /// Refuses a write that adds to a total that has reached its limit.
    pub(super) fn check_totals(&self, key: &VariableKey, items: &Items) -> Result<(), ServerError> {
        let state = self.state();
        let growth = || match state.variable(key).map(|old| self.open_variable(&state, old)) {
            None => Growth::Count,
            Some(Ok(old)) if size(items) > size(&old.items) => Growth::Size,
            Some(_) => Growth::None,
        };
        check(state.variable_count(), state.variable_bytes(), growth).map_err(ServerError::Invalid)
    }
}

fn size(items: &Items) -> usize {
    items.0.iter().map(|(name, value)| name.len() + value.len()).sum()
}

fn check(count: usize, bytes: usize, growth: impl Fn() -> Growth) -> Result<(), String> {
    let limit = if count >= MAX_VARIABLES && growth() == Growth::Count {
        MAX_VARIABLES.to_string()
    } else if bytes >= MAX_BYTES && growth() != Growth::None {
        format!("{} MiB of", MAX_BYTES >> 20)
    } else {
        return Ok(());
    };
    Err(format!(
        "the cluster has reached its limit of {limit} variables, keys and secrets; hint: delete \
         unused ones, which `stead var list` shows"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_growth_is_refused_at_a_limit() {
        for (count, bytes, expected) in [
            (MAX_VARIABLES - 1, MAX_BYTES - 1, [true, true, true]),
            (MAX_VARIABLES, 0, [true, true, false]),
            (1, MAX_BYTES, [true, false, false]),
            (2 * MAX_VARIABLES, 2 * MAX_BYTES, [true, false, false]),
        ] {
            let all = [Growth::None, Growth::Size, Growth::Count];
            assert_eq!(all.map(|growth| check(count, bytes, || growth).is_ok()), expected);
        }
    }
}
