//! Sends a message over HTTP. No error repeats the URL's path, query or login, or the token.

use crate::batch::Refusal;
use crate::message::{Message, basic_credentials};
use crate::notifier::Failure;
use crate::text::line;
use kubus_http::client::{ClientBuilder, Redirects, Timeout, status_with_reason};
use kubus_http::retry_after;
use kubus_proto::clock;
use kubus_proto::path::decode;
use std::io::{ErrorKind, Read};
use std::time::Duration;
use ureq::Error;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// A longer body is a web page rather than a reason.
const REASON_LIMIT_BYTES: usize = 4 << 10;
/// A shorter part of a secret occurs inside ordinary words.
const DISTINCT_BYTES: usize = 6;

/// Blocks.
pub fn send(message: &Message) -> Result<(), Failure> {
    let origin = message.receiver.origin().unwrap_or_default();
    let failure = |error: Error| {
        // A server can close the connection instead of reading a large body.
        let is_closed = matches!(&error, Error::Io(error)
            if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof));
        let refusal = if is_closed { Refusal::Unclear } else { Refusal::Unrelated };
        Failure { cause: format!("{origin}: {}", describe(&error)), refusal, ..Failure::default() }
    };
    let builder = match message.receiver.ca.as_str() {
        "" => ClientBuilder::external(),
        pem => ClientBuilder::external().trusting(pem.as_bytes()).map_err(|error| failure(error.into()))?,
    };
    let agent = builder.blocking(Timeout::Request(REQUEST_TIMEOUT), Redirects::Never);
    let mut result = Ok(());
    for request in message.requests(clock::now()).map_err(|error| failure(error.into()))? {
        let response = if request.body().is_empty() { agent.run(request.map(drop)) } else { agent.run(request) };
        let response = response.map_err(failure)?;
        let advice = match response.status().as_u16() {
            200..300 => continue,
            300..400 => "; set the URL that it redirects to",
            401 | 403 => "; check the credentials",
            400 | 404 | 405 | 410 => "; check the URL and the type",
            _ => "",
        };
        let refusal = match response.status().as_u16() {
            400 | 413 | 422 => Refusal::Content,
            403 | 406 | 500 => Refusal::Unclear,
            _ => Refusal::Unrelated,
        };
        let retry_after = retry_after(response.headers(), clock::now()).unwrap_or_default();
        let (head, body) = response.into_parts();
        let body = std::io::read_to_string(body.into_reader().take(REASON_LIMIT_BYTES as u64));
        let body = body.ok().filter(|body| body.len() < REASON_LIMIT_BYTES).unwrap_or_default();
        let status = status_with_reason(head.status, without_secrets(&body, message).as_bytes());
        result = Err(Failure { cause: format!("{origin} responded with {status}{advice}"), retry_after, refusal });
        // One refused alert must not let those in the later requests expire.
        if refusal != Refusal::Content {
            break;
        }
    }
    result
}

/// Hides each word that has a part of the URL or of the credentials. Parts survive whatever escaping the server applies.
fn without_secrets(body: &str, message: &Message) -> String {
    let url = &message.receiver.url;
    let login = basic_credentials(url).unwrap_or_default();
    let secrets = parts(&format!("{url} {} {login} {}", decode(url), message.receiver.token));
    let is_secret = |part: &String| {
        secrets.iter().any(|secret| part == secret || (secret.len() >= DISTINCT_BYTES && part.contains(secret)))
    };
    let words = body.split_whitespace().map(|word| if parts(&decode(word)).iter().any(is_secret) { "…" } else { word });
    words.collect::<Vec<_>>().join(" ")
}

fn parts(text: &str) -> Vec<String> {
    let parts = text.split(|character: char| !character.is_alphanumeric());
    parts.filter(|part| !part.is_empty()).map(str::to_lowercase).collect()
}

fn describe(error: &Error) -> String {
    match error {
        Error::Http(_) | Error::BadUri(_) => "the URL is not valid".to_owned(),
        Error::Protocol(_) => "the response is not HTTP; check the scheme and the port".to_owned(),
        Error::Timeout(_) => format!("no response within {} s", REQUEST_TIMEOUT.as_secs()),
        Error::Io(error) => line(&error.to_string()),
        other => line(&other.to_string()),
    }
}
