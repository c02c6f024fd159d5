//! The settings that every route has. Optional behaviour is in `filters`. No I/O.

use kubus_proto::ingress_annotations::{Annotations, Hsts};
use std::time::Duration;

/// The default of `proxy-read-timeout`.
const DEFAULT_READ_TIMEOUT_S: u64 = 60;

/// The protocol used to talk to backends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BackendProtocol {
    /// HTTP/1.1.
    #[default]
    Http1,
    /// HTTP/2 without TLS (h2c), which gRPC uses.
    Http2,
}

impl BackendProtocol {
    /// Parses the `appProtocol` of a Service port.
    /// <https://kubernetes.io/docs/concepts/services-networking/service/#application-protocol>
    pub fn of_port(app_protocol: &str) -> Self {
        match app_protocol {
            "kubernetes.io/h2c" | "h2c" | "grpc" => Self::Http2,
            _ => Self::Http1,
        }
    }
}

/// When an Ingress's annotations redirect HTTP requests to HTTPS. `proxy::front` has the redirects that need none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TlsRedirect {
    /// Never.
    #[default]
    Never,
    /// If the host has a certificate (`ssl-redirect`).
    WithCertificate,
    /// Always (`force-ssl-redirect`).
    Always,
}

/// The settings of one Ingress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// When to redirect to HTTPS.
    pub to_tls: TlsRedirect,
    /// The backend protocol. `None` defers to the Service port's `appProtocol`.
    pub speech: Option<BackendProtocol>,
    /// How long to wait for the response headers. The timer restarts whenever the backend takes part of the request
    /// body.
    pub answer_limit: Duration,
    /// The `Strict-Transport-Security` of an Ingress's HTTPS responses.
    pub hsts: Hsts,
    /// Whether an Ingress's pods get request headers with an underscore in their name.
    pub passes_underscores: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            to_tls: TlsRedirect::Never,
            speech: None,
            answer_limit: Duration::from_secs(DEFAULT_READ_TIMEOUT_S),
            hsts: Hsts::Default,
            passes_underscores: false,
        }
    }
}

impl Settings {
    /// Parses the annotations. Invalid values are ignored.
    pub(crate) fn of(annotations: &Annotations<'_>) -> Self {
        let Annotations { routing, backend, .. } = annotations;
        let to_tls = match (routing.forces_tls, routing.redirects_to_tls) {
            (true, _) => TlsRedirect::Always,
            (false, true) => TlsRedirect::WithCertificate,
            (false, false) => TlsRedirect::Never,
        };
        let speech = backend
            .protocol
            .map(|protocol| if protocol.is_grpc { BackendProtocol::Http2 } else { BackendProtocol::Http1 });
        Self {
            to_tls,
            speech,
            answer_limit: Duration::from_secs(backend.read_timeout_s.unwrap_or(DEFAULT_READ_TIMEOUT_S)),
            hsts: routing.hsts.clone(),
            passes_underscores: backend.passes_underscores,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::ingress_annotations::PREFIX;
    use serde_json::json;

    #[test]
    fn annotations_are_read() {
        let seconds = Duration::from_secs;
        let usual = Settings::default();
        for (name, value, expected) in [
            ("ssl-redirect", "true", Settings { to_tls: TlsRedirect::WithCertificate, ..usual.clone() }),
            ("ssl-redirect", "false", usual.clone()),
            ("force-ssl-redirect", "true", Settings { to_tls: TlsRedirect::Always, ..usual.clone() }),
            ("backend-protocol", "GRPC", Settings { speech: Some(BackendProtocol::Http2), ..usual.clone() }),
            ("backend-protocol", "FCGI", usual.clone()),
            ("proxy-read-timeout", "3600", Settings { answer_limit: seconds(3_600), ..usual.clone() }),
            ("proxy-read-timeout", "soon", usual.clone()),
        ] {
            let annotation = format!("{PREFIX}{name}");
            let ingress = json!({"metadata": {"annotations": {annotation: value}}});
            let ingress = serde_json::from_value(ingress).expect("an ingress");
            assert_eq!(Settings::of(&Annotations::of(&ingress)), expected, "{name}: {value}");
        }
    }
}
