//! Runs `kubus` as `kubus-scheduler`.

fn main() -> std::process::ExitCode {
    kubus::launch(env!("CARGO_BIN_NAME"))
}
