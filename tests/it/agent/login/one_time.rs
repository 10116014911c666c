//! One-time tokens.

use std::process::Command;

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, Lan};

use super::{Response, anonymous, as_root, server, with_token};
use crate::STEAD;

/// Creates a one-time token for `token`. The result is also the body of its exchange.
fn create(agent: &Agent, token: &Value) -> Value {
    with_token(agent, token, "POST acl/token/onetime").json()["OneTimeToken"].clone()
}

fn exchange(agent: &Agent, one_time: &Value) -> Response {
    anonymous(agent, "POST acl/token/onetime/exchange", one_time)
}

/// Asserts that exactly one of many concurrent exchanges, spread over `servers`, returns `token`.
pub(super) fn assert_single_use(servers: &[Agent], token: &Value) {
    let one_time = &create(servers.last().unwrap(), token);
    let (used, refused): (Vec<Response>, Vec<Response>) = std::thread::scope(|scope| {
        let callers = servers.iter().cycle().take(12);
        let callers: Vec<_> =
            callers.map(|agent| scope.spawn(move || exchange(agent, one_time))).collect();
        callers.into_iter().map(|one| one.join().unwrap()).partition(|one| one.status == 200)
    });
    assert_eq!(used.len(), 1, "{refused:?}");
    assert_eq!(used[0].json()["Token"]["SecretID"], token["SecretID"]);
    assert!(refused.iter().all(|response| response.status == 403), "{refused:?}");
}

#[test]
fn one_time_tokens_are_hashed_bounded_and_revoked_with_their_token() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let agent = &server(&lan);
    as_root(agent, "POST acl/token/onetime", &Value::Null).assert_error(400, "run `stead ui`");
    let token = json!({ "Type": "client", "Policies": ["staff"] });
    let token = as_root(agent, "PUT acl/token", &token).json();
    let created: Vec<Value> = (0..9).map(|_| create(agent, &token)).collect();
    let secret = created[8]["OneTimeSecretID"].as_str().unwrap();
    let mut grep = Command::new("grep");
    let found = grep.args(["-rl", "-D", "skip", secret]).arg(agent.dir()).output().unwrap();
    assert_eq!(found.status.code(), Some(1), "{found:?}");

    exchange(agent, &created[0]).assert_error(403, "Permission denied");
    assert_eq!(exchange(agent, &created[1]).json()["Token"]["SecretID"], token["SecretID"]);
    let delete = format!("DELETE acl/token/{}", token["AccessorID"].as_str().unwrap());
    as_root(agent, &delete, &Value::Null).json();
    exchange(agent, &created[2]).assert_error(403, "Permission denied");
}
