//! The lines of `kubus status` about claims: those on nodes that are down, and those whose standbys fail or are missing.

use crate::fetch::Fetcher;
use crate::rules::outlook::protection;
use crate::rules::stranded;
use crate::source::Source;
use crate::text::one_line;
use crate::typed::Node;
use crate::view::View;
use futures::future::BoxFuture;

/// The most nodes, and the most standbys, that get lines.
const OBJECTS_LIMIT: usize = 10;

/// One problem on each line. What the user may not read is left out.
pub fn endangered_claims<'a>(source: &'a dyn Source, down_nodes: &'a [String]) -> BoxFuture<'a, Vec<String>> {
    Box::pin(async move {
        let settled = Fetcher::new(source).settle(1, &|view, _| lines(view, down_nodes)).await;
        settled.into_iter().flat_map(|(lines, _)| lines).map(|line| one_line(&line)).collect()
    })
}

fn lines(view: &View, down_nodes: &[String]) -> Vec<String> {
    let mut lines = Vec::new();
    let nodes =
        down_nodes.iter().take(OBJECTS_LIMIT).filter_map(|name| -> Option<Node> { view.get_of("", name).found() });
    for node in nodes {
        let found = stranded::on_node(view, node);
        lines.extend(found.lines.iter().map(|line| line.full.clone()));
        if found.count > found.lines.len() {
            lines.push(format!("{} has {} more claims", node.name(), found.count - found.lines.len()));
        }
    }
    let warnings = protection::suspects(view).into_iter().filter_map(|claim| {
        // A finding with a cause is that of a standby's node, which has its own line.
        let finding = protection::of_claim(view, claim).filter(|own| own.is_unhealthy() && own.cause.is_none())?;
        let next = finding.next.as_ref().map(|command| format!("; run: {command}")).unwrap_or_default();
        Some(format!("claim {}/{} {}{next}", claim.namespace(), claim.name(), finding.summary))
    });
    lines.extend(warnings.take(OBJECTS_LIMIT));
    lines
}
