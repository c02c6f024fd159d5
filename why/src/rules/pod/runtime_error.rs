//! Removes the values of variables, which may come from Secrets, from the container runtime's errors.

use crate::typed::OrEmpty;
use k8s_openapi::api::core::v1::{Container, ContainerStateTerminated, PodSpec};
use kubus_proto::pod::containers;

/// runc quotes the variable after these words if it has a NUL byte.
const BEFORE_VARIABLE: [&str; 2] = ["environment variable", "setenv"];
/// It quotes the program after this, with `$(NAME)` already expanded.
const BEFORE_PROGRAM: &str = "exec: ";

/// Whether a run's message comes from the runtime, and not from the container.
pub fn is_start_error(run: &ContainerStateTerminated) -> bool {
    matches!(run.reason.or_empty(), "ContainerCannotRun" | "StartError")
}

pub fn without_values(error: &str, container: &Container) -> String {
    if let Some(at) = BEFORE_VARIABLE.iter().filter_map(|marker| error.find(marker)).min()
        && let Some((name, _)) = error[at..].split_once('=')
    {
        let name = name.rsplit([' ', '"']).next().unwrap_or_default();
        return format!("the runtime refuses the value of the variable {name}; check it for NUL bytes");
    }
    let mut expanded = container.volume_mounts.or_empty().iter().filter(|mount| mount.sub_path_expr.is_some());
    if let Some(mount) = expanded.find(|mount| error.contains(&format!("subPath for volumeMount {:?}", mount.name)))
        && !error.contains("missing value for ")
    {
        let expression = mount.sub_path_expr.or_empty();
        return format!("the subPathExpr {expression} of volume {} gives no usable relative path", mount.name);
    }
    let program = container.command.or_empty().first().or(container.args.or_empty().first());
    match program.filter(|program| program.contains("$(") && error.contains(BEFORE_PROGRAM)) {
        // A reference that was not expanded reveals nothing.
        Some(program) if !error.contains(program) => format!("the runtime cannot run the program {program}"),
        _ => error.to_owned(),
    }
}

/// Removes the values of variables from the message of one of a pod's Events.
pub fn event_without_values(message: &str, pod: &PodSpec) -> String {
    containers(pod).fold(message.to_owned(), |message, container| without_values(&message, container))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_a_variable_but_not_its_value() {
        for (error, program, expected) in [
            (
                r#"init: invalid environment variable "KEY=hunter2\x00": contains nul byte (\x00)"#,
                "app",
                "variable KEY;",
            ),
            (r#"invalid environment variable: "KEY=a=hunter2\x00": value contains null byte"#, "app", "variable KEY;"),
            (r#"exec: "/hunter2": stat /hunter2: no such file or directory"#, "/$(KEY)", "program /$(KEY)"),
            (r#"exec: "$(KEY)": executable file not found in $PATH"#, "$(KEY)", "not found in $PATH"),
            (r#"exec: "app": executable file not found in $PATH"#, "app", "not found in $PATH"),
        ] {
            let container = Container { command: Some(vec![program.to_owned()]), ..Container::default() };
            let shown = without_values(error, &container);
            assert!(shown.contains(expected) && !shown.contains("hunter2"), "{shown}");
            let pod = PodSpec { containers: vec![Container::default(), container], ..PodSpec::default() };
            assert_eq!(event_without_values(error, &pod), shown);
        }
    }
}
