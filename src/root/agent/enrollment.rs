//! Gives an agent its certificate from the built-in CA at startup.

use std::path::Path;
use std::time::Duration;

use anyhow::bail;
use stead_cluster::pki::ca::{CertificateAuthority, is_from_another_ca, token_ca_hash};
use stead_cluster::pki::enroll::{Enrollment, enroll};
use stead_cluster::pki::renew;
use stead_cluster::pki::tls::{Tls, TlsError, TlsFiles};
use stead_config::Config;
use stead_sys::clock;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::TaskSet;

/// Maximum time to retry enrollment while no server is reachable.
const ENROLL_TIMEOUT: Duration = Duration::from_mins(1);
const ENROLL_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Returns whether `text` has the format of a token from `stead operator join-token`.
pub fn is_join_token(text: &str) -> bool {
    token_ca_hash(text).is_some()
}

/// Returns whether `data_dir` holds an unexpired certificate from the cluster that issued `token`.
pub fn is_member(data_dir: &Path, token: &str) -> bool {
    let files = TlsFiles::own(&data_dir.join("tls"));
    !renew::valid_for(&files.cert).is_zero() && !is_from_another_ca(token, &files)
}

/// Ensures that the agent has a certificate from the built-in CA.
///
/// Enrolls with a server if the certificate is missing or expired, or if a client moves to another
/// cluster. A first server without a join token creates a new CA instead.
pub(super) async fn ensure_certificate(
    config: &Config,
    files: &TlsFiles,
    tasks: &TaskSet,
) -> anyhow::Result<()> {
    let (server, client) = (config.server.as_ref(), config.client.as_ref());
    // Written by `stead setup`.
    let token_file = config.data_dir.join("join-token");
    let token = config.join_token.clone().or_else(|| stead_sys::text_file::read(&token_file).ok());
    let has_cert = files.cert.exists();
    // A server with Raft state never changes clusters.
    let has_state = server.is_some() && config.data_dir.join("server/raft.db").exists();
    let changes_cluster =
        !has_state && token.as_ref().is_some_and(|token| is_from_another_ca(token, files));
    // A client certificate is not valid for a client that has since become a server.
    let is_usable = has_cert && Tls::load(files, &config.region, server.is_some()).is_ok();
    if is_usable && !changes_cluster && !renew::valid_for(&files.cert).is_zero() {
        if token.is_some_and(|token| is_from_another_ca(&token, files)) {
            tracing::warn!(
                "ignoring the join token: this server already belongs to another cluster; \
                 hint: stop the agent and move `server` out of its data directory (tasks keep \
                 running), or join the other server to this one"
            );
        }
        return Ok(());
    }
    let Some(token) = token else {
        // Start with the unusable certificate, so that tasks stay supervised and the log shows the
        // remedy. A server renews its own certificate.
        if has_cert {
            return follow_region(config, files);
        }
        if server.is_some_and(|server| server.bootstrap_expect == 1) {
            return Ok(CertificateAuthority::create(files, &config.region)?);
        }
        bail!(
            "this agent has no certificate yet; hint: run `stead operator join-token` on a \
             server of the cluster, then start this agent once with `-join-token`"
        );
    };
    let servers =
        server.map(|server| &server.join).or_else(|| client.map(|client| &client.servers));
    let servers: Vec<&String> = servers.into_iter().flatten().collect();
    let enrollment =
        Enrollment { token: &token, is_server: server.is_some(), region: &config.region };
    let started = clock::monotonic();
    loop {
        let mut failure =
            anyhow::anyhow!("no server address to join; hint: pass one, such as `-join 10.0.0.1`");
        let mut is_retryable = false;
        for address in &servers {
            match enroll(files, address, enrollment, tasks).await {
                Ok(()) => {
                    // The token is no longer needed.
                    drop(std::fs::remove_file(&token_file));
                    return Ok(());
                }
                Err(error) => {
                    is_retryable |= error.kind == ErrorKind::Unavailable;
                    failure =
                        anyhow::Error::new(error).context(format!("failed to join {address}"));
                }
            }
        }
        // Retry, because hosts may boot together or a server may be restarting.
        if !is_retryable || started.elapsed() > ENROLL_TIMEOUT {
            return Err(failure);
        }
        tracing::info!(error = format!("{failure:#}"), "no server is reachable yet; retrying");
        tokio::time::sleep(ENROLL_RETRY_INTERVAL).await;
    }
}

/// Issues a new certificate to a server whose `region` has changed, so that an existing cluster can
/// take a name of its own before it federates.
fn follow_region(config: &Config, files: &TlsFiles) -> anyhow::Result<()> {
    let is_renamed = config.server.is_some()
        && matches!(Tls::load(files, &config.region, true), Err(TlsError::Role { .. }));
    if is_renamed && let Some(authority) = CertificateAuthority::open(files)? {
        authority.reissue(files, &config.region)?;
        tracing::warn!(
            region = config.region,
            "this server's region has changed; hint: set the same `region` on every agent of the \
             cluster, and start each client-only agent once with a new `-join-token`"
        );
    }
    Ok(())
}
