//! The files of `apiserver/gateway/dashboard/`, embedded in the binary.

use crate::response;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use kubus_client::etag;
use kubus_http::{Body, full};
use kubus_proto::ApiError;

macro_rules! embed {
    ($($name:literal)*) => {
        &[$(($name, include_bytes!(concat!("../../dashboard/", $name)))),*]
    };
}

/// Every file by its path below [`super::PATH`].
const FILES: &[(&str, &[u8])] = embed! {
    "client/discovery.js"
    "client/history.js"
    "client/http.js"
    "client/live.js"
    "client/logs.js"
    "client/manifests.js"
    "client/notifications.js"
    "client/objects.js"
    "client/search.js"
    "client/session.js"
    "client/usage.js"
    "client/user.js"
    "css/base.css"
    "css/code.css"
    "css/components.css"
    "css/data.css"
    "css/dialogs.css"
    "css/panels.css"
    "css/plots.css"
    "css/shell.css"
    "css/views.css"
    "icon.svg"
    "index.html"
    "main.js"
    "model/certificates.js"
    "model/claims.js"
    "model/containers.js"
    "model/diff.js"
    "model/format.js"
    "model/graph.js"
    "model/hosts.js"
    "model/jobs.js"
    "model/links.js"
    "model/logs.js"
    "model/problems.js"
    "model/range.js"
    "model/relations.js"
    "model/scope.js"
    "model/selector.js"
    "model/status.js"
    "model/usage.js"
    "model/yaml.js"
    "reload.js"
    "shell/connection.js"
    "shell/keys.js"
    "shell/navigation.js"
    "shell/palette.js"
    "shell/router.js"
    "shell/shell.js"
    "shell/theme.js"
    "terminal/kept.js"
    "terminal/parser.js"
    "terminal/screen.js"
    "terminal/view.js"
    "ui/chart.js"
    "ui/dialog.js"
    "ui/dom.js"
    "ui/editor.js"
    "ui/icons.js"
    "ui/log.js"
    "ui/panel.js"
    "ui/parts.js"
    "ui/plot.js"
    "ui/range.js"
    "ui/states.js"
    "ui/table.js"
    "ui/virtual.js"
    "views/backups.js"
    "views/bulk.js"
    "views/certificates.js"
    "views/claim/actions.js"
    "views/claim/plan.js"
    "views/claim/restore.js"
    "views/claim/snapshots.js"
    "views/claim/summary.js"
    "views/columns.js"
    "views/create.js"
    "views/history.js"
    "views/hosts.js"
    "views/kinds.js"
    "views/list.js"
    "views/notifications/page.js"
    "views/notifications/silences.js"
    "views/object/actions.js"
    "views/object/details.js"
    "views/object/drain.js"
    "views/object/events.js"
    "views/object/logs.js"
    "views/object/members.js"
    "views/object/page.js"
    "views/object/related.js"
    "views/object/requests.js"
    "views/object/summary.js"
    "views/object/terminal.js"
    "views/object/usage.js"
    "views/object/yaml.js"
    "views/operations.js"
    "views/overview.js"
    "views/problems.js"
    "views/report.js"
    "views/search/histogram.js"
    "views/search/line.js"
    "views/search/link.js"
    "views/search/page.js"
    "views/sign-in.js"
    "views/undo.js"
    "views/usage.js"
};

/// Serves a file. The files are public: they contain nothing about the cluster.
pub(super) fn respond<B>(request: &Request<B>) -> Result<Response<Body>, ApiError> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return Err(ApiError::not_allowed());
    }
    let mut response = Response::new(full(""));
    let Some(name) = request.uri().path().strip_prefix(super::PATH) else {
        *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
        // Relative, because `kubectl proxy` may serve the API below a prefix.
        response.headers_mut().insert(header::LOCATION, HeaderValue::from_static("dashboard/"));
        return Ok(response);
    };
    let name = if name.is_empty() { "index.html" } else { name };
    let (_, content) = FILES.iter().find(|(file, _)| *file == name).ok_or_else(super::not_found)?;
    let tag = etag::of(content);
    if etag::matches(&crate::gateway::header_text(request.headers(), header::IF_NONE_MATCH), &tag) {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    } else {
        *response.body_mut() = full(*content);
    }
    response::set_content_type(&mut response, content_type(name));
    response.headers_mut().extend(HeaderValue::try_from(tag).map(|tag| (header::ETAG, tag)));
    Ok(response)
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "application/octet-stream",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::{Path, PathBuf};

    fn files(directory: &Path) -> Vec<PathBuf> {
        let paths = std::fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path());
        paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
    }

    #[test]
    fn every_file_that_a_browser_loads_is_embedded() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("dashboard");
        let found = files(&root);
        let names = found.iter().filter_map(|path| path.strip_prefix(&root).ok()?.to_str());
        let mut served: Vec<&str> = names.filter(|name| content_type(name) != "application/octet-stream").collect();
        served.sort_unstable();
        assert!(!served.iter().any(|name| name.starts_with("api/")), "the dashboard's endpoints would hide it");
        assert_eq!(FILES.iter().map(|(name, _)| *name).collect::<Vec<_>>(), served);
    }
}
