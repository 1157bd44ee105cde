//! The `cargo xtask` binary.

fn main() -> std::process::ExitCode {
    xtask::exit_code(xtask::run())
}
