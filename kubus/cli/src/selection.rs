//! Selects the objects that a command acts on: by name, `-f`, `-l` or `--all`.

use crate::context::{Context, Query};
use crate::error::{CliError, Result};
use crate::fail;
use crate::manifest::{self, FileArgs};
use crate::resource_args::ResourceArgs;
use clap::Args;
use kubus_proto::KindRow;
use kubus_proto::selector::{FieldSelector, Selector};
use serde_json::{Value, json};

/// Default page size of list requests.
pub const CHUNK_SIZE: usize = 500;
/// Maximum number of pages of one list.
pub const CHUNK_LIMIT: usize = 10_000;

/// The label and field selector flags.
#[derive(Args, Clone, Debug, Default)]
pub struct SelectorArgs {
    /// Label selector, e.g. -l app=web,tier!=db
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<String>,
    /// Field selector, e.g. --field-selector status.phase=Running
    #[arg(long, value_name = "SELECTOR")]
    pub field_selector: Option<String>,
}

impl SelectorArgs {
    /// Whether no selector is set. A blank one counts as unset: `-l "$SELECTOR"` with an empty SELECTOR must not select
    /// everything.
    pub fn is_empty(&self) -> bool {
        self.labels().is_empty() && self.fields().is_empty()
    }

    fn labels(&self) -> &str {
        self.selector.as_deref().unwrap_or_default().trim()
    }

    fn fields(&self) -> &str {
        self.field_selector.as_deref().unwrap_or_default().trim()
    }

    fn parsed(&self) -> Result<(Selector, FieldSelector)> {
        let refused = |e: kubus_proto::selector::SelectorError| CliError::message(e.to_string());
        let labels = Selector::parse(self.labels()).map_err(refused)?;
        Ok((labels, FieldSelector::parse(self.fields()).map_err(refused)?))
    }

    /// The query parameters. An invalid selector fails here, before any request.
    pub fn query(&self) -> Result<Query> {
        self.parsed()?;
        Ok(Query::new().with("labelSelector", self.labels()).with("fieldSelector", self.fields()))
    }

    /// Whether an object that was named in a manifest matches the selectors.
    pub fn selects(&self, row: &KindRow, object: &Value) -> Result<bool> {
        let (labels, fields) = self.parsed()?;
        let selectable = row.selectable(object);
        Ok(labels.matches(&selectable.labels) && fields.matches(&selectable.fields))
    }
}

/// The `--chunk-size` flag.
#[derive(Args, Clone, Copy, Debug)]
pub struct ChunkArgs {
    /// Page size for large lists; 0 turns pagination off
    #[arg(long, value_name = "N", default_value_t = CHUNK_SIZE)]
    pub chunk_size: usize,
}

/// A selected object.
#[derive(Clone, Debug)]
pub struct Selected {
    /// Row of its kind.
    pub row: &'static KindRow,
    /// The object.
    pub object: Value,
}

impl Selected {
    /// Its name.
    pub fn name(&self) -> &str {
        self.object["metadata"]["name"].as_str().unwrap_or_default()
    }

    /// Its namespace, empty for cluster-scoped kinds.
    pub fn namespace(&self) -> &str {
        self.object["metadata"]["namespace"].as_str().unwrap_or_default()
    }
}

/// The arguments that select objects.
#[derive(Clone, Debug)]
pub struct Selection<'a> {
    /// `TYPE NAME…`, `TYPE/NAME…`
    pub words: &'a [String],
    /// `-f`
    pub files: &'a FileArgs,
    /// `-l`
    pub selectors: &'a SelectorArgs,
    /// `--all`
    pub all: bool,
    /// `-A`
    pub all_namespaces: bool,
}

/// Like [`select`], for a command that has no selectors and needs an object.
pub async fn select_named(
    context: &Context,
    words: &[String],
    files: &FileArgs,
) -> Result<(Vec<Selected>, Vec<CliError>)> {
    let selectors = SelectorArgs::default();
    let selection = Selection { words, files, selectors: &selectors, all: false, all_namespaces: false };
    let (objects, errors) = select(context, &selection).await?;
    if objects.is_empty() && errors.is_empty() {
        fail!("You must provide one or more resources by argument or filename.");
    }
    Ok((objects, errors))
}

/// Fetches the selected objects. Errors for single objects are returned separately, so that the command can continue
/// with the others.
pub async fn select(context: &Context, selection: &Selection<'_>) -> Result<(Vec<Selected>, Vec<CliError>)> {
    select_in_chunks(context, selection, CHUNK_SIZE).await
}

/// Like [`select`], with the given page size (0 for no pagination).
pub async fn select_in_chunks(
    context: &Context,
    selection: &Selection<'_>,
    chunk_size: usize,
) -> Result<(Vec<Selected>, Vec<CliError>)> {
    let (mut found, mut errors) = (Vec::new(), Vec::new());
    if !selection.files.is_empty() {
        if !selection.words.is_empty() {
            fail!("when paths, URLs, or stdin is provided as input, you may not specify resource arguments as well");
        }
        let (manifests, wrong) = manifest::read(selection.files, context).await?;
        errors.extend(wrong);
        for manifest in manifests {
            let namespace = manifest.namespace(context.explicit_namespace.as_deref())?;
            match context.get(manifest.row, &namespace, manifest.name()).await {
                Ok(object) if selection.selectors.selects(manifest.row, &object)? => {
                    found.push(Selected { row: manifest.row, object });
                }
                Ok(_) => {}
                Err(error) => errors.push(error),
            }
        }
        return Ok((found, errors));
    }
    let args = ResourceArgs::parse(selection.words, context).await?;
    if args.is_empty() {
        fail!("one or more resources must be specified as <resource> <name> or <resource>/<name>");
    }
    if args.has_names() && (!selection.selectors.is_empty() || selection.all) {
        fail!("name cannot be provided when a selector is specified");
    }
    if args.has_kinds() && selection.selectors.is_empty() && !selection.all {
        fail!("resource(s) were provided, but no name was specified");
    }
    for arg in args.args {
        match arg.name {
            Some(name) => match context.get(arg.row, &context.namespace_of(arg.row), &name).await {
                Ok(object) => found.push(Selected { row: arg.row, object }),
                Err(error) => errors.push(error),
            },
            None => {
                let namespace = if selection.all_namespaces { String::new() } else { context.namespace_of(arg.row) };
                let list = list_all(context, arg.row, &namespace, selection.selectors.query()?, chunk_size).await?;
                found.extend(list.items.into_iter().map(|object| Selected { row: arg.row, object }));
            }
        }
    }
    Ok((found, errors))
}

/// Reads the objects from their manifests alone, for `--local`.
pub async fn from_files(files: &FileArgs, context: &Context) -> Result<(Vec<Selected>, Vec<CliError>)> {
    let (manifests, errors) = manifest::read(files, context).await?;
    let selected = |manifest: manifest::Manifest| Selected { row: manifest.row, object: manifest.object };
    Ok((manifests.into_iter().map(selected).collect(), errors))
}

/// A list with all pages combined.
#[derive(Debug, Default)]
pub struct ObjectList {
    /// Its objects, each with kind and version.
    pub items: Vec<Value>,
    /// The resourceVersion to watch from.
    pub resource_version: String,
}

/// Reads all pages of a list (`chunk_size` 0 for no pagination). An empty namespace means all namespaces.
pub async fn list_all(
    context: &Context,
    row: &KindRow,
    namespace: &str,
    query: Query,
    chunk_size: usize,
) -> Result<ObjectList> {
    let mut all = ObjectList::default();
    let mut token = String::new();
    for _ in 0..CHUNK_LIMIT {
        let limit = if chunk_size == 0 { String::new() } else { chunk_size.to_string() };
        let query = query.clone().with("limit", limit).with("continue", &token);
        let mut list = context.list(row, namespace, query).await?;
        all.resource_version = list["metadata"]["resourceVersion"].as_str().unwrap_or_default().to_owned();
        if let Value::Array(items) = list["items"].take() {
            all.items.extend(items.into_iter().map(|mut item| {
                // List items omit their kind and apiVersion, which standalone objects need.
                item["apiVersion"] = json!(row.api_version());
                item["kind"] = json!(row.kind);
                item
            }));
        }
        token = list["metadata"]["continue"].as_str().unwrap_or_default().to_owned();
        if token.is_empty() {
            return Ok(all);
        }
    }
    fail!("listing {} exceeded the page limit; use a larger --chunk-size or a selector", row.plural)
}
