//! The web dashboard. It is a static application that calls the Kubernetes API with the user's own credentials; the
//! gateway adds only sign-in and the few computations that a browser cannot do.

mod assets;
mod authenticate;
mod browser;
mod certificates;
mod diagnosis;
mod manifest;
mod notifications;
mod seal;
mod session;
mod sign_out;
mod user;

pub(crate) use authenticate::{authenticate, has_session};
pub(crate) use browser::Isolation;
pub use session::{Sessions, TICKET_LIFETIME_S};

use crate::{Gateway, body, response};
use authenticate::CertificateExpiry;
use http::{HeaderValue, Method, Request, Response, header};
use hyper::body::Incoming;
use kubus_http::Body;
use kubus_proto::user::{Credential, OnBehalf};
use kubus_proto::{ApiError, Reason};
use serde::Deserialize;
use serde_json::{Value, json};
use user::User;

/// Where the gateway serves the dashboard.
pub const PATH: &str = "/dashboard/";
/// `POST`: returns `{"ticket": …}`, which signs one browser in as the caller.
pub const TICKETS_PATH: &str = "/dashboard/api/tickets";
const SESSION_PATH: &str = "/dashboard/api/session";
const WHY_PATH: &str = "/dashboard/api/why";
const MANIFEST_PATH: &str = "/dashboard/api/manifest";
const CERTIFICATES_PATH: &str = "/dashboard/api/certificates";
const NOTIFICATIONS_PATH: &str = "/dashboard/api/notifications";
const REFERENCES_PATH: &str = "/dashboard/api/references";
const API_PREFIX: &str = "/dashboard/api/";

/// The body of a sign-in request.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum SignIn {
    Ticket(String),
    Token(String),
}

/// Whether `path` belongs to the dashboard.
pub(crate) fn owns(path: &str) -> bool {
    path.starts_with(PATH) || Some(path) == PATH.strip_suffix('/')
}

/// Serves a path that the dashboard [`owns`]. Errors become `Status` responses.
pub(crate) async fn handle(
    gateway: &Gateway,
    caller: Result<OnBehalf, ApiError>,
    request: Request<Incoming>,
) -> Response<Body> {
    let result = if request.uri().path().starts_with(API_PREFIX) {
        api(gateway, caller, request).await
    } else {
        assets::respond(&request)
    };
    let mut response = result.unwrap_or_else(|error| response::from_error(&error));
    browser::harden(response.headers_mut());
    response
}

async fn api(
    gateway: &Gateway,
    caller: Result<OnBehalf, ApiError>,
    request: Request<Incoming>,
) -> Result<Response<Body>, ApiError> {
    let (parts, content) = request.into_parts();
    let user = User::new(gateway.bus()?, caller?, &parts.headers);
    let query = kubus_proto::path::query_pairs(parts.uri.query().unwrap_or_default());
    let parameter = |name: &str| query.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value.as_str());
    let sessions = || {
        let message = "this address has no sign-in of its own; open the dashboard on a gateway with: kubus dashboard";
        gateway.sessions().ok_or_else(|| ApiError::new(Reason::NotFound, message))
    };
    match (parts.method, parts.uri.path()) {
        (Method::POST, TICKETS_PATH) => {
            // Otherwise a session could renew itself forever.
            if session::presented(&parts.headers).is_some() {
                return Err(ApiError::new(Reason::Forbidden, "a dashboard session cannot create tickets"));
            }
            user.require_authenticated().await?;
            let not_after_s = parts.extensions.get::<CertificateExpiry>().map(|expiry| expiry.0);
            Ok(json_response(&json!({"ticket": sessions()?.ticket(user.on_behalf(), not_after_s)?})))
        }
        (Method::POST, SESSION_PATH) => {
            browser::require_same_origin(&parts.headers, &parts.uri)?;
            let (sessions, content) = (sessions()?, body::read(content).await?);
            let sign_in = serde_json::from_slice(&content.bytes)
                .map_err(|_| ApiError::new(Reason::BadRequest, r#"expected {"ticket": "…"} or {"token": "…"}"#))?;
            let grant = match sign_in {
                SignIn::Ticket(ticket) => sessions.redeem(&ticket)?,
                SignIn::Token(token) => session::Grant::of(Credential::Bearer(token)),
            };
            user.with(&grant).require_authenticated().await?;
            let opened = sessions.open(grant)?;
            let mut response = json_response(&json!({"session": opened.token, "expires": opened.expires_s}));
            response.headers_mut().insert(header::SET_COOKIE, opened.cookie);
            Ok(response)
        }
        (Method::DELETE, SESSION_PATH) => {
            browser::require_same_origin(&parts.headers, &parts.uri)?;
            if let Some(session) = parts.extensions.get::<session::SessionId>() {
                sign_out::end(gateway, session).await?;
            }
            let mut response = json_response(&json!({}));
            response.headers_mut().insert(header::SET_COOKIE, sessions()?.expired_cookie()?);
            Ok(response)
        }
        (Method::GET, WHY_PATH) => Ok(json_response(&diagnosis::why(&user, parameter("path")).await?)),
        (Method::POST, MANIFEST_PATH) => {
            user.require_authenticated().await?;
            Ok(json_response(&manifest::object(&body::read(content).await?.bytes)?))
        }
        (Method::GET, CERTIFICATES_PATH) => {
            Ok(json_response(&certificates::list(&user, parameter("namespace"), parameter("name")).await?))
        }
        (Method::GET, REFERENCES_PATH) => Ok(json_response(&json!(kubus_api::references::graph_edges()))),
        (Method::GET, NOTIFICATIONS_PATH) => Ok(json_response(&notifications::list(&user).await?)),
        // Not POST, which another site's form could send through a proxy that adds credentials.
        (Method::PATCH, NOTIFICATIONS_PATH) => {
            user.require_authenticated().await?;
            Ok(json_response(&notifications::edit(&user, &body::read(content).await?.bytes).await?))
        }
        (
            _,
            TICKETS_PATH | SESSION_PATH | WHY_PATH | MANIFEST_PATH | CERTIFICATES_PATH | NOTIFICATIONS_PATH
            | REFERENCES_PATH,
        ) => Err(ApiError::not_allowed()),
        _ => Err(not_found()),
    }
}

fn json_response(value: &Value) -> Response<Body> {
    let mut response = Response::new(kubus_http::full(value.to_string()));
    response::set_content_type(&mut response, kubus_proto::codec::JSON);
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn not_found() -> ApiError {
    ApiError::new(Reason::NotFound, "the dashboard has no such page; open /dashboard/")
}
