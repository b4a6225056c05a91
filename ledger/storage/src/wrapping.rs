//! Key files that an external command wraps and unwraps, such as the client of a KMS.
//!
//! | command | standard input | standard output |
//! | --- | --- | --- |
//! | unwrap | the wrapped file | the key file, as it is or in base64 |
//! | wrap | the key file in base64 | the wrapped file |
//!
//! Secrets travel only through pipes, and no shell is involved.

use std::io::{self, Read, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use zeroize::Zeroizing;

/// The time that a command gets unless it is configured otherwise.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// A key ring takes about 100 bytes for each key.
const OUTPUT_BYTES_MAX: usize = 256 << 10;
/// The length of the end of a command's diagnostics that an error quotes.
const QUOTED_CHARS_MAX: usize = 600;
/// The shortest secret in a key file has 43 digits of base64.
const SECRET_CHARS_MIN: usize = 40;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A program and its arguments, which wrap or unwrap a key file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyCommand {
    arguments: Vec<String>,
    directory: PathBuf,
    timeout: Duration,
}

impl KeyCommand {
    /// Describes a command that runs in `directory`, and is killed after `timeout`. The first of
    /// `arguments` is the program.
    pub fn new(arguments: Vec<String>, directory: &Path, timeout: Duration) -> Self {
        Self {
            arguments,
            directory: Path::new(".").join(directory),
            timeout,
        }
    }

    /// Returns the program and its arguments.
    pub fn arguments(&self) -> &[String] {
        &self.arguments
    }

    /// Runs the command on a wrapped file, and returns the text of the key file.
    ///
    /// # Errors
    /// If the command cannot start, fails, times out, or prints no text. The error has no secret.
    pub fn unwrap_key(&self, wrapped: &[u8]) -> io::Result<Zeroizing<String>> {
        let output = self.run(wrapped)?;

        // A key file has `-` in its first line, so it is never valid base64.
        let mut digits = output.clone();
        digits.retain(|byte| !byte.is_ascii_whitespace());
        let bytes = BASE64_STANDARD
            .decode(&*digits)
            .map_or(output, Zeroizing::new);

        match str::from_utf8(&bytes) {
            Ok(text) => Ok(Zeroizing::new(format!("{}\n", text.trim_end()))),
            Err(_) => Err(self.error("printed neither a key file nor its base64")),
        }
    }

    /// Runs the command on the text of a key file, and returns the wrapped file.
    ///
    /// # Errors
    /// As for [`Self::unwrap_key`], or if `unwrap` does not restore the text from the result.
    pub fn wrap_key(&self, text: &str, unwrap: &Self) -> io::Result<Vec<u8>> {
        let digits = Zeroizing::new(BASE64_STANDARD.encode(text));
        let wrapped = self.run(digits.as_bytes())?;
        // The result replaces the only copy of the keys.
        if unwrap.unwrap_key(&wrapped)?.trim_end() != text.trim_end() {
            return Err(self.error("printed something that does not unwrap to the same keys"));
        }
        Ok(wrapped.to_vec())
    }

    /// Runs the command with `input` on its standard input, and returns its standard output.
    fn run(&self, input: &[u8]) -> io::Result<Zeroizing<Vec<u8>>> {
        let started = Instant::now();
        let mut child = self.spawn()?;
        let stdin = child.stdin.take();
        let input = Zeroizing::new(input.to_vec());

        // A command need not read its input, so a broken pipe is no error.
        thread::spawn(move || stdin.map(|mut stdin| stdin.write_all(&input)));
        let output = read_in_background(child.stdout.take());
        let diagnostics = read_in_background(child.stderr.take());

        let remaining = || self.timeout.saturating_sub(started.elapsed());
        let timed_out = || self.error(&format!("did not finish within {:?}", self.timeout));
        let status = wait_or_kill(&mut child, remaining)?.ok_or_else(timed_out)?;
        if !status.success() {
            let quoted = match diagnostics.recv_timeout(remaining()) {
                Ok(Ok(bytes)) => redacted_tail(&bytes),
                _ => String::new(),
            };
            let problem = format!("failed with {status}: {quoted}");
            return Err(self.error(problem.trim_end_matches([':', ' '])));
        }

        match output
            .recv_timeout(remaining())
            .map_err(|_| timed_out())??
        {
            output if output.trim_ascii().is_empty() => Err(self.error("printed nothing")),
            output if output.len() > OUTPUT_BYTES_MAX => {
                Err(self.error(&format!("printed more than {OUTPUT_BYTES_MAX} bytes")))
            }
            output => Ok(output),
        }
    }

    fn spawn(&self) -> io::Result<Child> {
        let Some((program, arguments)) = self.arguments.split_first() else {
            let problem = "the command is empty: list a program and its arguments";
            return Err(io::Error::other(problem));
        };

        // Platforms differ in the directory against which they resolve a relative program.
        let path = if program.contains('/') {
            std::path::absolute(self.directory.join(program))?
        } else {
            program.into()
        };

        Command::new(path)
            .args(arguments)
            .current_dir(&self.directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|error| self.error(&format!("cannot be started: {error}")))
    }

    /// Names only the program, because somebody may have put a credential among the arguments.
    fn error(&self, problem: &str) -> io::Error {
        let program = self.arguments.first().map_or("", String::as_str);
        io::Error::other(format!("`{program}` {problem}"))
    }
}

/// Waits for a process. Kills it and returns `None` once no time remains.
fn wait_or_kill(
    child: &mut Child,
    remaining: impl Fn() -> Duration,
) -> io::Result<Option<ExitStatus>> {
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        if remaining().is_zero() {
            child.kill()?;
            return child.wait().map(|_| None);
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Reads a pipe on a thread that nobody joins: the command's own children may keep the pipe open.
fn read_in_background(
    pipe: Option<impl Read + Send + 'static>,
) -> Receiver<io::Result<Zeroizing<Vec<u8>>>> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        let mut pipe = pipe?;
        // It never grows, so no copy of a secret stays in freed memory.
        let mut bytes = Zeroizing::new(Vec::with_capacity(2 * OUTPUT_BYTES_MAX));
        let limit = u64::try_from(OUTPUT_BYTES_MAX + 1).ok()?;
        let read = pipe.by_ref().take(limit).read_to_end(&mut bytes);
        // Drain the rest, so that the command does not block on a full pipe.
        let read = read.and_then(|_| io::copy(&mut pipe, &mut io::sink()));
        sender.send(read.map(|_| bytes)).ok()
    });
    receiver
}

/// Returns the end of a command's diagnostics on one line. Commands quote input that they reject,
/// so whatever looks like a secret is left out.
fn redacted_tail(diagnostics: &[u8]) -> String {
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || "+/=".contains(c);
    let mut text = String::new();
    for part in String::from_utf8_lossy(diagnostics).split_inclusive(|c| !is_base64(c)) {
        let rest = part.trim_start_matches(is_base64);
        if part.len() - rest.len() >= SECRET_CHARS_MIN {
            text.extend(["[redacted]", rest]);
        } else {
            text.push_str(part);
        }
    }

    let words: Vec<_> = text
        .split(|c: char| c.is_whitespace() || c.is_control())
        .filter(|word| !word.is_empty())
        .collect();
    let line = words.join(" ");
    let skipped = line.chars().count().saturating_sub(QUOTED_CHARS_MAX);
    line.chars().skip(skipped).collect()
}
