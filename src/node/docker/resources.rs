//! Images, networks and volumes. They are derived from the visible containers, so they reveal
//! nothing about other namespaces.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};
use stead_model::endpoint::IpNet;
use stead_model::glob;

use crate::error::ApiError;
use crate::filters::Filters;
use crate::query::{Query, seconds};
use crate::types::{Host, Image, Listed, Spec, State};

/// Returns whether `name` is a name or an ID prefix of the container's image.
pub(crate) fn has_image(spec: &Spec, name: &str) -> bool {
    let is_id = |image: &Image| {
        let hex = name.trim_start_matches("sha256:");
        hex.len() >= 4 && image.id.trim_start_matches("sha256:").starts_with(hex)
    };
    let is_known = |image: &Image| {
        let mut names = image.tags.iter().chain(&image.digests);
        is_id(image) || names.any(|own| own == name || own.strip_suffix(":latest") == Some(name))
    };
    spec.image_name == name || spec.image.as_ref().is_some_and(is_known)
}

/// Returns each image with the names of all its users, and their number.
pub(crate) fn used_images(all: &[Listed]) -> Vec<(Image, usize)> {
    let mut images: BTreeMap<&str, (Image, usize)> = BTreeMap::new();
    for image in all.iter().filter_map(|container| container.spec.image.as_ref()) {
        let (merged, users) = images.entry(&image.id).or_insert_with(|| (image.clone(), 0));
        *users += 1;
        for (names, more) in
            [(&mut merged.tags, &image.tags), (&mut merged.digests, &image.digests)]
        {
            names.extend(more.iter().cloned());
            names.sort();
            names.dedup();
        }
    }
    images.into_values().collect()
}

/// `GET /images/json`.
pub(crate) fn images(all: &[Listed], query: &Query) -> Result<Value, ApiError> {
    let filters = Filters::parse(query, "dangling label reference")?;
    let passes = |image: &Image| {
        let is_named = |pattern: &str| {
            let repository = format!("{pattern}:*");
            let matches =
                |tag: &String| glob::matches(pattern, tag) || glob::matches(&repository, tag);
            image.tags.iter().any(matches)
        };
        filters.allows_labels(&image.labels)
            && filters.any("dangling", |value| matches!(value, "false" | "0"))
            && filters.any("reference", is_named)
    };
    let summary = |(image, users): (Image, usize)| {
        json!({
            "Id": image.id, "ParentId": "", "RepoTags": image.tags, "RepoDigests": image.digests,
            "Created": seconds(image.stored), "Size": image.size_bytes, "SharedSize": -1,
            "Labels": image.labels, "Containers": users,
        })
    };
    Ok(used_images(all).into_iter().filter(|(image, _)| passes(image)).map(summary).collect())
}

/// `GET /images/{name}/json`.
pub(crate) fn image(all: &[Listed], name: &str) -> Result<Value, ApiError> {
    let users = all.iter().filter(|container| has_image(&container.spec, name));
    let candidates = users.filter_map(|container| container.spec.image.as_ref());
    let image = candidates.max_by_key(|image| image.stored);
    let image = image.ok_or_else(|| ApiError::NoSuch("image", name.to_owned()))?;
    Ok(json!({
        "Id": image.id, "RepoTags": image.tags, "RepoDigests": image.digests,
        "Created": image.stored.rfc3339(), "Size": image.size_bytes,
        "Architecture": image.architecture, "Os": "linux",
        "Config": { "Env": [], "Labels": image.labels },
        "RootFS": { "Type": "layers" },
    }))
}

pub(crate) fn network_id(name: &str) -> String {
    format!("{:x}", Sha256::digest(name))
}

fn network_names(all: &[Listed]) -> BTreeSet<&str> {
    let used = all.iter().flat_map(|container| &container.networks).map(|it| it.name.as_str());
    used.chain(["bridge", "host", "none"]).collect()
}

fn network_driver(name: &str) -> &'static str {
    match name {
        "host" => "host",
        "none" => "null",
        _ if name.starts_with("cni/") => "cni",
        _ => "bridge",
    }
}

fn describe_network(all: &[Listed], name: &str, host: &Host) -> Value {
    let driver = network_driver(name);
    let mut members = all.iter().filter_map(|container| container.network(name));
    let own = members.find_map(|it| IpNet::new(it.gateway.parse().ok()?, it.prefix_len).ok());
    let subnet = own.map_or_else(|| host.subnet.clone(), |it| it.trunc().to_string());
    let has_subnet = driver == "bridge" && !subnet.is_empty();
    let subnets = Vec::from_iter(has_subnet.then(|| json!({ "Subnet": subnet })));
    json!({
        "Name": name, "Id": network_id(name), "Scope": "local", "Driver": driver,
        "IPAM": { "Driver": "default", "Config": subnets }, "Internal": false,
        "Attachable": false, "Ingress": false, "Containers": {}, "Options": {}, "Labels": {},
    })
}

/// `GET /networks`.
pub(crate) fn networks(all: &[Listed], host: &Host, query: &Query) -> Result<Value, ApiError> {
    let filters = Filters::parse(query, "driver id label name scope type")?;
    let passes = |name: &&str| {
        let kind = if matches!(*name, "bridge" | "host" | "none") { "builtin" } else { "custom" };
        filters.allows_name(name)
            && filters.allows_labels(&BTreeMap::new())
            && filters.any("id", |prefix| network_id(name).starts_with(prefix))
            && filters.allows("driver", network_driver(name))
            && filters.allows("scope", "local")
            && filters.allows("type", kind)
    };
    let shown = network_names(all).into_iter().filter(passes);
    Ok(shown.map(|name| describe_network(all, name, host)).collect())
}

/// `GET /networks/{id}`.
pub(crate) fn network(all: &[Listed], host: &Host, wanted: &str) -> Result<Value, ApiError> {
    let names = network_names(all);
    let by_id = || names.iter().find(|name| network_id(name).starts_with(wanted));
    let name =
        *names.get(wanted).or_else(by_id).ok_or_else(|| ApiError::NoNetwork(wanted.into()))?;
    let member = |container: &Listed| {
        let (spec, network) = (&container.spec, container.network(name)?);
        let address = match network.address.as_str() {
            "" => String::new(),
            address => format!("{address}/{}", network.prefix_len),
        };
        Some((spec.id.clone(), json!({ "Name": spec.name, "IPv4Address": address })))
    };
    let members = all.iter().filter(|one| one.state == State::Running);
    let mut network = describe_network(all, name, host);
    network["Containers"] = Value::Object(members.filter_map(member).collect::<Map<_, _>>());
    Ok(network)
}

fn volume_names(all: &[Listed]) -> BTreeSet<&str> {
    let mounts = all.iter().flat_map(|container| &container.spec.mounts);
    let named = mounts.filter(|mount| mount.kind == "volume" && !mount.source.is_empty());
    named.map(|mount| mount.source.as_str()).collect()
}

fn describe_volume(name: &str) -> Value {
    json!({ "Name": name, "Driver": "local", "Scope": "local", "Mountpoint": "", "Labels": {} })
}

/// `GET /volumes`.
pub(crate) fn volumes(all: &[Listed], query: &Query) -> Result<Value, ApiError> {
    let filters = Filters::parse(query, "dangling driver label name")?;
    let allows_any = filters.allows_labels(&BTreeMap::new())
        && filters.allows("driver", "local")
        && filters.any("dangling", |value| matches!(value, "false" | "0"));
    let shown =
        volume_names(all).into_iter().filter(|name| allows_any && filters.allows_name(name));
    Ok(json!({ "Volumes": shown.map(describe_volume).collect::<Vec<_>>(), "Warnings": [] }))
}

/// `GET /volumes/{name}`.
pub(crate) fn volume(all: &[Listed], name: &str) -> Result<Value, ApiError> {
    let found = volume_names(all).contains(name).then(|| describe_volume(name));
    found.ok_or_else(|| ApiError::NoSuch("volume", name.to_owned()))
}

/// `GET /system/df`. Volumes and writable layers are not measured.
pub(crate) fn disk_usage(all: &[Listed], now: i64) -> Result<Value, ApiError> {
    let query = Query::parse("all=1");
    let volume = |name: &str| {
        let users =
            all.iter().filter(|one| volume_names(std::slice::from_ref(*one)).contains(name));
        let mut volume = describe_volume(name);
        volume["UsageData"] = json!({ "Size": -1, "RefCount": users.count() });
        volume
    };
    Ok(json!({
        "LayersSize": used_images(all).iter().map(|(image, _)| image.size_bytes).sum::<u64>(),
        "Images": images(all, &query)?,
        "Containers": crate::containers::list(all, &query, now)?,
        "Volumes": volume_names(all).into_iter().map(volume).collect::<Vec<_>>(),
        "BuildCache": [],
    }))
}
