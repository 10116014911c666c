//! Resolves a volume by its ID, its name or a prefix of its ID.

use stead_api_client::{Call, Route, v1};
use stead_model::csi::VolumeStub;
use stead_model::host_volume::HostVolumeStub;

use super::Kind;
use crate::client::Client;
use crate::exit::Failure;
use crate::format;
use crate::output::{row, table};

/// Length of the short ID that lists show for a host volume.
const SHORT_ID_LEN: usize = 8;

/// A volume of either kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct VolumeRef {
    pub kind: Kind,
    pub namespace: String,
    pub id: String,
    pub name: String,
    /// Empty for a CSI volume.
    pub node_id: String,
}

impl VolumeRef {
    /// Returns the request of `route` for this volume.
    pub(super) fn at<T>(&self, route: Route<T>) -> Call<T> {
        route(&self.id).query(&self.query())
    }

    /// Returns the query parameters that select the volume's namespace.
    pub(super) fn query(&self) -> [(&str, &str); 1] {
        [("namespace", &self.namespace)]
    }
}

impl From<&HostVolumeStub> for VolumeRef {
    fn from(stub: &HostVolumeStub) -> Self {
        Self {
            kind: Kind::Host,
            namespace: stub.namespace.clone(),
            id: stub.id.clone(),
            name: stub.name.clone(),
            node_id: stub.node_id.to_string(),
        }
    }
}

impl From<&VolumeStub> for VolumeRef {
    fn from(stub: &VolumeStub) -> Self {
        Self {
            kind: Kind::Csi,
            namespace: stub.namespace.clone(),
            id: stub.id.clone(),
            name: stub.name.clone(),
            node_id: String::new(),
        }
    }
}

impl Kind {
    /// Returns the name in the API.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::Csi => "csi",
        }
    }

    /// Returns the prefix of Nomad's errors about a list.
    pub(super) fn list_context(self) -> &'static str {
        match self {
            Self::Host => "Error listing host volumes",
            Self::Csi => "Error listing CSI volumes",
        }
    }
}

/// The ID prefixes that select a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Prefix {
    Any,
    /// Only a host volume's short ID, or more of it. For commands that destroy data, so that `db`
    /// selects neither the CSI volume `db-old` nor the host volume `db41…`.
    ShortId,
}

/// Lists the volumes of one kind in the client's namespace.
pub(crate) async fn list(client: &Client, kind: Kind) -> Result<Vec<VolumeRef>, Failure> {
    let (query, context) = ([("type", kind.as_str())], kind.list_context());
    Ok(match kind {
        Kind::Host => {
            let stubs: Vec<HostVolumeStub> =
                client.call(v1::volumes().query(&query).read_as(), context).await?;
            stubs.iter().map(VolumeRef::from).collect()
        }
        Kind::Csi => {
            let stubs = client.call(v1::volumes().query(&query), context).await?;
            stubs.iter().map(VolumeRef::from).collect()
        }
    })
}

/// Returns the volumes that `word` selects: those with that ID or host volume name, which is how
/// jobs name volumes; else the CSI volumes with that display name; else those with that ID prefix.
fn select<'a>(volumes: &'a [VolumeRef], word: &str, prefix: Prefix) -> Vec<&'a VolumeRef> {
    let rank = |volume: &VolumeRef| {
        let is_host = volume.kind == Kind::Host;
        let allows_prefix = prefix == Prefix::Any || is_host && word.len() >= SHORT_ID_LEN;
        let tests = [
            volume.id == word || is_host && volume.name == word,
            volume.name == word,
            allows_prefix && volume.id.starts_with(word),
        ];
        tests.into_iter().position(|matches| matches).filter(|_| !word.is_empty())
    };
    let best = volumes.iter().filter_map(rank).min();
    volumes.iter().filter(|volume| best.is_some() && rank(volume) == best).collect()
}

/// Resolves `word` among the volumes of `kind`, or of both kinds. A token may be authorized to list
/// only one kind, so a failed list is reported only if nothing matches.
pub(super) async fn volume(
    client: &Client,
    kind: Option<Kind>,
    word: &str,
    prefix: Prefix,
) -> Result<VolumeRef, Failure> {
    let (mut volumes, mut errors, mut hint) = (Vec::new(), Vec::new(), None);
    for one in [Kind::Host, Kind::Csi].into_iter().filter(|one| kind.is_none_or(|k| k == *one)) {
        match list(client, one).await {
            Ok(listed) => {
                volumes.extend(listed);
                let context = one.list_context();
                errors.push(format!("{context}: no volumes with prefix or ID \"{word}\" found"));
            }
            Err(failure) => {
                errors.push(failure.text);
                hint = failure.hint;
            }
        }
    }
    match select(&volumes, word, prefix).as_slice() {
        [only] => Ok((*only).clone()),
        [] => {
            if let Some(close) = select(&volumes, word, Prefix::Any).first() {
                let (id, name) = (&close.id, &close.name);
                hint =
                    Some(format!("this command needs the full name or ID, such as {id} ({name})"));
            }
            Err(Failure { hint, ..Failure::new(errors.join("\n")) })
        }
        several => Err(ambiguous(several)),
    }
}

fn ambiguous(volumes: &[&VolumeRef]) -> Failure {
    let mut rows = vec![row(["ID", "Name", "Type", "Namespace", "Node ID"])];
    rows.extend(volumes.iter().map(|VolumeRef { kind, namespace, id, name, node_id }| {
        row([id, name, kind.as_str(), namespace, &format::or_none(&format::id(node_id, false))])
    }));
    Failure::new(format!("Prefix matched multiple volumes\n\n{}", table(&rows)))
        .hint("select one with its ID, -type or -namespace")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_matches_win_and_destructive_commands_need_a_short_id() {
        let volumes = [
            (Kind::Host, "db41c0de-1", "photos"),
            (Kind::Host, "77aa0000-2", "cache"),
            (Kind::Host, "77bb0000-3", "cache"),
            (Kind::Csi, "db-old", "photos"),
            (Kind::Csi, "logs", "Logs"),
            (Kind::Csi, "logs-2", ""),
        ]
        .map(|(kind, id, name)| VolumeRef {
            kind,
            namespace: "default".into(),
            id: id.into(),
            name: name.into(),
            node_id: String::new(),
        });
        for (word, prefix, expected) in [
            ("photos", Prefix::ShortId, "db41c0de-1"),
            ("cache", Prefix::ShortId, "77aa0000-2 77bb0000-3"),
            ("logs", Prefix::Any, "logs"),
            ("Logs", Prefix::ShortId, "logs"),
            ("db", Prefix::Any, "db41c0de-1 db-old"),
            ("db", Prefix::ShortId, ""),
            ("db41c0de", Prefix::ShortId, "db41c0de-1"),
            ("", Prefix::Any, ""),
        ] {
            let ids: Vec<_> =
                select(&volumes, word, prefix).iter().map(|v| v.id.as_str()).collect();
            assert_eq!(ids.join(" "), expected, "{word}");
        }
    }
}
