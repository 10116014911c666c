//! The objects that stay in Vault.

use stead_model::vault::acl_name;

use super::{NO_EQUIVALENT, Omitted};
use crate::api::{self, Reader, Result};
use crate::plan::Plan;
use crate::source::vault::{self as source, History, list};
use crate::vault::secrets::{BUILT_IN_ENGINES, walk};

const GRANT: &str = "if a job depends on their policies, run `stead vault allow`";

/// The kind, the folder that lists it, and the hint.
const LISTS: [(&str, &str, &str); 6] = [
    ("other namespaces", "sys/namespaces", "import each with VAULT_NAMESPACE"),
    ("entities", "identity/entity/name", GRANT),
    ("groups", "identity/group/name", GRANT),
    ("token roles", "auth/token/roles", NO_EQUIVALENT),
    ("OIDC clients", "identity/oidc/client", NO_EQUIVALENT),
    ("secrets in the token's cubbyhole", "cubbyhole/", "move them to a KV mount first"),
];

/// Lists the objects that `plan`, an import from Vault, does not copy.
pub async fn of_vault(vault: Reader<'_>, auth_path: &str, plan: &Plan) -> Result<Omitted> {
    let (mut omitted, auth_path) = (Omitted::default(), auth_path.trim_matches('/'));
    for (kind, folder, hint) in LISTS {
        let names = omitted.read(kind, list(vault, folder).await)?;
        omitted.add(kind, names, hint);
    }
    let roles = format!("auth/{auth_path}/role");
    for (kind, folder, planned) in
        [("policies", "sys/policies/acl", "ACL policy"), ("roles", roles.as_str(), "ACL role")]
    {
        let mut names = omitted.read(kind, list(vault, folder).await)?;
        names.retain(|name| {
            let copy = acl_name(name);
            name != "root" && !plan.changes.iter().any(|it| it.kind == planned && it.name == copy)
        });
        omitted.add(kind, names, "the imported jobs keep only their access to KV secrets");
    }
    let kind = "auth methods";
    let methods = omitted.read(kind, vault.get(source::auth_methods()).await)?.data;
    let others =
        methods.keys().map(|path| path.trim_matches('/')).filter(|path| *path != auth_path);
    omitted.add(kind, others.map(str::to_owned), "their users and tokens have no access to stead");

    let (kind, mut others) = ("data of other engines", Vec::new());
    let engines = omitted.read(kind, vault.get(source::engines()).await)?;
    for (path, mount) in engines.data.iter().flatten() {
        let (path, engine) = (path.trim_matches('/'), mount.engine.trim_start_matches("ns_"));
        if !matches!(engine, "kv" | "generic") {
            others.extend((!BUILT_IN_ENGINES.contains(&engine)).then(|| path.to_owned()));
        } else if mount.options.version == "2" {
            histories(vault, path, &mut omitted).await?;
        }
    }
    omitted.add(kind, others, "keep Vault for them");
    Ok(omitted)
}

/// Adds the secrets that have recoverable data besides their current version.
async fn histories(vault: Reader<'_>, mount: &str, omitted: &mut Omitted) -> Result<()> {
    let (kind, root) = ("earlier or deleted versions of secrets", &format!("{mount}/metadata/"));
    // The import's own plan reports the folders that cannot be listed.
    let paths = walk(vault, root, &mut Plan::default()).await?;
    let reads = paths.iter().map(|path| async move {
        let found = source::read(vault, &format!("{root}{path}")).await;
        found.map(|found| has_history(&found).then(|| format!("{mount}/{path}")))
    });
    let mut names = Vec::new();
    for result in api::concurrently(reads).await? {
        names.extend(omitted.read(kind, result)?);
    }
    omitted.add(kind, names, "keep a snapshot of Vault if you may need them");
    Ok(())
}

fn has_history(History { current_version, versions }: &History) -> bool {
    versions.iter().any(|(number, it)| {
        !it.destroyed && (*number != current_version.to_string() || !it.deletion_time.is_empty())
    })
}
