//! Compiles everything under `/proto` with protox (no `protoc` to install), and generates the
//! messages, the clients and the table of methods.

#![allow(clippy::print_stdout, reason = "cargo reads a build script's stdout")]

mod secrets;
mod services;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

use protox::prost_reflect::{DynamicMessage, ReflectMessage as _, Value};

const SERVICE_CONFIG: &str = "service-config.json";

fn main() -> Result<(), Box<dyn Error>> {
    let root = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?).join("../../proto");
    println!("cargo:rerun-if-changed={}", root.display());

    let mut sources = Vec::new();
    collect(&root, &mut sources)?;
    // The order of a directory listing differs between machines.
    sources.sort();

    let mut compiler = protox::Compiler::new([&root])?;
    compiler.include_imports(true).include_source_info(true);
    compiler.open_files(sources.iter().map(PathBuf::as_path))?;

    let out = PathBuf::from(env::var("OUT_DIR")?);
    // Encoded by protox and not by prost: prost would drop our method options.
    fs::write(
        out.join("descriptors.bin"),
        compiler.encode_file_descriptor_set(),
    )?;
    let details = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?).join("details");
    fs::write(out.join("sources.rs"), embedded(&root, &details)?)?;
    let pool = compiler.descriptor_pool();
    let redaction = secrets::Redaction::new(&pool)?;
    fs::write(out.join("redacted.rs"), redaction.code)?;
    fs::write(out.join("methods.rs"), services::methods(&pool)?)?;
    prost_build::Config::new()
        .include_file("modules.rs")
        .service_generator(Box::new(services::Clients::new()))
        .skip_debug(redaction.paths)
        // Raft payloads are large; they are taken out of the receive buffer, not copied.
        .bytes([".tidemark.peer"])
        .compile_fds(compiler.file_descriptor_set())?;
    Ok(())
}

/// Returns the expression for `SOURCES`.
fn embedded(own: &Path, details: &Path) -> Result<String, Box<dyn Error>> {
    let config = fs::read_to_string(own.join(SERVICE_CONFIG))?;
    let mut files = vec![(SERVICE_CONFIG.to_owned(), config)];
    for root in [own, details] {
        let mut paths = Vec::new();
        collect(root, &mut paths)?;
        for path in paths {
            files.push((
                path.strip_prefix(root)?.display().to_string(),
                fs::read_to_string(&path)?,
            ));
        }
    }
    files.sort();
    Ok(format!("&{files:?}"))
}

/// Returns the value of an option from `options.proto`, if it is set.
fn option(options: &DynamicMessage, name: &str) -> Option<Value> {
    let name = format!("tidemark.options.v1.{name}");
    let extension = options.descriptor().get_extension_by_full_name(&name)?;
    let is_set = options.has_extension(&extension);
    is_set.then(|| options.get_extension(&extension).into_owned())
}

/// Converts the full name of a package or a top-level message to its path in this crate.
fn rust_path(name: &str) -> String {
    name.replacen("tidemark", "crate", 1).replace('.', "::")
}

/// Lists every `.proto` below `folder`, and has cargo watch each folder.
fn collect(folder: &Path, sources: &mut Vec<PathBuf>) -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={}", folder.display());
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, sources)?;
        } else if path
            .extension()
            .is_some_and(|extension| extension == "proto")
        {
            println!("cargo:rerun-if-changed={}", path.display());
            sources.push(path);
        }
    }
    Ok(())
}
