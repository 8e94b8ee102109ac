//! The proxy.

fn main() -> std::process::ExitCode {
    regent_proxy::main()
}
