//! Plans the import of Vault's mounts and KV secrets.

use stead_api_client::v1;
use stead_model::vault::{KvSecret, Mount, clean_path};

use super::translate::Store;
use crate::api::{self, ApiError, Reader, Result};
use crate::plan::{Current, Object, Plan, Write};
use crate::source::vault::{Mounts, Secret, list, read};

const SECRET: &str = "secret";
/// Types of the mounts that every Vault has.
pub(crate) const BUILT_IN_ENGINES: [&str; 4] =
    ["agent_registry", "cubbyhole", "identity", "system"];

/// Adds `mounts`, which is Vault's table of secrets engines, and their secrets.
pub(super) async fn plan(
    vault: Reader<'_>,
    stead: Reader<'_>,
    mounts: Mounts,
    plan: &mut Plan,
) -> Result<Vec<Store>> {
    let existing: Vec<Mount> = stead.get(v1::vault_mounts().read_as()).await?;
    let mut stores = Vec::new();
    for (path, entry) in mounts {
        let engine = entry.engine;
        if BUILT_IN_ENGINES.contains(&engine.trim_start_matches("ns_")) {
            continue;
        }
        let version = if entry.options.version == "2" { 2 } else { 1 };
        let mount = Mount { path: path.trim_matches('/').to_owned(), engine, version };
        let current = existing.iter().find(|current| current.path == mount.path);
        let current = current.map(|current| Current::without_index(*current == mount));
        let object = Object::new(current, &v1::put_vault_mount(&mount.path).body(&mount));
        plan.add("mount", mount.path.clone(), Ok(Some(object)));
        if mount.is_kv() {
            stores.push(Store { mount, secrets: Vec::new() });
        } else {
            plan.notes.push(format!(
                "the {} engine at {:?} cannot be copied; if a job uses it, keep Vault and set \
                 `vault {{ address, paths }}` in the agent's configuration to use it for that path only",
                mount.engine, mount.path
            ));
        }
    }
    for store in &mut stores {
        let paths = walk(vault, &store.list_root(), plan).await?;
        let reads = paths.iter().map(|path| secret(vault, stead, store, path));
        let objects = api::concurrently(reads).await?;
        for (path, object) in paths.into_iter().zip(objects) {
            let name = format!("{}/{path}", store.mount.path);
            store.secrets.extend((!matches!(object, Ok(None))).then_some(path));
            plan.add(SECRET, name, object);
        }
    }
    Ok(stores)
}

/// Returns the sorted paths of the secrets below `root`.
pub(crate) async fn walk(vault: Reader<'_>, root: &str, plan: &mut Plan) -> Result<Vec<String>> {
    /// Bounds the depth of the folders.
    const MAX_PATH_BYTES: usize = 1024;
    let (mut paths, mut folders, mut seen) = (Vec::new(), vec![String::new()], 0);
    while let Some(folder) = folders.pop() {
        let location = format!("{root}{folder}");
        let names = match api::reached(list(vault, &location).await)? {
            Ok(names) if seen + names.len() > api::MAX_OBJECTS => Err(ApiError::too_many()),
            Ok(_) if folder.len() > MAX_PATH_BYTES => {
                Err(ApiError::Invalid(format!("the path has more than {MAX_PATH_BYTES} bytes")))
            }
            other => other,
        };
        let names = names.unwrap_or_else(|error| {
            plan.fail(SECRET, format!("{location}*"), format!("failed to list them: {error}"));
            Vec::new()
        });
        seen += names.len();
        for name in names {
            let list = if name.ends_with('/') { &mut folders } else { &mut paths };
            list.push(format!("{folder}{name}"));
        }
    }
    paths.sort();
    Ok(paths)
}

/// Returns `None` for a secret whose current version is deleted.
async fn secret(
    vault: Reader<'_>,
    stead: Reader<'_>,
    store: &Store,
    path: &str,
) -> Result<Option<Object>> {
    let name = format!("{}/{path}", store.mount.path);
    if clean_path(&name).map_err(ApiError::Invalid)? != name {
        return Err(ApiError::Invalid("its path has an empty segment".to_owned()));
    }
    let path = store.read_root() + path;
    let Secret { data, metadata } = match store.mount.version {
        2 => read(vault, &path).await?,
        _ => Secret { data: read(vault, &path).await?, ..Secret::default() },
    };
    let Some(data) = data else { return Ok(None) };
    let secret =
        KvSecret { data, version: metadata.number, custom_metadata: metadata.custom_metadata };
    let target = v1::secret(&name).path;
    let (current, index) = stead.get_indexed(&target).await?;
    let current = stead_sys::json::from_value::<KvSecret>(current).ok().map(|current| {
        let has_metadata =
            secret.custom_metadata.is_none() || secret.custom_metadata == current.custom_metadata;
        Current { index, is_equal: current.data == secret.data && has_metadata }
    });
    let writes = vec![Write::of(&v1::put_secret(&name).body(&secret))];
    Ok(Some(Object { current, writes, guard: Some(target), ..Object::default() }))
}
