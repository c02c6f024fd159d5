//! Runs `kubus` as `kubus-gateway`.

fn main() -> std::process::ExitCode {
    kubus::launch(env!("CARGO_BIN_NAME"))
}
