//! Runs `kubus` as `kubus-controllers`.

fn main() -> std::process::ExitCode {
    kubus::launch(env!("CARGO_BIN_NAME"))
}
