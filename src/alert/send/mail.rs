//! Sends a message as plain-text mail.

use std::io;

use lettre::message::header::ContentType;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, Tls, TlsParameters};
use lettre::transport::smtp::{self, AsyncSmtpTransport};
use lettre::{AsyncTransport as _, Tokio1Executor};
use stead_sys::{clock, tasks};

use super::SendError;
use crate::config::{Channel, Security, invalid};
use crate::message::Message;

pub(super) async fn send(channel: &Channel, message: &Message) -> Result<(), SendError> {
    let server = channel.mail_server()?;
    let tls = match server.security {
        Security::Tls => Tls::Wrapper(tls_parameters(&server.host, &channel.ca).await?),
        Security::StartTls => Tls::Required(tls_parameters(&server.host, &channel.ca).await?),
        Security::None => Tls::None,
    };
    let builder = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(server.host);
    let mut builder = builder.port(server.port).tls(tls);
    if !channel.user.is_empty() {
        let credentials = Credentials::new(channel.user.clone(), channel.secret.clone());
        builder = builder.credentials(credentials);
    }
    let (transport, mail) = (builder.build::<Tokio1Executor>(), compose(channel, message)?);
    transport.send(mail).await.map(drop).map_err(|error| describe(&error))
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

/// Loads the CA certificates on the blocking pool.
async fn tls_parameters(host: &str, ca: &str) -> Result<TlsParameters, SendError> {
    let (mut builder, ca) = (TlsParameters::builder(host.to_owned()), ca.to_owned());
    let build = move || {
        if !ca.is_empty() {
            let ca = Certificate::from_pem(ca.as_bytes()).map_err(io::Error::other)?;
            builder = builder.add_root_certificate(ca);
        }
        builder.build_rustls().map_err(io::Error::other)
    };
    tasks::blocking(build).await.map_err(|error| SendError::Connect(error.to_string()))
}

fn describe(error: &smtp::Error) -> SendError {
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
    SendError::Refused { status: format!("SMTP code {code}"), hint }
}
