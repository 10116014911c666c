//! Resolves the TLS options of a route.
//!
//! Pure: no I/O, clock or randomness.

use super::candidate::Candidate;
use crate::extensions::ExtendedSettings;
use crate::tags::{Kind, Tls};
use crate::tls_options::{ClientAuth, DEFAULT};

/// Sets the route's options. A route that needs a certificate loses its entry points without TLS.
pub(super) fn resolve(
    settings: &ExtendedSettings,
    route: &mut Candidate<'_>,
) -> Result<(), String> {
    let router = route.router;
    let (own, traefik) = (router.guard.client_cert.as_deref(), router.tls_options.as_deref());
    if let Some((own, traefik)) = own.zip(traefik).filter(|(own, traefik)| own != traefik) {
        return Err(format!("it has the TLS options {own:?} and {traefik:?}; hint: remove one"));
    }
    let named = own.or(traefik);
    let name = named.unwrap_or(DEFAULT);
    let Some(options) = settings.extensions.tls_options.get(name) else {
        return named.map_or(Ok(()), |name| {
            Err(format!(
                "unknown TLS options {name:?}, which may require client certificates; hint: define \
                 `tls_options {name:?} {{ … }}` in the agent's `ingress` block"
            ))
        });
    };
    if own.is_some() && options.client_auth == ClientAuth::None {
        return Err(format!("the TLS options {name:?} have no CA; hint: set `client_ca_files`"));
    }
    let (entry, is_required) = (&mut route.entry, options.client_auth == ClientAuth::Required);
    if entry.secure.is_empty() || router.tls == Tls::Passthrough {
        if is_required && named.is_some() {
            return Err(
                "client certificates need a route whose TLS ends at the ingress; hint: use \
                        an HTTPS entry point, and no `tls.passthrough`"
                    .to_owned(),
            );
        }
        return Ok(());
    }
    if is_required && router.kind == Kind::Tcp {
        entry.plain.clear();
    } else if is_required {
        entry.redirect.append(&mut entry.plain);
    }
    route.options.tls_options = Some(name.to_owned());
    route.needs_certificate = is_required;
    Ok(())
}
