//! Sends a message as plain-text mail.

use std::error::Error as _;
use std::io;

use lettre::message::header::ContentType;
use lettre::transport::smtp;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use stead_sys::{clock, self_signed, tasks};

use super::{SendError, reply};
use crate::config::{Channel, MailServer, Security, invalid};
use crate::message::Message;

/// Maximum length of a label in a domain name.
const MAX_LABEL_BYTES: usize = 63;

pub(super) async fn send(channel: &Channel, message: &Message) -> Result<(), SendError> {
    let failed = |error| describe(&error, channel);
    let mail = compose(channel, message)?;
    let name = hello_name(&message.server, channel.mailboxes()?.0.email.domain());
    let mut connection = connect(channel, &ClientId::Domain(name)).await?;
    if !channel.user.is_empty() {
        let credentials = Credentials::new(channel.user.clone(), channel.secret.clone());
        connection.auth(DEFAULT_MECHANISMS, &credentials).await.map_err(failed)?;
    }
    connection.send(mail.envelope(), &mail.formatted()).await.map_err(failed)?;
    connection.abort().await;
    Ok(())
}

/// Returns the name for `EHLO`: that of the server, in the sender's domain unless it has its own.
/// Google's relay rejects generic names, and Postfix can require a domain.
fn hello_name(server: &str, sender_domain: &str) -> String {
    let is_label = |label: &str| {
        (1..=MAX_LABEL_BYTES).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let is_name = |name: &str| name.split('.').all(is_label);
    let is_usable = is_name(server) && !server.starts_with("localhost");
    let host = if is_usable { server } else { "stead" };
    if host.contains('.') || !is_name(sender_domain) {
        return host.to_owned();
    }
    format!("{host}.{sender_domain}")
}

/// Returns a connection whose certificate is verified, unless the channel uses no TLS.
async fn connect(channel: &Channel, name: &ClientId) -> Result<AsyncSmtpConnection, SendError> {
    let failed = |error| describe(&error, channel);
    let MailServer { host, port, security } = channel.mail_server()?;
    let address = (host.clone(), port);
    let open = |tls| AsyncSmtpConnection::connect_tokio1(address, None, name, tls, None);
    if security == Security::None {
        return open(None).await.map_err(failed);
    }
    // lettre takes no verifier, and its own rejects a self-signed certificate. With a CA file, it
    // verifies only the handshake, and the chain is verified below, before a login or mail is sent.
    let has_ca = !channel.ca.is_empty();
    let tls = TlsParameters::builder(host.clone()).dangerous_accept_invalid_certs(has_ca);
    let tls = blocking(move || tls.build_rustls().map_err(io::Error::other)).await?;
    let wrapper = (security == Security::Tls).then(|| tls.clone());
    let mut connection = open(wrapper).await.map_err(failed)?;
    if security == Security::StartTls {
        connection.starttls(tls, name).await.map_err(failed)?;
    }
    if has_ca {
        let (chain, ca) = (connection.certificate_chain().map_err(failed)?, channel.ca.clone());
        blocking(move || self_signed::verify_chain(chain, &host, &ca)).await?;
    }
    Ok(connection)
}

fn compose(channel: &Channel, message: &Message) -> Result<lettre::Message, SendError> {
    let (from, to) = channel.mailboxes()?;
    let id = format!("<{}.stead@{}>", clock::unix_nanos(), from.email.domain());
    let mut mail = lettre::Message::builder().from(from).message_id(Some(id));
    for recipient in to {
        mail = mail.to(recipient);
    }
    let text = format!("{}\n\nSent by stead on {}.\n", message.text, message.server);
    let mail = mail.subject(format!("[stead] {}", message.title)).header(ContentType::TEXT_PLAIN);
    mail.body(text).map_err(|error| invalid("mail", error.to_string()).into())
}

/// Runs work that loads the CA certificates.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, SendError> {
    tasks::blocking(work).await.map_err(|error| SendError::Connect(error.to_string()))
}

fn describe(error: &smtp::Error, channel: &Channel) -> SendError {
    let Some(code) = error.status() else {
        return SendError::Connect(if error.is_response() {
            "invalid SMTP response; hint: check the port, and smtp:// or smtps://".to_owned()
        } else {
            error.to_string()
        });
    };
    let hint = match code.to_string().as_str() {
        "530" | "534" | "535" => "check the user and the password",
        _ if error.is_transient() => "the failure is temporary",
        _ => "check that the server accepts the sender and the recipients",
    };
    let reason = error.source().map(ToString::to_string).unwrap_or_default();
    let status = reply::with_reason(&format!("SMTP code {code}"), &reason, &channel.secret);
    SendError::Refused { status, hint }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_greeting_has_a_specific_domain_name() {
        for (server, expected) in [
            ("nas", "nas.example.com"),
            ("nas.example.org", "nas.example.org"),
            ("localhost.localdomain", "stead.example.com"),
            ("my nas", "stead.example.com"),
        ] {
            assert_eq!(hello_name(server, "example.com"), expected);
        }
    }
}
