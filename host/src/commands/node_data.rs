//! Lists the users' data on this host's nodes, for the commands that would delete it. It reads the disk, so it needs no API.

use crate::processes::components::SIM_PROCESS;
use crate::{Home, home};
use anyhow::{Context, ensure};
use kubus_proto::local_snapshots;
use kubus_volumes::{Snapshots, deleted, old_copies};
use std::path::Path;

/// The prefix of a node agent's data directory.
const AGENT_PREFIX: &str = "nodeagent-";

/// Fails if deleting the `node`, or with `None` all nodes, would delete data that no other node has.
pub fn refuse_loss(home: &Home, node: Option<&str>) -> anyhow::Result<()> {
    let data = list(home, node).context("cannot check for data; to delete it unseen, add --delete-data")?;
    ensure!(
        data.is_empty(),
        "this would delete the only copy of:\n  {}\nFirst move the claims with `kubus volume move`, or add --delete-data",
        data.join("\n  ")
    );
    Ok(())
}

/// One line for each item. It includes nodes that the spec has lost, since a purge deletes their directories too.
pub fn list(home: &Home, node: Option<&str>) -> anyhow::Result<Vec<String>> {
    let mut nodes = Vec::new();
    for process in home::names(&home.data(""))? {
        let directory = home.data(&process);
        if process == SIM_PROCESS {
            nodes.extend(home::names(&directory)?.into_iter().map(|name| (directory.join(&name), name)));
        }
        if let Some(name) = process.strip_prefix(AGENT_PREFIX) {
            nodes.push((directory, name.to_owned()));
        }
    }
    let mut data = Vec::new();
    for (directory, name) in nodes.iter().filter(|(_, name)| node.is_none_or(|node| node == name)) {
        data.extend(of_node(directory)?.iter().map(|item| format!("{item} on node {name}")));
    }
    data.sort();
    Ok(data)
}

fn of_node(directory: &Path) -> anyhow::Result<Vec<String>> {
    let root = directory.join("local-volumes");
    let mut volumes = home::names(&root)?;
    volumes.retain(|name| !name.starts_with('.') && name != "lost+found");
    let mut data: Vec<String> = volumes.iter().map(|name| owner(name)).collect();

    for id in home::names(&root.join(local_snapshots::DIRECTORY))? {
        data.push(format!("snapshot {id}"));
    }
    for id in home::names(&root.join(deleted::DIRECTORY))?.iter().filter(|id| !id.ends_with(deleted::PURGING)) {
        data.push(kept(&root, id));
    }
    // `old_copies::list` takes a directory that it cannot read for an empty one.
    home::names(&root.join(old_copies::DIRECTORY))?;
    let copies = old_copies::list(&root);
    for copy in &copies {
        // A finished move leaves one copy that expires, and no volume.
        let is_moved = copy.expires
            && !volumes.contains(&copy.name)
            && copies.iter().all(|other| other.name != copy.name || other.time_ms <= copy.time_ms);
        if !is_moved {
            data.push(format!("an old copy of {}", owner(&copy.name)));
        }
    }
    for name in home::names(&directory.join("manifests"))? {
        data.push(format!("the static pod manifest {name}"));
    }
    Ok(data)
}

/// Describes a volume by its directory's name, which is `NAMESPACE_CLAIM_UID`.
fn owner(name: &str) -> String {
    match name.split('_').collect::<Vec<_>>()[..] {
        [namespace, claim, _] => format!("claim {namespace}/{claim}"),
        _ => format!("volume {name}"),
    }
}

/// Describes a deleted claim or snapshot. One with a damaged record is still listed.
fn kept(root: &Path, id: &str) -> String {
    if Snapshots::new(root).deleted_source(id).is_some() {
        return format!("the deleted snapshot {id}");
    }
    let record = std::fs::read(root.join(deleted::DIRECTORY).join(id).join("volume.json")).unwrap_or_default();
    let record: serde_json::Value = serde_json::from_slice(&record).unwrap_or_default();
    match record["namespace"].as_str().zip(record["claim"].as_str()) {
        Some((namespace, claim)) => format!("the deleted claim {namespace}/{claim}"),
        None => format!("the deleted volume {id}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_copies_are_named_and_leftovers_are_not() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = Home::at(directory.path().to_owned());
        let root = home.data("nodeagent-a").join("local-volumes");
        let create = |names: &[&str]| {
            names.iter().for_each(|name| std::fs::create_dir_all(root.join(name)).expect("created"));
        };
        create(&["lost+found", ".staging/work", ".deleted/1.purging", ".replaced/9.expires_shop_moved_2"]);
        refuse_loss(&home, None).expect("nothing would be lost");

        create(&["shop_data_3.sized", ".snapshots/4", ".deleted/5", ".replaced/8_shop_held_6"]);
        create(&[".replaced/7.expires_shop_moved_2"]);
        std::fs::write(root.join(".deleted/5/volume.json"), r#"{"namespace":"shop","claim":"old"}"#).expect("written");
        let expected = [
            "an old copy of claim shop/held on node a",
            "an old copy of claim shop/moved on node a",
            "claim shop/data on node a",
            "snapshot 4 on node a",
            "the deleted claim shop/old on node a",
        ];
        assert_eq!(list(&home, None).expect("listed"), expected);
        assert!(refuse_loss(&home, Some("a")).expect_err("refused").to_string().contains("--delete-data"));
        refuse_loss(&home, Some("b")).expect("another node has no data");
    }
}
