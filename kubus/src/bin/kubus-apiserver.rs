//! Runs `kubus` as `kubus-apiserver`.

fn main() -> std::process::ExitCode {
    kubus::launch(env!("CARGO_BIN_NAME"))
}
