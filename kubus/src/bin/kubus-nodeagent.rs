//! Runs `kubus` as `kubus-nodeagent`.

fn main() -> std::process::ExitCode {
    kubus::launch(env!("CARGO_BIN_NAME"))
}
