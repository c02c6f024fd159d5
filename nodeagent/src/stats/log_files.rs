//! `/logs/`: the log files of this node's pods. A kubelet serves all of `/var/log` there, with the host's own logs.

use super::{TEXT, not_found, response, text};
use crate::directories::entries;
use crate::telemetry::blocking;
use futures::TryStreamExt;
use http::{Response, StatusCode, Uri};
use http_body_util::{BodyExt, StreamBody};
use kubus_http::Body;
use std::io;
use std::path::{Path, PathBuf};
use tokio_util::io::ReaderStream;

const PREFIX: &str = "/logs";

enum Found {
    Listing(String),
    File(std::fs::File),
}

/// `root` holds `pods` and `containers`, and `uids` are those of the node's pods.
pub(super) async fn respond(root: Option<PathBuf>, uids: Vec<String>, uri: &Uri) -> Response<Body> {
    if uri.query().is_some_and(|query| query.split('&').any(|pair| pair.starts_with("query="))) {
        return text(StatusCode::BAD_REQUEST, "the logs of services are not served; read them on the host\n");
    }
    let Some(root) = root else { return not_found() };
    let relative = uri.path().strip_prefix(PREFIX).unwrap_or_default().trim_matches('/').to_owned();
    match blocking(move || find(&root.canonicalize()?, &uids, &relative)).await {
        Ok(Found::Listing(html)) => response(StatusCode::OK, "text/html; charset=utf-8", html),
        Ok(Found::File(file)) => {
            let frames = ReaderStream::new(tokio::fs::File::from_std(file)).map_ok(hyper::body::Frame::data);
            response(StatusCode::OK, TEXT, String::new())
                .map(|_| BodyExt::map_err(StreamBody::new(frames), Into::into).boxed_unsync())
        }
        Err(_) => not_found(),
    }
}

/// Where `path` leads, if that is served. Other nodes and clusters on this machine may share the directory.
fn resolve(root: &Path, uids: &[String], path: &Path) -> Option<PathBuf> {
    let target = path.canonicalize().ok().filter(|target| target.is_dir() || target.is_file())?;
    let segments: Vec<&str> = target.strip_prefix(root).ok()?.to_str()?.split('/').collect();
    let is_served = match segments[..] {
        ["" | "pods" | "containers"] => true,
        ["pods", pod, ..] => uids.iter().any(|uid| pod.rsplit('_').next() == Some(uid.as_str())),
        _ => false,
    };
    is_served.then_some(target)
}

fn find(root: &Path, uids: &[String], relative: &str) -> io::Result<Found> {
    let target =
        resolve(root, uids, &root.join(relative)).filter(|_| relative.split('/').all(|segment| segment != ".."));
    let target = target.ok_or(io::ErrorKind::NotFound)?;
    if target.is_file() {
        return std::fs::File::open(target).map(Found::File);
    }
    let link = |entry: PathBuf| {
        let slash = if resolve(root, uids, &entry)?.is_dir() { "/" } else { "" };
        let name = entry.file_name()?.to_str().filter(|name| !name.contains(['<', '>', '"', '&', ':']))?;
        Some(format!("<a href=\"{name}{slash}\">{name}{slash}</a>\n"))
    };
    let mut links: Vec<String> = entries(&target).filter_map(link).collect();
    links.sort();
    Ok(Found::Listing(format!("<pre>\n{}</pre>\n", links.concat())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_logs_of_the_nodes_pods_are_served() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let root = directory.path().canonicalize()?;
        for name in ["pods/a_own_1", "pods/a_other_2", "system"] {
            std::fs::create_dir_all(root.join(name))?;
            std::fs::write(root.join(name).join("0.log"), "")?;
        }
        std::os::unix::fs::symlink(root.join("system/0.log"), root.join("pods/a_own_1/link"))?;
        let get = |path: &str| find(&root, &["1".to_owned()], path);
        assert!(matches!(get("pods/a_own_1/0.log")?, Found::File(_)));
        assert!(matches!(get("")?, Found::Listing(html) if html == "<pre>\n<a href=\"pods/\">pods/</a>\n</pre>\n"));
        for path in ["system/0.log", "system/..", "pods/a_other_2/0.log", "pods/a_own_1/link"] {
            assert!(get(path).is_err(), "{path}");
        }
        Ok(())
    }
}
