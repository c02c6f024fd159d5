//! Generates `docs/reference/configuration-reference.md`, and checks that it is current.

use super::FIELDS;
use super::field::{Fallback, Field, Scope};

const INTRODUCTION: &str = "\
# Configuration reference

<!-- Generated from host/src/config/host_config.rs; see CONTRIBUTING.md. -->

Each setting is a flag of `kubus up` and a field of its [configuration file](../operate/configuration.md). A flag overrides its
field, which overrides its environment variable. A setting that a later command omits keeps its value. One that
you remove from the file that set it returns to its default.
";

fn explanation(scope: Scope) -> &'static str {
    match scope {
        Scope::Cluster => {
            "All control planes share these. To change one, run `kubus up` with it on any control plane, or\n\
             [edit the ClusterSettings](../operate/configuration.md#change-a-cluster-setting)."
        }
        Scope::ControlPlane => {
            "Each control plane has its own. A joining one starts with the `tls-san`\n\
             of the host that created its token."
        }
        Scope::Node => {
            "Each host has its own. A joining one starts with the `auto-restart`, `remote-upgrade` and `seccomp-default`\n\
             of the host that created its token. An empty value returns a setting of the node agent to its default."
        }
    }
}

fn row(field: &Field) -> String {
    let definition = field.definition;
    let default = match definition.default {
        Fallback::Nothing => String::new(),
        Fallback::Value(value) => format!("`{value}`"),
        Fallback::Derived(description) => description.to_owned(),
    };
    let mut description = field.help.replace('<', "&lt;");
    description.extend(definition.is_of_first_host.then_some(". Not for `kubus join`"));
    description.extend(definition.variable.map(|name| format!(". Variable: `{name}`")));
    let list = if field.is_list { " (list)" } else { "" };
    format!("| `{}` | `{}`{list} | {default} | {description} |\n", field.name, definition.value_name)
}

fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    for scope in [Scope::Cluster, Scope::ControlPlane, Scope::Node] {
        page += &format!("\n## {}\n\n{}\n\n", scope.heading(), explanation(scope));
        page += "| Setting | Value | Default | Description |\n|---|---|---|---|\n";
        page.extend(FIELDS.iter().filter(|field| field.definition.scope == scope).map(row));
    }
    page
}

#[test]
fn the_configuration_reference_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/configuration-reference.md");
    if std::env::var_os("KUBUS_REWRITE").is_some() {
        std::fs::write(path, page()).expect("written");
    }
    let is_current = std::fs::read_to_string(path).is_ok_and(|text| text == page());
    assert!(is_current, "run: KUBUS_REWRITE=1 cargo xtask test --quick reference_is_current");
}
