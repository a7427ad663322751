//! `electrode-bench`. `cargo xtask bench` builds it and the replicas' binary, and passes all
//! arguments on.

#![forbid(unsafe_code)]

use std::process::ExitCode;

use electrode_bench::figures;

fn main() -> ExitCode {
    let arguments = std::env::args_os().skip(1);
    let arguments: Vec<String> = arguments.map(|it| it.to_string_lossy().into()).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    if let Err(error) = figures(&arguments).map(|table| println!("{table}")) {
        eprintln!("electrode-bench: {error:#}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
