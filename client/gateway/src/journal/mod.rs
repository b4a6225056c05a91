//! What the ledger does not hold yet: each call has a number here before it is forwarded, and its outcome before it is
//! answered.
//!
//! The file has a JSON line for each thing that happened. One thread writes it, all that waits at once with one flush.
//! A number without an outcome is a call of which nobody knows how it ended, and it cannot hide.

pub(crate) mod recorder;

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};

use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, oneshot};

const FILE: &str = "calls.jsonl";
const ANEW: &str = "calls.new";
/// Keeps a file with damaged lines, for whoever wants to find out what they said.
const DAMAGED: &str = "calls.damaged";
const LOCK: &str = "lock";

/// What others told has numbers from here on: those of calls go from 1 on without a gap, which shows that none is
/// missing.
const TOLD_FROM: u64 = 1 << 62;

/// No line that brings a number is shorter.
const LINE_LEN_LEAST: u64 = 12;

/// What is known of a call whose line cannot be read.
const UNKNOWN: &str = "unknown: its line in the journal is damaged";

/// The file is written anew when it is so long and little of it is needed.
const ANEW_FROM: u64 = 64 << 20;

/// A line of the file.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    /// Of a new file: the gateway's name, and the next number.
    Begins(String, u64),
    Began(u64, String),
    Ended(u64, Vec<Said>),
    /// What others told, who may tell it again.
    Told(u64, Vec<Said>),
    /// The ledger has them.
    Recorded(Vec<u64>),
}

/// A record as the ledger will get it.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(crate) struct Said {
    /// The decision's id, or a subject.
    pub(crate) subject: String,
    pub(crate) kind: String,
    /// A JSON object.
    pub(crate) record: String,
    /// Role, media type and base64.
    pub(crate) contents: Vec<(String, String, String)>,
}

/// What waits for the ledger under one number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Waiting {
    pub(crate) number: u64,
    /// Others told it, and may have told it before.
    pub(crate) may_repeat: bool,
    pub(crate) records: Vec<Said>,
}

/// The calls of a gateway that are not in the ledger.
pub struct Journal {
    name: String,
    jobs: mpsc::Sender<Job>,
    state: Arc<Mutex<State>>,
    /// Told when there is something to record.
    pub(crate) changed: Arc<Notify>,
    _lock: File,
}

/// What a gateway has left to do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Left {
    /// Calls without an outcome, with when and what.
    pub open: BTreeMap<u64, String>,
    /// Calls that wait for the ledger.
    pub waiting: usize,
}

struct Job {
    what: What,
    /// Gets the number.
    done: oneshot::Sender<io::Result<u64>>,
}

/// What is to be written; the first two get the next number when it stands on disk, so that none is missing.
enum What {
    Begin(String),
    Tell(Vec<Said>),
    End(u64, Vec<Said>),
    Recorded(Vec<u64>),
}

struct State {
    /// The next number of a call.
    next: u64,
    /// The next number of what others tell.
    next_told: u64,
    open: BTreeMap<u64, String>,
    /// Where the outcomes stand in the file.
    ended: BTreeMap<u64, (u64, usize)>,
    /// How long they are together.
    needed: usize,
    file: Option<Arc<File>>,
    len: u64,
    /// Bytes of lines that cannot be read.
    damaged: u64,
}

impl Journal {
    /// Opens the journal of a folder, or makes it.
    ///
    /// # Errors
    /// The system's; `ResourceBusy` when another gateway has it.
    pub fn open(folder: &Path) -> io::Result<Self> {
        fs::create_dir_all(folder)?;
        let lock = File::create(folder.join(LOCK))?;
        if lock.try_lock().is_err() {
            let problem = format!("`{}` is in use by another gateway", folder.display());
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, problem));
        }
        let (mut state, name) = State::read(&folder.join(FILE))?;
        if state.damaged > 0 {
            keep_damaged(folder, state.damaged)?;
        }
        let name = name.unwrap_or_else(|| format!("gw-{:08x}", rand::random::<u32>()));
        state.write_anew(folder, &name)?;
        let state = Arc::new(Mutex::new(state));
        let (jobs, waiting) = mpsc::channel();
        let changed = Arc::new(Notify::new());
        let writer = Writer {
            folder: folder.to_owned(),
            name: name.clone(),
            state: Arc::clone(&state),
            changed: Arc::clone(&changed),
        };
        std::thread::Builder::new()
            .name("journal".to_owned())
            .spawn(move || writer.run(&waiting))?;
        Ok(Self {
            name,
            jobs,
            state,
            changed,
            _lock: lock,
        })
    }

    /// What a folder has left to do, whether its gateway runs or not.
    ///
    /// # Errors
    /// The system's; `NotFound` when no gateway ever used the folder.
    pub fn left_in(folder: &Path) -> io::Result<Left> {
        let (state, name) = State::read(&folder.join(FILE))?;
        if name.is_none() {
            let problem = "no gateway has used it: name the `folder` of its configuration";
            return Err(io::Error::new(io::ErrorKind::NotFound, problem));
        }
        Ok(state.left())
    }

    /// The name that records give as their source.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// What is left to do.
    pub fn left(&self) -> Left {
        locked(&self.state).left()
    }

    /// Calls that wait for the ledger.
    pub(crate) fn count_waiting(&self) -> usize {
        locked(&self.state).ended.len()
    }

    /// Gives a call its number; it is on disk on return.
    pub(crate) async fn begin(&self, what: String) -> io::Result<u64> {
        self.write(What::Begin(what)).await
    }

    /// Takes an outcome; it is on disk on return.
    pub(crate) async fn end(&self, call: u64, records: Vec<Said>) -> io::Result<()> {
        self.write(What::End(call, records)).await.map(drop)
    }

    /// Takes what others tell; it is on disk on return.
    pub(crate) async fn tell(&self, records: Vec<Said>) -> io::Result<()> {
        self.write(What::Tell(records)).await.map(drop)
    }

    /// The ledger has these.
    pub(crate) async fn recorded(&self, calls: Vec<u64>) -> io::Result<()> {
        self.write(What::Recorded(calls)).await.map(drop)
    }

    /// The oldest that wait for the ledger: as many as have so many bytes, and at least one.
    pub(crate) fn waiting(&self, most: usize, bytes_most: usize) -> io::Result<Vec<Waiting>> {
        let state = locked(&self.state);
        let Some(file) = &state.file else {
            return Ok(Vec::new());
        };
        let (mut found, mut bytes) = (Vec::new(), 0);
        for (number, (at, len)) in state.ended.iter().take(most) {
            bytes += len;
            if bytes > bytes_most && !found.is_empty() {
                break;
            }
            let mut line = vec![0; *len];
            file.read_exact_at(&mut line, *at)?;
            let (records, may_repeat) = match serde_json::from_slice(&line)? {
                Line::Ended(_, records) => (records, false),
                Line::Told(_, records) => (records, true),
                _ => continue,
            };
            found.push(Waiting {
                number: *number,
                may_repeat,
                records,
            });
        }
        Ok(found)
    }

    async fn write(&self, what: What) -> io::Result<u64> {
        let (done, written) = oneshot::channel();
        let gone = || io::Error::other("the journal has failed");
        self.jobs.send(Job { what, done }).map_err(|_| gone())?;
        written.await.map_err(|_| gone())?
    }
}

/// The thread that writes.
struct Writer {
    folder: PathBuf,
    name: String,
    state: Arc<Mutex<State>>,
    changed: Arc<Notify>,
}

impl Writer {
    fn run(self, waiting: &mpsc::Receiver<Job>) {
        while let Ok(first) = waiting.recv() {
            let jobs = std::iter::once(first).chain(waiting.try_iter());
            let (what, done): (Vec<_>, Vec<_>) = jobs.map(|job| (job.what, job.done)).unzip();
            let written = self.write(what);
            for (at, done) in done.into_iter().enumerate() {
                let result = match &written {
                    Ok(numbers) => Ok(numbers.get(at).copied().unwrap_or_default()),
                    Err(problem) => Err(io::Error::new(
                        problem.kind(),
                        format!("the journal cannot be written: {problem}"),
                    )),
                };
                // Whoever asked may have gone.
                let _ = done.send(result);
            }
            self.changed.notify_one();
        }
    }

    /// Writes all of it or nothing, and says the number of each.
    fn write(&self, jobs: Vec<What>) -> io::Result<Vec<u64>> {
        let (file, start, mut next, mut next_told) = {
            let state = locked(&self.state);
            let file = state.file.clone();
            let file = file.ok_or_else(|| io::Error::other("it was closed"))?;
            (file, state.len, state.next, state.next_told)
        };
        let (mut bytes, mut lines, mut numbers) = (Vec::new(), Vec::new(), Vec::new());
        let mut at = start;
        for job in jobs {
            let new = |next: &mut u64| {
                *next += 1;
                *next - 1
            };
            let (number, line) = match job {
                What::Begin(what) => {
                    let number = new(&mut next);
                    (number, Line::Began(number, what))
                }
                What::Tell(records) => {
                    let number = new(&mut next_told);
                    (number, Line::Told(number, records))
                }
                What::End(number, records) => (number, Line::Ended(number, records)),
                What::Recorded(calls) => (0, Line::Recorded(calls)),
            };
            let text = serde_json::to_vec(&line)?;
            lines.push((line, (at, text.len())));
            numbers.push(number);
            at += u64::try_from(text.len()).unwrap_or(0) + 1;
            bytes.extend(text);
            bytes.push(b'\n');
        }
        let written = file
            .write_all_at(&bytes, start)
            .and_then(|()| file.sync_data());
        if let Err(problem) = written {
            // Nobody is told that these lines stand, so no later start may read them.
            if file.set_len(start).is_err() {
                locked(&self.state).file = None;
            }
            return Err(problem);
        }
        let mut state = locked(&self.state);
        state.len = at;
        for (line, place) in &lines {
            state.take(line, *place);
        }
        let needed = u64::try_from(state.needed).unwrap_or(u64::MAX);
        if state.len > ANEW_FROM && needed < state.len / 4 {
            state.write_anew(&self.folder, &self.name)?;
        }
        Ok(numbers)
    }
}

impl Default for State {
    fn default() -> Self {
        Self {
            next: 1,
            next_told: TOLD_FROM,
            open: BTreeMap::new(),
            ended: BTreeMap::new(),
            needed: 0,
            file: None,
            len: 0,
            damaged: 0,
        }
    }
}

impl State {
    /// Reads a file, as far as there is one; with the gateway's name.
    fn read(path: &Path) -> io::Result<(Self, Option<String>)> {
        let file = match File::open(path) {
            Ok(file) => file,
            Err(problem) if problem.kind() == io::ErrorKind::NotFound => {
                return Ok((Self::default(), None));
            }
            Err(problem) => return Err(problem),
        };
        let (mut state, mut name) = (Self::default(), None);
        let mut reader = BufReader::new(&file);
        let mut line = Vec::new();
        let mut damaged_last = 0;
        while reader.read_until(b'\n', &mut line)? > 0 {
            let len = line.len();
            // The last line may have been cut off: then nobody was told that it stands.
            if let Some(text) = line.strip_suffix(b"\n") {
                if let Ok(read) = serde_json::from_slice::<Line>(text) {
                    if !matches!(read, Line::Recorded(_)) {
                        damaged_last = 0;
                    }
                    state.miss_before(&read);
                    state.take(&read, (state.len, text.len()));
                    if let Line::Begins(own, _) = read {
                        name = Some(own);
                    }
                } else {
                    damaged_last += 1;
                    state.damaged += u64::try_from(len).unwrap_or(0);
                }
            }
            state.len += u64::try_from(len).unwrap_or(0);
            line.clear();
        }
        // These may have brought numbers, and none is given twice.
        for _ in 0..damaged_last {
            state.open.insert(state.next, UNKNOWN.to_owned());
            state.next += 1;
        }
        state.file = Some(Arc::new(file));
        Ok((state, name))
    }

    /// Numbers are given in order: one that is skipped stood in a damaged line, and its call must not hide.
    fn miss_before(&mut self, line: &Line) {
        let most = self.damaged / LINE_LEN_LEAST;
        if let Line::Began(call, _) | Line::Ended(call, _) = line
            && (1..=most).contains(&call.saturating_sub(self.next))
        {
            let missed = self.next..*call;
            self.open
                .extend(missed.map(|number| (number, UNKNOWN.to_owned())));
        }
    }

    fn take(&mut self, line: &Line, place: (u64, usize)) {
        match line {
            Line::Begins(_, next) => self.next = self.next.max(*next),
            Line::Began(call, what) => {
                self.next = self.next.max(call + 1);
                self.open.insert(*call, what.clone());
            }
            Line::Ended(call, _) | Line::Told(call, _) => {
                let next = if *call < TOLD_FROM {
                    &mut self.next
                } else {
                    &mut self.next_told
                };
                *next = (*next).max(call + 1);
                self.open.remove(call);
                self.needed += place.1;
                let before = self.ended.insert(*call, place);
                self.needed -= before.map_or(0, |(_, len)| len);
            }
            Line::Recorded(calls) => {
                for call in calls {
                    self.open.remove(call);
                    self.needed -= self.ended.remove(call).map_or(0, |(_, len)| len);
                }
            }
        }
    }

    /// A new file with only what is needed, in the place of the old one.
    fn write_anew(&mut self, folder: &Path, name: &str) -> io::Result<()> {
        let path = folder.join(ANEW);
        let mut options = OpenOptions::new();
        let file = options
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(&path)?;
        let (mut out, mut fresh) = (io::BufWriter::new(&file), Self::default());
        let mut put = |line: &[u8], read: &Line| {
            let place = (fresh.len, line.len());
            fresh.len += u64::try_from(line.len()).unwrap_or(0) + 1;
            fresh.take(read, place);
            out.write_all(line).and_then(|()| out.write_all(b"\n"))
        };
        let begins = Line::Begins(name.to_owned(), self.next);
        put(&serde_json::to_vec(&begins)?, &begins)?;
        for (call, what) in &self.open {
            let began = Line::Began(*call, what.clone());
            put(&serde_json::to_vec(&began)?, &began)?;
        }
        for (at, len) in self.ended.values() {
            let mut line = vec![0; *len];
            if let Some(old) = &self.file {
                old.read_exact_at(&mut line, *at)?;
            }
            put(&line, &serde_json::from_slice(&line)?)?;
        }
        out.flush()?;
        drop(out);
        file.sync_all()?;
        fs::rename(&path, folder.join(FILE))?;
        File::open(folder)?.sync_all()?;
        fresh.file = Some(Arc::new(file));
        *self = fresh;
        Ok(())
    }

    fn left(&self) -> Left {
        Left {
            open: self.open.clone(),
            waiting: self.ended.len(),
        }
    }
}

/// The journal is about to be written anew, without the lines that cannot be read.
fn keep_damaged(folder: &Path, bytes: u64) -> io::Result<()> {
    // One that was kept before stays.
    let place = |number: u32| match number {
        1 => folder.join(DAMAGED),
        _ => folder.join(format!("{DAMAGED}-{number}")),
    };
    let free = (1..=u32::MAX).map(place).find(|place| !place.exists());
    let kept = free.expect("invariant: nobody has so many");
    // A crash or a full disk leaves one half of a copy at most, which the next start replaces.
    let copy = folder.join(format!("{DAMAGED}.tmp"));
    fs::copy(folder.join(FILE), &copy)?;
    // The original goes next.
    File::open(&copy)?.sync_all()?;
    fs::rename(&copy, &kept)?;
    File::open(folder)?.sync_all()?;
    let file = kept.display();
    tracing::warn!(bytes, %file, "the journal is damaged: some calls may lack their outcome");
    Ok(())
}

fn locked(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    fn said(decision: &str) -> Vec<Said> {
        vec![Said {
            subject: decision.to_owned(),
            kind: "inference".to_owned(),
            record: "{}".to_owned(),
            contents: Vec::new(),
        }]
    }

    #[tokio::test]
    async fn a_journal_goes_on_after_a_crash_and_no_number_is_given_twice() {
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::open(folder.path()).unwrap();
        let busy = Journal::open(folder.path()).err().unwrap();
        assert!(busy.to_string().contains("in use"), "{busy}");
        for call in 1..=4 {
            assert_eq!(journal.begin(format!("call {call}")).await.unwrap(), call);
        }
        for call in [1, 2, 3] {
            journal.end(call, said(&call.to_string())).await.unwrap();
        }
        journal.tell(said("told")).await.unwrap();
        journal.recorded(vec![1]).await.unwrap();
        drop(journal);
        // Cut off in the middle of a line.
        let path = folder.path().join(FILE);
        let mut bytes = fs::read(&path).unwrap();
        bytes.extend(br#"{"ended":[4,[{"subj"#);
        fs::write(&path, bytes).unwrap();

        let journal = Journal::open(folder.path()).unwrap();
        let waiting = journal.waiting(10, usize::MAX).unwrap();
        let expected = [(2, "2", false), (3, "3", false), (TOLD_FROM, "told", true)];
        let expected = expected.map(|(number, decision, may_repeat)| Waiting {
            number,
            may_repeat,
            records: said(decision),
        });
        assert_eq!(waiting, expected);
        assert_eq!(journal.waiting(10, 0).unwrap().len(), 1);
        let left = Left {
            open: BTreeMap::from([(4, "call 4".to_owned())]),
            waiting: 3,
        };
        assert_eq!(journal.left(), left);
        assert_eq!(journal.begin("next".to_owned()).await.unwrap(), 5);

        // Nothing is left of the numbers but the next one.
        journal.end(4, said("4")).await.unwrap();
        journal.end(5, said("5")).await.unwrap();
        journal.recorded(vec![2, 3, 4, 5, TOLD_FROM]).await.unwrap();
        drop(journal);
        drop(Journal::open(folder.path()).unwrap());
        let journal = Journal::open(folder.path()).unwrap();
        assert_eq!(journal.begin("next".to_owned()).await.unwrap(), 6);
    }

    #[tokio::test]
    async fn a_call_whose_line_is_damaged_does_not_hide() {
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::open(folder.path()).unwrap();
        for call in ["first", "second", "third", "last"] {
            journal.begin(call.to_owned()).await.unwrap();
        }
        drop(journal);
        let path = folder.path().join(FILE);
        let damaged = fs::read_to_string(&path).unwrap();
        let damaged = damaged.replace("\"second\"", "\"sec\0nd");
        let damaged = damaged.replace("\"last\"", "\"l\0st");
        fs::write(&path, &damaged).unwrap();

        let journal = Journal::open(folder.path()).unwrap();
        let open: Vec<_> = journal.left().open.into_iter().collect();
        let expected = [(1, "first"), (2, UNKNOWN), (3, "third"), (4, UNKNOWN)];
        assert_eq!(open, expected.map(|(call, what)| (call, what.to_owned())));
        drop(journal);

        let again = fs::read_to_string(&path)
            .unwrap()
            .replace("\"third\"", "\"th\0rd");
        fs::write(&path, &again).unwrap();
        drop(Journal::open(folder.path()).unwrap());
        for (name, said) in [("calls.damaged", damaged), ("calls.damaged-2", again)] {
            assert_eq!(fs::read_to_string(folder.path().join(name)).unwrap(), said);
        }
    }
}
