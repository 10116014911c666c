//! Determines the target of a request, which decides the agent that must serve it.
//! Pure: no I/O, clock or randomness.

use axum::body::Bytes;
use axum::http::Method;
use stead_model::{AllocId, NodeId};

use crate::body;
use crate::query::Query;
use crate::v1::client::MetadataRequest;

/// The resource that a request targets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RequestTarget {
    /// The receiving agent itself, or nothing agent-specific.
    Agent,
    /// A specific node.
    Node(NodeId),
    /// An allocation, on the node that runs it.
    Alloc(AllocId),
    /// Server membership, for which the leader is preferred.
    Servers,
    /// The state, where a stale read is acceptable.
    StaleState,
    /// The current state, or a write.
    State,
}

impl RequestTarget {
    /// Returns the target of `path`, which follows `/v1/`.
    pub(crate) fn of(method: &Method, path: &str, query: &Query, sent: &Bytes) -> Self {
        let (noun, rest) = path.split_once('/').unwrap_or((path, ""));
        match (noun, rest) {
            ("client", _) => Self::of_client(method, rest, query, sent),
            ("agent", "members") => Self::Servers,
            ("agent", "force-leave") => Self::State,
            ("agent", "monitor") if query.non_empty("server_id") == Some("leader") => Self::State,
            ("agent", _) => Self::of_node(query),
            ("regions" | "metrics", "")
            | ("jobs", "parse")
            | ("operator", "raft/info" | "raft/recover") => Self::Agent,
            ("status", _) | ("event", "stream") => Self::StaleState,
            ("allocation", _) if rest.ends_with("/checks") => {
                Self::Alloc(rest.trim_end_matches("/checks").into())
            }
            // The handler rejects an invalid flag.
            _ if *method == Method::GET && query.flag("stale", false).unwrap_or(false) => {
                Self::StaleState
            }
            _ => Self::State,
        }
    }

    fn of_client(method: &Method, path: &str, query: &Query, sent: &Bytes) -> Self {
        let mut parts = path.splitn(3, '/');
        match (parts.next().unwrap_or_default(), parts.next(), parts.next()) {
            ("fs", Some(_), Some(id)) | ("allocation", Some(id), _) => Self::Alloc(id.into()),
            // Nomad takes the node ID of a metadata update from the body.
            ("metadata", None, None) if *method != Method::GET => {
                let request = body::decode::<MetadataRequest>(sent).unwrap_or_default();
                match request.node_id.as_str() {
                    "" => Self::Agent,
                    id => Self::Node(id.into()),
                }
            }
            _ => Self::of_node(query),
        }
    }

    fn of_node(query: &Query) -> Self {
        query.non_empty("node_id").map_or(Self::Agent, |id| Self::Node(id.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(method: &str, target: &str, sent: &'static str) -> RequestTarget {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let method = method.parse().unwrap();
        RequestTarget::of(&method, path, &Query::parse(query), &Bytes::from_static(sent.as_bytes()))
    }

    #[test]
    fn the_state_is_the_leaders_unless_an_old_one_will_do() {
        for (method, target) in [
            ("GET", "jobs"),
            ("PUT", "jobs?stale"),
            ("GET", "job/a?stale=false"),
            ("PUT", "search"),
        ] {
            assert_eq!(of(method, target, ""), RequestTarget::State, "{target}");
        }
        assert_eq!(of("GET", "agent/members", ""), RequestTarget::Servers);
        for target in ["jobs?stale", "job/a/b?index=3&stale=true", "event/stream"] {
            assert_eq!(of("GET", target, ""), RequestTarget::StaleState, "{target}");
        }
    }

    #[test]
    fn what_only_a_node_knows_is_asked_of_it() {
        for target in
            ["client/fs/logs/a?task=x", "client/allocation/a/exec", "allocation/a/checks?stale"]
        {
            assert_eq!(of("GET", target, ""), RequestTarget::Alloc("a".into()), "{target}");
        }
        for target in
            ["client/stats?node_id=n", "agent/monitor?node_id=n", "client/images?node_id=n"]
        {
            assert_eq!(of("GET", target, ""), RequestTarget::Node("n".into()), "{target}");
        }
        let body = r#"{"NodeID": "n", "Meta": {"a": "b"}}"#;
        assert_eq!(of("PUT", "client/metadata", body), RequestTarget::Node("n".into()));
    }

    #[test]
    fn the_agent_answers_for_itself() {
        for target in
            ["agent/self", "agent/health", "client/stats", "jobs/parse", "regions", "metrics"]
        {
            assert_eq!(of("GET", target, ""), RequestTarget::Agent, "{target}");
        }
        assert_eq!(of("PUT", "client/metadata", r#"{"Meta": {"a": "b"}}"#), RequestTarget::Agent);
    }
}
