//! Our programs as `candor dev` finds them, and as a user types them.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, bail};

/// The file of this program, and the words that start it from the current folder.
pub(super) fn this() -> anyhow::Result<(PathBuf, Vec<String>)> {
    let program = own_file()?;
    let real = |file: &Path| file.canonicalize().ok();
    let is_on_path = on_path("candor").is_some_and(|file| real(&file) == real(&program));
    let name = if is_on_path {
        "candor".to_owned()
    } else {
        shown(&program)
    };
    Ok((program, vec![name]))
}

/// Finds another program of ours: in a checkout it is built if need be, elsewhere it is on the path or
/// beside this one.
pub(super) fn find(name: &str) -> anyhow::Result<PathBuf> {
    let program = own_file()?;
    let beside = program.with_file_name(name);
    if let Some(cargo) = CargoFolder::of(&program) {
        cargo.build(name)?;
        return Ok(beside);
    }
    let found = on_path(name).or_else(|| beside.is_file().then_some(beside));
    found.with_context(|| {
        format!(
            "`{name}` is neither on the path nor beside `{}`: install it with \
             `cargo install --locked --git URL {name}`",
            program.display()
        )
    })
}

fn own_file() -> anyhow::Result<PathBuf> {
    std::env::current_exe().context("cannot find this program's own file")
}

fn on_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path)
        .filter_map(|folder| std::path::absolute(folder.join(name)).ok())
        .find(|file| file.is_file())
}

/// A program that cargo built, and the workspace it was built from.
struct CargoFolder {
    workspace: PathBuf,
    profile: String,
}

impl CargoFolder {
    /// `<target>/<profile>/candor`, where cargo keeps its lock, run from within the workspace or
    /// through cargo. (Cargo tags a target folder only if it made it, so the tag says less.)
    fn of(program: &Path) -> Option<Self> {
        let folder = program.parent()?;
        if !folder.join(".cargo-lock").is_file() {
            return None;
        }
        let profile = folder.file_name()?.to_str()?.to_owned();
        let through_cargo = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
        let here = std::env::current_dir().ok();
        let starts = [Some(folder.to_owned()), through_cargo, here];
        let mut places = starts.iter().flatten().flat_map(|start| start.ancestors());
        let workspace = places.find(|place| place.join("client/auditor/Cargo.toml").is_file())?;
        Some(Self {
            workspace: workspace.to_owned(),
            profile,
        })
    }

    fn build(&self, name: &str) -> anyhow::Result<()> {
        let mut arguments = vec!["build".to_owned()];
        arguments.extend(self.selection(name));
        eprintln!(
            "building {name} where need be: {}",
            typed(&["cargo".to_owned()], &arguments)
        );
        let cargo = std::env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo"));
        let status = std::process::Command::new(cargo)
            .args(&arguments)
            .stdin(Stdio::null())
            .status()
            .context("cannot run cargo, which builds it")?;
        if !status.success() {
            bail!("cargo could not build `{name}` ({status})");
        }
        Ok(())
    }

    fn selection(&self, program: &str) -> Vec<String> {
        let mut words = Vec::new();
        match self.profile.as_str() {
            "debug" => {}
            "release" => words.push("--release".to_owned()),
            other => words.extend(["--profile".to_owned(), other.to_owned()]),
        }
        if std::env::current_dir().ok().as_ref() != Some(&self.workspace) {
            let manifest = self.workspace.join("Cargo.toml");
            words.extend(["--manifest-path".to_owned(), manifest.display().to_string()]);
        }
        // With the features of the whole workspace, so that `cargo test --workspace` reuses this build.
        words.extend(["--workspace", "--bin", program].map(str::to_owned));
        words
    }
}

/// A path as short as it can be typed from here.
fn shown(path: &Path) -> String {
    let here = std::env::current_dir().ok();
    let relative = here.and_then(|here| path.strip_prefix(here).ok().map(Path::to_owned));
    match relative {
        Some(relative) => format!("./{}", relative.display()),
        None => path.display().to_string(),
    }
}

/// A command line that a shell reads as these words.
pub(super) fn typed(program: &[String], arguments: &[impl AsRef<str>]) -> String {
    let mut line = String::new();
    for word in program
        .iter()
        .map(String::as_str)
        .chain(arguments.iter().map(AsRef::as_ref))
    {
        let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,+@".contains(c);
        let gap = if line.is_empty() { "" } else { " " };
        let written = if !word.is_empty() && word.chars().all(plain) {
            write!(line, "{gap}{word}")
        } else {
            write!(line, "{gap}'{}'", word.replace('\'', r"'\''"))
        };
        written.expect("invariant: a string takes all");
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_quoted_where_a_shell_needs_it() {
        let program = ["candor-audit".to_owned()];
        let line = typed(&program, &["verify", "my file", "it's", ""]);
        assert_eq!(line, r"candor-audit verify 'my file' 'it'\''s' ''");
    }
}
