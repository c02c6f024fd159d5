//! `kubus auth whoami`.

use super::review;
use crate::context::Context;
use crate::error::Result;
use crate::printer::OutputArgs;
use crate::printer::tabwriter::TabWriter;
use clap::Args;
use kubus_proto::go_format::{plain, sorted};
use kubus_proto::kinds::review as kinds;
use serde_json::Value;

/// Show the user name and groups that you are authenticated as
#[derive(Args, Clone, Debug)]
pub(super) struct WhoAmIArgs {
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs the command.
pub(super) async fn run(args: WhoAmIArgs, context: &Context) -> Result<()> {
    let output = args.output.parse()?;
    let response = review(&kinds::SELF, Value::Null, context).await?;
    if !output.is_table() {
        context.console.print(&output.render(&response)?);
        return Ok(());
    }
    let user = &response["status"]["userInfo"];
    let mut rows = vec![("Username".to_owned(), &user["username"]), ("UID".to_owned(), &user["uid"])];
    rows.push(("Groups".to_owned(), &user["groups"]));
    let extra = user["extra"].as_object().map(sorted).unwrap_or_default();
    rows.extend(extra.into_iter().map(|(key, value)| (format!("Extra: {key}"), value)));
    let mut table = TabWriter::for_tables();
    table.write("ATTRIBUTE\tVALUE\n");
    for (name, value) in rows.iter().filter(|(_, value)| !value.is_null() && *value != "") {
        table.write(&format!("{name}\t{}\n", plain(value)));
    }
    context.console.print(&table.flush());
    Ok(())
}
