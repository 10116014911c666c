//! The ACL objects behind the users of the web UI.
//!
//! Pure: no I/O, clock or randomness.

use super::AclToken;

/// The policy of Viewers and Operators.
pub const VIEWER_POLICY: &str = "stead-viewer";
/// The further policy of Operators. A token that has it is denied all tasks with host access.
pub const OPERATOR_POLICY: &str = "stead-operator";
/// Starts the secret of a user's token. The API accepts only UUIDs as chosen secrets.
pub const SECRET_PREFIX: &str = "user-";
/// Start of the paths of the web UI's sessions, in the variables of `_maintenance`.
pub const SESSIONS_PREFIX: &str = "account/sessions/";

impl AclToken {
    /// Whether the token belongs to a user. Only agents may learn its secret, which would bypass
    /// the password and the second factor.
    pub fn is_of_user(&self) -> bool {
        self.secret_id.reveal().starts_with(SECRET_PREFIX)
    }
}
