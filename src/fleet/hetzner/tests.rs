use reqwest::StatusCode;
use serde_json::json;

use super::actions::started;
use super::api::failure;
use super::{ApiError, pace};

#[test]
fn only_definite_errors_end_an_operation() {
    for (status, code, is_rejected) in [
        (401, "unauthorized", true),
        (403, "resource_limit_exceeded", true),
        (412, "resource_unavailable", true),
        (422, "invalid_input", true),
        (403, "maintenance", false),
        (409, "uniqueness_error", false),
        (423, "locked", false),
        (429, "rate_limit_exceeded", false),
        (302, "", false),
        (504, "timeout", false),
    ] {
        let body = json!({"error": {"code": code, "message": "bad SECRET\u{1b}[2J"}});
        let error = failure("act", StatusCode::from_u16(status).unwrap(), body, "SECRET");
        assert_eq!(matches!(error, ApiError::Rejected(_)), is_rejected, "{code}");
        assert!(error.to_string().contains("bad <redacted>\\u001b"), "{error}");
    }
}

#[test]
fn requests_slow_down_near_the_rate_limit() {
    for (status, limit, remaining, seconds) in [
        (StatusCode::OK, "3600", "100", None),
        (StatusCode::OK, "3600", "99", Some(2)),
        (StatusCode::OK, "0", "0", Some(30)),
        (StatusCode::TOO_MANY_REQUESTS, "x", "x", Some(2)),
    ] {
        let mut headers = reqwest::header::HeaderMap::new();
        headers.insert("ratelimit-limit", limit.parse().unwrap());
        headers.insert("ratelimit-remaining", remaining.parse().unwrap());
        assert_eq!(pace::interval(status, &headers).map(|it| it.as_secs()), seconds);
    }
}

#[test]
fn undecodable_response_is_not_an_empty_one() {
    assert_eq!(started(json!({"action": {"id": 7, "error": null}})), Ok(vec![7]));
    assert_eq!(started(json!(null)), Ok(Vec::new()));
    assert!(matches!(started(json!({"action": {"id": "7"}})), Err(ApiError::Uncertain(_))));
    let foreign = failure("list", StatusCode::FORBIDDEN, json!({"error": "denied"}), "token");
    assert!(matches!(foreign, ApiError::Rejected(text) if text.contains("403")));
}
