//! Resolves `user[:group]` (names or IDs) against the contents of a passwd file and a group file.
//!
//! The files come from the image for containers and from the host for processes. They are parsed
//! directly, so no NSS library is ever loaded from an image.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

/// Resolved IDs and home directory of a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UserIds {
    pub uid: u32,
    pub gid: u32,
    /// Supplementary groups. Includes the primary group, because a process could otherwise drop it
    /// to bypass negative group permissions (CVE-2022-36109).
    pub groups: Vec<u32>,
    pub home: String,
    /// Login name, if the user has a passwd entry.
    pub name: Option<String>,
}

struct Account<'a> {
    name: &'a str,
    uid: u32,
    gid: u32,
    home: &'a str,
}

fn accounts(passwd: &str) -> impl Iterator<Item = Account<'_>> {
    passwd.lines().filter_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        let (uid, gid) = (fields.nth(1)?.parse().ok()?, fields.next()?.parse().ok()?);
        Some(Account { name, uid, gid, home: fields.nth(1).unwrap_or("/") })
    })
}

/// Yields the name, gid and member list of each group.
fn groups(group: &str) -> impl Iterator<Item = (&str, u32, &str)> {
    group.lines().filter_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        Some((name, fields.nth(1)?.parse().ok()?, fields.next().unwrap_or_default()))
    })
}

/// Resolves `user[:group]`. An empty string means root. Names must be listed in the files, but
/// numeric IDs need not be.
pub(crate) fn resolve(requested: &str, passwd: &str, group: &str) -> Result<UserIds, String> {
    let (user, requested_group) = match requested.split_once(':') {
        Some((user, group)) => (user, Some(group)),
        None => (requested, None),
    };
    let user = if user.is_empty() { "0" } else { user };
    let number = user.parse::<u32>().ok();
    let account = accounts(passwd)
        .find(|account| number.map_or(account.name == user, |uid| account.uid == uid));
    let mut identity = match (account, number) {
        (Some(account), _) => UserIds {
            uid: account.uid,
            gid: account.gid,
            groups: Vec::new(),
            home: if account.home.is_empty() { "/".into() } else { account.home.into() },
            name: Some(account.name.to_owned()),
        },
        (None, Some(uid)) => {
            let home = if uid == 0 { "/root" } else { "/" };
            UserIds { uid, gid: 0, groups: Vec::new(), home: home.into(), name: None }
        }
        (None, None) => return Err(format!("user `{user}` not found in /etc/passwd")),
    };
    if let Some(requested) = requested_group.filter(|group| !group.is_empty()) {
        identity.gid = resolve_gid(requested, group)?;
    } else {
        // Supplementary groups apply only when no group was specified.
        let name = identity.name.clone().unwrap_or_default();
        identity.groups = groups(group)
            .filter(|(_, gid, members)| {
                *gid != identity.gid
                    && members.split(',').any(|member| member == name && !name.is_empty())
            })
            .map(|(_, gid, _)| gid)
            .collect();
    }
    identity.groups.insert(0, identity.gid);
    Ok(identity)
}

/// Resolves a group name or ID to a gid.
pub(crate) fn resolve_gid(requested: &str, group: &str) -> Result<u32, String> {
    requested.parse().ok().map_or_else(
        || {
            groups(group)
                .find(|(name, _, _)| *name == requested)
                .map(|(_, gid, _)| gid)
                .ok_or_else(|| format!("group `{requested}` not found in /etc/group"))
        },
        Ok,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str =
        "root:x:0:0:root:/root:/bin/sh\nweb:x:33:34:Web:/var/www:/bin/false\nbroken\n";
    const GROUP: &str = "root:x:0:\nweb:x:34:\nvideo:x:44:web,other\nbad:x\n";

    fn numbers(requested: &str) -> (u32, u32, Vec<u32>) {
        let identity = resolve(requested, PASSWD, GROUP).unwrap();
        (identity.uid, identity.gid, identity.groups)
    }

    #[test]
    fn names_and_numbers_resolve() {
        assert_eq!(numbers(""), (0, 0, vec![0]));
        assert_eq!(numbers("web"), (33, 34, vec![34, 44]));
        assert_eq!(numbers("33"), (33, 34, vec![34, 44]));
        assert_eq!(numbers("web:video"), (33, 44, vec![44]));
        assert_eq!(numbers("1000:1001"), (1000, 1001, vec![1001]));
        assert_eq!(numbers("1000"), (1000, 0, vec![0]));
    }

    #[test]
    fn unknown_name_is_rejected() {
        assert_eq!(
            resolve("nobody", PASSWD, GROUP).unwrap_err(),
            "user `nobody` not found in /etc/passwd"
        );
        assert_eq!(
            resolve("web:x", PASSWD, GROUP).unwrap_err(),
            "group `x` not found in /etc/group"
        );
    }
}
