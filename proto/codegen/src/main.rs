//! Generates `proto/src/generated` from the `.proto` files. Run `cargo codegen` anywhere in the
//! workspace. The output is checked in, so building Candor needs neither this tool nor protoc. CI
//! runs this tool and fails if the output changes.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use prost::Message;
use prost_types::FileDescriptorSet;

fn main() -> Result<()> {
    let proto = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("..")
        .canonicalize()?;
    generate(&proto, &proto.join("src/generated"))
}

fn generate(proto: &Path, out: &Path) -> Result<()> {
    let files = proto_files(&proto.join("candor"))?;
    let mut compiler = protox::Compiler::new([proto])?;
    compiler
        .include_imports(true)
        .include_source_info(true)
        .open_files(&files)?;
    let descriptors = compiler.file_descriptor_set();

    // Delete the old output only after all files have compiled: the workspace needs it to build.
    fs::remove_dir_all(out)?;
    fs::create_dir_all(out)?;
    fs::write(
        out.join("descriptor.bin"),
        without_comments(&descriptors).encode_to_vec(),
    )?;
    tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".")
        .out_dir(out)
        .include_file("mod.rs")
        .compile_fds(descriptors)
        .context("cannot write the generated code")
}

/// Lists all `.proto` files under a directory, sorted so that the output is deterministic.
fn proto_files(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(proto_files(&path)?);
        } else if path.extension().is_some_and(|ext| ext == "proto") {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Strips comments, which reflection does not show and which make up two thirds of the bytes.
fn without_comments(descriptors: &FileDescriptorSet) -> FileDescriptorSet {
    let mut stripped = descriptors.clone();
    for file in &mut stripped.file {
        file.source_code_info = None;
    }
    stripped
}
