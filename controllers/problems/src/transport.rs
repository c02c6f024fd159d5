//! Sends a message over HTTP. No error repeats the URL or the response's body, which can repeat the URL.

use crate::message::Message;
use crate::notifier::Failure;
use crate::text::line;
use kubus_client::internal::{retry_after, system_tls, tls::agent_trusting};
use kubus_proto::clock;
use std::time::Duration;
use ureq::{Agent, Error};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Blocks.
pub fn send(message: &Message) -> Result<(), Failure> {
    let origin = message.receiver.origin().unwrap_or_default();
    let failure = |error: Error| Failure { cause: format!("{origin}: {}", describe(&error)), ..Failure::default() };
    // A redirect would turn the POST into a GET, whose success would hide that nothing was delivered.
    let config = Agent::config_builder()
        .max_redirects(0)
        .http_status_as_error(false)
        .user_agent("kubus")
        .timeout_global(Some(REQUEST_TIMEOUT));
    let agent = match message.receiver.ca.as_str() {
        "" => Agent::from(config.tls_config(system_tls()).build()),
        pem => agent_trusting(config.build(), pem.as_bytes()).map_err(|error| failure(error.into()))?,
    };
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
        let retry_after = retry_after(response.headers(), clock::now()).unwrap_or_default();
        return Err(Failure { cause: format!("{origin} responded with {}{advice}", response.status()), retry_after });
    }
    Ok(())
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
