//! Downloads manifests by URL, for `-f` and for static pods.

use crate::client::{ClientBuilder, Redirects, Timeout};
use std::time::Duration;

/// Attempts for a server that responds with 5xx.
const ATTEMPT_LIMIT: usize = 3;
/// Timeout of one attempt.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum body size in bytes.
const BODY_LIMIT_BYTES: u64 = 64 << 20;

/// A URL cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DownloadError {
    /// The request failed or the body could not be read.
    #[error("unable to read URL {address:?}: {reason}")]
    Unreadable {
        /// The URL.
        address: String,
        /// The cause.
        reason: String,
    },
    /// The server returned an error status.
    #[error("unable to read URL {address:?}, server reported {status}, status code={code}")]
    Refused {
        /// The URL.
        address: String,
        /// The status code.
        code: u16,
        /// The status code with its reason phrase.
        status: String,
    },
}

/// Returns the body of the URL `address`.
pub async fn read(address: &str) -> Result<Vec<u8>, DownloadError> {
    let name = address.to_owned();
    let read = tokio::task::spawn_blocking(move || fetch(&name)).await;
    read.map_err(|error| DownloadError::Unreadable { address: address.to_owned(), reason: error.to_string() })?
}

fn fetch(address: &str) -> Result<Vec<u8>, DownloadError> {
    let unreadable = |reason: String| DownloadError::Unreadable { address: address.to_owned(), reason };
    let agent = ClientBuilder::external().blocking(Timeout::Request(TIMEOUT), Redirects::Follow);
    for attempt in 1.. {
        let mut response = agent.get(address).call().map_err(|error| unreadable(error.to_string()))?;
        let status = response.status();
        if status.is_success() {
            let body = response.body_mut().with_config().limit(BODY_LIMIT_BYTES).read_to_vec();
            return body.map_err(|error| unreadable(error.to_string()));
        }
        if !status.is_server_error() || attempt == ATTEMPT_LIMIT {
            let (code, status) = (status.as_u16(), status.to_string());
            return Err(DownloadError::Refused { address: address.to_owned(), code, status });
        }
    }
    unreachable!("the last attempt returns")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};

    #[tokio::test]
    async fn pages_are_read_and_refusals_told() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = format!("http://{}/f.yml", listener.local_addr().expect("an address"));
        let server = std::thread::spawn(move || {
            for response in ["503 Service Unavailable", "200 OK", "404 Not Found"] {
                let (mut stream, _) = listener.accept().expect("a client");
                let _ = stream.read(&mut [0; 4096]).expect("a request");
                write!(stream, "HTTP/1.1 {response}\r\ncontent-length: 4\r\nconnection: close\r\n\r\na: 1")
                    .expect("an answer");
            }
        });
        assert_eq!(read(&address).await.expect("a page"), b"a: 1");
        let error = read(&address).await.expect_err("no page").to_string();
        assert!(error.ends_with("server reported 404 Not Found, status code=404"), "{error}");
        server.join().expect("the server");
    }
}
