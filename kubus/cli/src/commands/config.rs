//! `kubus config`: edits the kubeconfig files that the other commands read.
//! <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_config/>

mod clusters;
mod contexts;
mod entry;
mod property;
mod users;
mod view;

use crate::connection::{ConnectionFlags, Environment, Selector};
use crate::context::Context;
use crate::error::Result;
use crate::fail;
use crate::grammar::GlobalArgs;
use crate::kubeconfig::{Kubeconfig, Section};
use clap::{Args, Subcommand};

/// View and modify the kubeconfig: the file of --kubeconfig, those in $KUBECONFIG, or the one in the home directory
#[derive(Args, Clone, Debug)]
pub struct ConfigArgs {
    #[command(subcommand)]
    what: ConfigCommand,
    #[command(flatten)]
    flags: ConnectionFlags,
}

#[derive(Subcommand, Clone, Debug)]
enum ConfigCommand {
    View(view::ViewArgs),
    /// Print the name of the current context
    CurrentContext,
    GetContexts(contexts::GetContextsArgs),
    SetContext(contexts::SetContextArgs),
    /// Switch to another context
    #[command(visible_alias = "use")]
    UseContext {
        /// Name of the context
        name: String,
    },
    /// Rename a context
    RenameContext {
        /// Current name of the context
        old: String,
        /// New name of the context
        new: String,
    },
    /// Delete a context from the kubeconfig
    DeleteContext {
        /// Name of the context
        name: String,
    },
    /// List the cluster entries in the kubeconfig
    GetClusters,
    SetCluster(clusters::SetClusterArgs),
    /// Delete a cluster entry from the kubeconfig
    DeleteCluster {
        /// Name of the cluster entry
        name: String,
    },
    /// List the user entries in the kubeconfig
    GetUsers,
    SetCredentials(Box<users::SetCredentialsArgs>),
    /// Delete a user entry from the kubeconfig
    DeleteUser {
        /// Name of the user entry
        name: String,
    },
    Set(property::SetArgs),
    /// Remove a single field from the kubeconfig
    Unset {
        /// Path of the field: current-context or SECTION.NAME.FIELD, e.g. contexts.kubus.namespace
        #[arg(value_name = "PROPERTY")]
        property: String,
    },
}

/// Runs the command.
pub fn run(args: ConfigArgs, global: &GlobalArgs, context: &Context) -> Result<()> {
    let files = Selector::new(global, &args.flags, &Environment::of_process()).files()?;
    let mut config = files.merged();
    let path = config.path().display().to_string();
    let done = match args.what {
        ConfigCommand::View(view) => {
            if view.merge == Some(false) && args.flags.kubectl.kubeconfig.is_none() {
                fail!("if merge==false a precise file must be specified");
            }
            return view::run(&view, &files, global, context);
        }
        ConfigCommand::CurrentContext => {
            if config.current().is_empty() {
                fail!("current-context is not set");
            }
            context.console.line(config.current());
            return Ok(());
        }
        ConfigCommand::GetContexts(args) => return contexts::get(&args, &config, context),
        ConfigCommand::GetClusters => return names(Section::Clusters, &config, context),
        ConfigCommand::GetUsers => return names(Section::Users, &config, context),
        ConfigCommand::SetContext(args) => contexts::set(&args, global.namespace.as_deref(), &mut config)?,
        ConfigCommand::UseContext { name } => {
            if config.entry(Section::Contexts, &name).is_none() {
                fail!("no context exists with the name: {name:?}");
            }
            config.set_current(&name);
            format!("Switched to context {name:?}.")
        }
        ConfigCommand::RenameContext { old, new } => {
            let Some(content) = config.entry(Section::Contexts, &old).cloned() else {
                fail!("cannot rename the context {old:?}, it's not in {path}");
            };
            if config.entry(Section::Contexts, &new).is_some() {
                fail!("cannot rename the context {old:?}, the context {new:?} already exists in {path}");
            }
            config.remove(Section::Contexts, &old);
            config.set(Section::Contexts, &new, content);
            if config.current() == old {
                config.set_current(&new);
            }
            format!("Context {old:?} renamed to {new:?}.")
        }
        ConfigCommand::DeleteContext { name } => {
            let done = delete(Section::Contexts, &name, &mut config)?;
            if config.current() == name {
                context.console.error_line(
                    "warning: this removed your active context, use \"kubus config use-context\" to select a different \
                     one",
                );
            }
            done
        }
        ConfigCommand::SetCluster(args) => clusters::set(&args, global, &mut config)?,
        ConfigCommand::DeleteCluster { name } => delete(Section::Clusters, &name, &mut config)?,
        ConfigCommand::SetCredentials(args) => users::set(&args, global, &mut config)?,
        ConfigCommand::DeleteUser { name } => delete(Section::Users, &name, &mut config)?,
        ConfigCommand::Set(args) => property::set(&args, &mut config)?,
        ConfigCommand::Unset { property } => property::unset(&property, &mut config)?,
    };
    files.save(&config)?;
    context.console.line(&done);
    Ok(())
}

/// Deletes an entry and returns the message to print.
fn delete(section: Section, name: &str, config: &mut Kubeconfig) -> Result<String> {
    let (what, path) = (section.keys().1, config.path().display().to_string());
    if !config.remove(section, name) {
        fail!("cannot delete {what} {name}, not in {path}");
    }
    Ok(format!("deleted {what} {name} from {path}"))
}

fn names(section: Section, config: &Kubeconfig, context: &Context) -> Result<()> {
    context.console.line("NAME");
    config.names(section).into_iter().for_each(|name| context.console.line(name));
    Ok(())
}

#[cfg(test)]
mod tests;
