//! The control plane's side of the conversation with a host that runs restic.

use super::repository::Repository;
use kubus_host::restic::conversation::{Message, read, write};
use kubus_host::restic::listener::{Request, Response};
use kubus_host::{Admin, Host, Request as HostRequest};
use serde_json::Value;
use std::io::{Read, Write};

/// Sends `request`, serves the host from `repository`, and returns its result.
pub fn serve(
    admin: &Admin,
    host: &Host,
    request: HostRequest,
    repository: &mut Repository<'_>,
    mut notify: impl FnMut(&Message) -> anyhow::Result<()>,
) -> anyhow::Result<Value> {
    admin.converse(host, request, &mut |input, output| respond(input, output, repository, &mut notify))
}

/// Responds to the host's messages until its result.
pub fn respond(
    input: &mut dyn Read,
    output: &mut dyn Write,
    repository: &mut Repository<'_>,
    mut notify: impl FnMut(&Message) -> anyhow::Result<()>,
) -> anyhow::Result<Value> {
    loop {
        let response = match read(input)? {
            (Message::Request(request), body) => repository.respond(Request { body, ..request })?,
            (Message::Done(result), _) => return Ok(result),
            (message, _) => notify(&message).map(|()| Response::empty(200))?,
        };
        write(output, &response, &response.body)?;
    }
}
