//! Hashes passwords with Argon2id, one at a time and off the runtime's threads.

use std::sync::Arc;

use argon2::{Argon2, Params, PasswordHasher as _, PasswordVerifier as _};
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::acl::Secret;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::blocking;
use stead_view::account::MIN_PASSWORD_CHARS;
use tokio::sync::Semaphore;

use crate::secrets;

/// Above glibc's largest `mmap` threshold of 32 MiB, so the memory returns to the kernel.
const MEMORY_KIB: u32 = 46 * 1024;
const PASSES: u32 = 2;
const MAX_PASSWORD_BYTES: usize = 1024;

/// Checks a new password.
pub(crate) fn check(password: &Secret, name: &str) -> NodeApiResult<()> {
    let text = password.reveal();
    let problem = if text.chars().count() < MIN_PASSWORD_CHARS {
        format!("the password needs at least {MIN_PASSWORD_CHARS} characters")
    } else if text.len() > MAX_PASSWORD_BYTES {
        format!("the password is longer than {MAX_PASSWORD_BYTES} bytes")
    } else if text.to_lowercase() == name.to_lowercase() {
        "the password must differ from the name".to_owned()
    } else {
        return Ok(());
    };
    Err(fail(ErrorKind::Invalid, problem))
}

#[derive(Debug)]
pub(crate) struct Hasher(Arc<Semaphore>);

impl Default for Hasher {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }
}

impl Hasher {
    /// Returns a hash in the PHC string format, which includes the salt and the parameters.
    pub(crate) async fn hash(&self, password: &Secret) -> NodeApiResult<Secret> {
        let (password, salt) = (password.clone(), secrets::random::<16>()?);
        self.run(move || {
            let argon = Argon2::from(Params::new(MEMORY_KIB, PASSES, 1, None).ok()?);
            let hash = argon.hash_password_with_salt(password.reveal().as_bytes(), salt.as_bytes());
            Some(Secret::from(hash.ok()?.to_string()))
        })
        .await
    }

    /// Takes as long without a hash as with one, so the time does not reveal whether a user exists.
    pub(crate) async fn verify(
        &self,
        password: &Secret,
        hash: Option<Secret>,
    ) -> NodeApiResult<bool> {
        let Some(hash) = hash else { return self.hash(password).await.map(|_| false) };
        let password = password.clone();
        self.run(move || {
            Some(
                Argon2::default()
                    .verify_password(password.reveal().as_bytes(), hash.reveal())
                    .is_ok(),
            )
        })
        .await
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Option<T> + Send + 'static,
    ) -> NodeApiResult<T> {
        let permit = Arc::clone(&self.0).acquire_owned().await;
        // The thread holds the permit, because it keeps running if the request is cancelled.
        let done = blocking(move || {
            let _held = permit;
            Ok(work())
        });
        done.await
            .ok()
            .flatten()
            .ok_or_else(|| fail(ErrorKind::Internal, "failed to hash the password"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(text: &str) -> Secret {
        text.to_owned().into()
    }

    #[tokio::test]
    async fn only_the_same_password_matches_its_salted_hash() {
        let (hasher, password) = (Hasher::default(), secret("correct horse"));
        let hash = hasher.hash(&password).await.unwrap();
        assert!(hash.reveal().starts_with("$argon2id$v=19$m=47104,t=2,p=1$"));
        assert_ne!(hash, hasher.hash(&password).await.unwrap());
        assert!(hasher.verify(&password, Some(hash.clone())).await.unwrap());
        assert!(!hasher.verify(&secret("correct horse "), Some(hash)).await.unwrap());
        assert!(!hasher.verify(&password, None).await.unwrap());
    }

    #[test]
    fn a_new_password_is_long_enough_and_not_the_name() {
        assert!(check(&secret("äöüäöüäöüä"), "anna").is_ok());
        for text in ["äöüäöüäöü", "Anna@example.com", &"x".repeat(1025)] {
            assert!(check(&secret(text), "anna@example.com").is_err(), "{text}");
        }
    }
}
