//! An auditor's working directory: a policy, tokens, saved checkpoints and an honest node's ledger.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use candor_test_support::sample::Sample;

/// A token with the `audit-all` right, stored in the file `token`.
pub(crate) const TOKEN: &str = "candor_of_an_auditor";

/// A directory with `policy`, `token`, `note-SIZE` and `node/ledger`.
pub(crate) struct Fixture {
    folder: TempDir,
}

impl Fixture {
    pub(crate) fn from_sample(sample: &Sample) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        fs::write(at("policy"), sample.policy().to_text()).unwrap();
        for (size, note) in &sample.notes {
            fs::write(at(&format!("note-{size}")), note).unwrap();
        }
        sample.write_folder(&at("node/ledger"));
        Self { folder }.token("token", TOKEN)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Adds a token file.
    pub(crate) fn token(self, file: &str, token: &str) -> Self {
        fs::write(self.folder.path().join(file), format!("{token}\n")).unwrap();
        self
    }

    /// Returns the exit status, the report (null if there is none) and standard error.
    pub(crate) fn audit(&self, source: &str, more: &[&str]) -> (i32, Value, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_candor-audit"));
        command.args(["ledger", source, "--trust", "policy", "--output", "json"]);
        let output = command
            .args(more)
            .current_dir(self.folder.path())
            .output()
            .unwrap();
        let report = serde_json::from_slice(&output.stdout).unwrap_or(Value::Null);
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        (output.status.code().unwrap(), report, stderr)
    }

    /// Audits a dishonest source. Returns the exit status, and the code and entry of the first
    /// finding.
    pub(crate) fn first_finding(&self, source: &str, more: &[&str]) -> (i32, String, Option<u64>) {
        let (status, report, stderr) = self.audit(source, more);
        let finding = &report["findings"][0];
        let code = finding["code"].as_str().unwrap_or(&stderr).to_owned();
        (status, code, finding["seq"].as_u64())
    }

    /// Asserts that an online audit matches the audit of the directory, and returns the latter.
    pub(crate) fn assert_as_folder(&self, online: &Value) -> Value {
        let (_, folder, _) = self.audit("node", &[]);
        for key in [
            "outcome",
            "origin",
            "size",
            "root",
            "head",
            "seals",
            "checkpoints",
            "tests",
            "findings",
            "records",
        ] {
            assert_eq!(online[key], folder[key], "{key}");
        }
        folder
    }
}
