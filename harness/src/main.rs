//! The entry point of the `tribunal` executable. The command line is implemented in
//! [`tribunal::cli`].

fn main() -> std::process::ExitCode {
    tribunal::cli::main()
}
