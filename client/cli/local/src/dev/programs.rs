//! Locates Candor's executables and formats the commands that run them.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, bail};
use candor_admin::init::quoted;

use super::Reporter;

/// Returns the current executable and the command that starts it from the current directory.
pub(super) fn current() -> anyhow::Result<(PathBuf, Vec<String>)> {
    let program = current_exe()?;
    let canonical = |file: &Path| file.canonicalize().ok();
    let is_on_path =
        find_on_path("candor").is_some_and(|file| canonical(&file) == canonical(&program));
    let name = if is_on_path {
        "candor".to_owned()
    } else {
        display_path(&program)
    };
    Ok((program, vec![name]))
}

/// Finds another Candor executable. In a source checkout it is built if necessary; otherwise it
/// must be on the `PATH` or next to this one.
pub(super) fn find(name: &str, reporter: &dyn Reporter) -> anyhow::Result<PathBuf> {
    let program = current_exe()?;
    let sibling = program.with_file_name(name);
    if let Some(cargo) = CargoBuild::detect(&program) {
        cargo.build(name, reporter)?;
        return Ok(sibling);
    }

    find_installed(name)?.with_context(|| {
        format!(
            "`{name}` is neither on the PATH nor next to `{}`: take it from the release \
             archive, or install it with `cargo install --locked --git URL {name}`",
            program.display()
        )
    })
}

/// Finds another Candor executable next to this one, where it has the same version, or on the `PATH`.
pub(crate) fn find_installed(name: &str) -> anyhow::Result<Option<PathBuf>> {
    let sibling = current_exe()?.with_file_name(name);
    if sibling.is_file() {
        return Ok(Some(sibling));
    }
    Ok(find_on_path(name))
}

fn current_exe() -> anyhow::Result<PathBuf> {
    std::env::current_exe().context("cannot find the path of the current executable")
}

fn find_on_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path)
        .filter_map(|folder| std::path::absolute(folder.join(name)).ok())
        .find(|file| file.is_file())
}

/// The workspace and profile with which cargo built an executable.
struct CargoBuild {
    workspace: PathBuf,
    profile: String,
}

impl CargoBuild {
    /// Detects an executable at `<target>/<profile>/candor` that is run from inside the workspace
    /// or through cargo. It looks for cargo's lock file, because cargo tags a target directory only
    /// if it created it.
    fn detect(program: &Path) -> Option<Self> {
        let folder = program.parent()?;
        if !folder.join(".cargo-lock").is_file() {
            return None;
        }

        let profile = folder.file_name()?.to_str()?.to_owned();
        let through_cargo = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
        let current_dir = std::env::current_dir().ok();
        let starts = [Some(folder.to_owned()), through_cargo, current_dir];
        let workspace = starts
            .iter()
            .flatten()
            .flat_map(|start| start.ancestors())
            .find(|candidate| candidate.join("client/auditor/Cargo.toml").is_file())?;

        Some(Self {
            workspace: workspace.to_owned(),
            profile,
        })
    }

    fn build(&self, name: &str, reporter: &dyn Reporter) -> anyhow::Result<()> {
        let mut arguments = vec!["build".to_owned()];
        arguments.extend(self.build_flags(name));
        reporter.notice(&format!(
            "building {name} if needed: {}",
            command_line(&["cargo".to_owned()], &arguments)
        ));

        let cargo = std::env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo"));
        let status = std::process::Command::new(cargo)
            .args(&arguments)
            .stdin(Stdio::null())
            .status()
            .context("cannot run cargo")?;
        if !status.success() {
            bail!("cargo could not build `{name}` ({status})");
        }
        Ok(())
    }

    fn build_flags(&self, program: &str) -> Vec<String> {
        let mut flags = Vec::new();
        match self.profile.as_str() {
            "debug" => {}
            "release" => flags.push("--release".to_owned()),
            other => flags.extend(["--profile".to_owned(), other.to_owned()]),
        }

        if std::env::current_dir().ok().as_ref() != Some(&self.workspace) {
            let manifest = self.workspace.join("Cargo.toml");
            flags.extend(["--manifest-path".to_owned(), manifest.display().to_string()]);
        }

        // Use the features of the whole workspace, so that `cargo test --workspace` reuses this
        // build.
        flags.extend(["--workspace", "--bin", program].map(str::to_owned));
        flags
    }
}

/// Formats a path relative to the current directory if possible.
fn display_path(path: &Path) -> String {
    let current_dir = std::env::current_dir().ok();
    let relative =
        current_dir.and_then(|current_dir| path.strip_prefix(current_dir).ok().map(Path::to_owned));
    match relative {
        Some(relative) => format!("./{}", relative.display()),
        None => path.display().to_string(),
    }
}

/// Formats a command line, with shell quoting where needed.
pub(super) fn command_line(program: &[String], arguments: &[impl AsRef<str>]) -> String {
    let program = program.iter().map(String::as_str);
    let words = program.chain(arguments.iter().map(AsRef::as_ref));
    words.map(quoted).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_quoted_where_a_shell_needs_it() {
        let program = ["candor-audit".to_owned()];
        let line = command_line(&program, &["verify", "my file", "it's", ""]);
        assert_eq!(line, r#"candor-audit verify 'my file' "it's" ''"#);
    }
}
