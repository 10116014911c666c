//! Expiry and garbage collection of one-time tokens and of the tokens of logins.

use stead_model::acl::login::OneTimeToken;
use stead_model::acl::{AclToken, TokenType};
use stead_model::{Nanos, Timestamp};
use stead_raft::RaftConfig;
use stead_server::ServerConfig;
use stead_state::AclChange;

use super::harness::Harness;

/// Adds a management token whose accessor and secret are `id`.
async fn add_token(harness: &Harness, id: &str, expiration_time: Timestamp) {
    let token = AclToken {
        accessor_id: id.to_owned(),
        secret_id: id.to_owned().into(),
        kind: TokenType::Management,
        expiration_time,
        ..AclToken::default()
    };
    harness.server.change_acl(AclChange::AddToken(Box::new(token))).await.unwrap();
}

/// Moves the expiry of all one-time tokens into the past.
async fn expire_all(harness: &Harness) {
    let all: Vec<_> = harness.server.state().records::<OneTimeToken>("").collect();
    for stored in all {
        let expired = OneTimeToken { expires_at: Timestamp(1), ..stored.value };
        harness.server.put_record(&stored.key, &expired, None).await.unwrap();
    }
}

#[tokio::test]
async fn expired_one_time_token_is_refused() {
    let harness = Harness::new().await;
    let server = &harness.server;
    add_token(&harness, "valid", Timestamp::NEVER).await;
    let late = server.create_one_time_token("valid").await.unwrap();
    expire_all(&harness).await;
    add_token(&harness, "expired", Timestamp(1)).await;
    let of_expired = server.create_one_time_token("expired").await.unwrap();
    for created in [late, of_expired] {
        assert_eq!(server.exchange_one_time_token(&created.secret).await, Ok(None));
    }
    harness.shutdown().await;
}

#[tokio::test]
async fn idle_server_collects_expired_tokens() {
    let mut config =
        ServerConfig { collect_every: Nanos::from_millis(20), ..ServerConfig::default() };
    // A server that has just started only trusts ages up to its uptime.
    config.keep.token = Nanos::from_millis(20);
    let harness = Harness::with(config, RaftConfig::in_memory()).await;
    add_token(&harness, "valid", Timestamp::NEVER).await;
    harness.server.create_one_time_token("valid").await.unwrap();
    expire_all(&harness).await;
    harness
        .until("the one-time token is collected", |state| {
            state.records::<OneTimeToken>("").next().is_none()
        })
        .await;
    add_token(&harness, "expired", Timestamp(1)).await;
    harness.until("the token is collected", |state| state.acl_tokens().count() == 1).await;
    harness.shutdown().await;
}
