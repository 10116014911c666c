//! One-time tokens, which pass an ACL token to a browser without putting its secret in a URL.
//!
//! An exchange deletes the record. Only one deletion can succeed, on whichever server it is proposed.

use std::cmp::Reverse;
use std::sync::Arc;

use sha2::{Digest as _, Sha256};
use stead_model::acl::login::OneTimeToken;
use stead_model::acl::{AclToken, Secret};
use stead_model::{Index, Nanos, Timestamp};
use stead_sys::ids;
use stead_sys::sort::Order as _;

use crate::{Server, ServerError, now};

const ONE_TIME_TOKEN_TTL: Nanos = Nanos::from_secs(600);
/// Maximum number of unused one-time tokens of one ACL token. A further one replaces the oldest.
const MAX_PER_TOKEN: usize = 8;

/// A new one-time token.
#[derive(Debug)]
pub struct OneTimeTokenCreated {
    /// Raft index of the creation.
    pub index: Index,
    /// The secret, of which only a hash is stored.
    pub secret: Secret,
    /// The stored record.
    pub token: OneTimeToken,
}

fn record_key(secret: &Secret) -> String {
    format!("{:x}", Sha256::digest(secret.reveal()))
}

impl Server {
    /// Creates a one-time token for the stored ACL token `accessor_id`.
    pub async fn create_one_time_token(
        &self,
        accessor_id: &str,
    ) -> Result<OneTimeTokenCreated, ServerError> {
        let secret = Secret::from(ids::uuid());
        let expires_at = now().plus(ONE_TIME_TOKEN_TTL);
        let token = OneTimeToken { accessor_id: accessor_id.to_owned(), expires_at };
        let index = self.put_record(&record_key(&secret), &token, None).await?;
        let mut own: Vec<_> = self.state().records::<OneTimeToken>("").collect();
        own.retain(|stored| stored.value.accessor_id == accessor_id);
        own.order_by_key(|stored| Reverse(stored.modify_index));
        for stored in own.iter().skip(MAX_PER_TOKEN) {
            self.delete_one_time_token(&stored.key).await?;
        }
        Ok(OneTimeTokenCreated { index, secret, token })
    }

    /// Uses up a one-time token and returns its ACL token. Returns `None` if either is unknown or has
    /// expired. An unknown secret causes no write.
    pub async fn exchange_one_time_token(
        &self,
        secret: &Secret,
    ) -> Result<Option<(Index, Arc<AclToken>)>, ServerError> {
        let key = record_key(secret);
        let Some(stored) = self.state().record::<OneTimeToken>(&key) else { return Ok(None) };
        let Some(index) = self.delete_one_time_token(&key).await? else { return Ok(None) };
        let (token, now) = (self.state().acl_token(&stored.value.accessor_id).cloned(), now());
        let token = token.filter(|token| now < stored.value.expires_at && !token.is_over(now));
        Ok(token.map(|token| (index, token)))
    }

    /// Deletes the one-time tokens that have expired at `now`.
    pub(crate) async fn collect_one_time_tokens(&self, now: Timestamp) -> Result<(), ServerError> {
        let all: Vec<_> = self.state().records::<OneTimeToken>("").collect();
        for stored in all {
            if stored.value.expires_at <= now {
                self.delete_one_time_token(&stored.key).await?;
            }
        }
        Ok(())
    }

    /// Returns `None` if another request deleted the record first.
    async fn delete_one_time_token(&self, key: &str) -> Result<Option<Index>, ServerError> {
        match self.delete_record::<OneTimeToken>(key).await {
            Err(ServerError::NotFound(_)) => Ok(None),
            result => result.map(Some),
        }
    }
}
