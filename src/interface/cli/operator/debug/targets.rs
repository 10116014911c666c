//! Selects the agents of a capture. Pure: no I/O, clock or randomness.

use stead_view::{Members, NodeStub};

use super::bundle::file_name;

/// An agent whose log and host data are captured.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    /// Directory in the bundle.
    pub dir: String,
    /// Query parameter that selects the agent.
    pub parameter: &'static str,
    pub id: String,
}

fn names(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty())
}

fn targets(kind: &str, parameter: &'static str, ids: Vec<&str>) -> Vec<Target> {
    let target = |id: &str| Target {
        dir: format!("{kind}/{}", file_name(id)),
        parameter,
        id: id.to_owned(),
    };
    let mut targets: Vec<Target> = ids.into_iter().map(target).collect();
    targets.sort();
    targets.dedup_by(|a, b| a.dir == b.dir);
    targets
}

/// Selects from `/v1/agent/members`. The error is a name that matches no server.
pub(super) fn servers<'a>(members: &Members, wanted: &'a str) -> Result<Vec<Target>, &'a str> {
    let all: Vec<&str> = members.members.iter().map(|it| it.name.as_str()).collect();
    let mut ids = Vec::new();
    for name in names(wanted) {
        let is_named = |full: &&&str| {
            **full == name || full.rsplit_once('.').is_some_and(|(short, _)| short == name)
        };
        match name {
            "all" => ids.extend(all.iter().copied()),
            "leader" => ids.push("leader"),
            _ => ids.push(*all.iter().find(is_named).ok_or(name)?),
        }
    }
    Ok(targets("server", "server_id", ids))
}

/// Selects from `/v1/nodes`. The error is a prefix that matches no node.
pub(super) fn nodes<'a>(
    nodes: &[NodeStub],
    wanted: &'a str,
    class: Option<&str>,
) -> Result<Vec<Target>, &'a str> {
    let in_class = nodes.iter().filter(|node| class.is_none_or(|class| node.node_class == class));
    let all: Vec<&str> = in_class.map(|node| node.id.as_str()).collect();
    let mut ids = Vec::new();
    for prefix in names(wanted) {
        let before = ids.len();
        ids.extend(all.iter().copied().filter(|id| prefix == "all" || id.starts_with(prefix)));
        if prefix != "all" && ids.len() == before {
            return Err(prefix);
        }
    }
    Ok(targets("client", "node_id", ids))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::request::decode;

    #[test]
    fn agents_are_selected_once_by_name_prefix_and_class() {
        let dirs = |found: Result<Vec<Target>, &str>| {
            found.unwrap().into_iter().map(|target| target.dir).collect::<Vec<_>>()
        };
        let members =
            decode(json!({"Members": [{"Name": "a.global"}, {"Name": "b.global"}]})).unwrap();
        assert_eq!(
            dirs(servers(&members, "a,a.global,leader")),
            ["server/a.global", "server/leader"]
        );
        assert_eq!(servers(&members, "all,c"), Err("c"));
        let list: Vec<_> =
            decode(json!([{"ID": "12", "NodeClass": "x"}, {"ID": "13", "NodeClass": ""}])).unwrap();
        assert_eq!(dirs(nodes(&list, "all,12", None)), ["client/12", "client/13"]);
        assert_eq!(dirs(nodes(&list, "1", Some("x"))), ["client/12"]);
        assert_eq!(nodes(&list, "2", None), Err("2"));
    }
}
