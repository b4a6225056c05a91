//! Follows `docs/operate/deploy.md` and `members.md` verbatim, with one network namespace for each
//! host.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use crate::common::{log, output_text, shell};

/// Turns a hang into a failure.
const TIMEOUT: Duration = Duration::from_mins(2);
/// The operator's machine. Every other machine runs the node with its number.
const OPERATOR: usize = 0;
const MACHINES: usize = 7;

/// Machines on one bridge. Dropping it stops their processes.
struct Network {
    /// Unique to this process.
    name: String,
    folder: tempfile::TempDir,
    nodes: Vec<Option<Child>>,
}

impl Network {
    fn new() -> Self {
        let name = format!("cnd{}", std::process::id() % 100_000);
        let network = Self {
            folder: tempfile::tempdir().unwrap(),
            nodes: (0..MACHINES).map(|_| None).collect(),
            name,
        };
        let name = &network.name;
        let mut lines = vec![format!(
            "set -e; ip link add {name} type bridge; ip link set {name} up"
        )];
        let line_of = |machine| format!("10.77.0.{machine} node-{machine}.example.net");
        let names: Vec<String> = (1..MACHINES).map(line_of).collect();
        let hosts = format!("127.0.0.1 localhost\n{}\n", names.join("\n"));
        for machine in 0..MACHINES {
            let at = network.namespace(machine);
            let etc = format!("/etc/netns/{at}");
            fs::create_dir_all(&etc).unwrap();
            fs::write(format!("{etc}/hosts"), &hosts).unwrap();
            fs::create_dir_all(network.home(machine)).unwrap();
            // The bridge is in the root namespace. Its end of each veth pair is named after the machine.
            let address = if machine == OPERATOR { 100 } else { machine };
            lines.push(format!(
                "ip netns add {at}; ip link add {at} type veth peer name eth0 netns {at}\n\
                 ip link set {at} master {name} up; ip -n {at} link set lo up\n\
                 ip -n {at} addr add 10.77.0.{address}/24 dev eth0; ip -n {at} link set eth0 up"
            ));
        }
        let made = shell(Path::new("/"), &lines.join("\n"));
        assert!(made.status.success(), "{}", output_text(&made));
        network
    }

    fn namespace(&self, machine: usize) -> String {
        format!("{}n{machine}", self.name)
    }

    fn home(&self, machine: usize) -> PathBuf {
        self.folder.path().join(format!("machine-{machine}"))
    }

    /// Builds a shell command that runs on a machine.
    fn at(&self, machine: usize, script: &str) -> Command {
        let program = Path::new(env!("CARGO_BIN_EXE_candor"));
        let path = std::env::var("PATH").unwrap();
        let mut command = Command::new("ip");
        command
            .args([
                "netns",
                "exec",
                &self.namespace(machine),
                "sh",
                "-ec",
                script,
            ])
            .current_dir(self.home(machine))
            .env(
                "PATH",
                format!("{}:{path}", program.parent().unwrap().display()),
            )
            .env("CANDOR_CONFIG", "client.toml")
            .stdin(Stdio::null());
        command
    }

    fn run(&self, machine: usize, script: &str) -> String {
        let output: Output = self.at(machine, script).output().unwrap();
        assert!(
            output.status.success(),
            "{script}\n{}\n{}",
            output_text(&output),
            self.logs()
        );
        output_text(&output)
    }

    /// Repeats an operator's command until it prints `wanted`.
    fn until(&self, command: &str, wanted: &str) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let now = output_text(&self.at(OPERATOR, command).output().unwrap());
            if now.contains(wanted) {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "{command}: {now}\n{}",
                self.logs()
            );
            sleep(Duration::from_millis(200));
        }
    }

    /// Copies a node's files to its machine, and runs the documented start script.
    fn start(&mut self, id: usize, documented: &str) {
        let host = format!("node-{id}.example.net");
        let (own, home) = (self.home(OPERATOR), self.home(id));
        for file in ["log.key", "tokens", "certs/client-ca.crt"]
            .map(ToOwned::to_owned)
            .into_iter()
            .chain(["node.crt", "node.key", "ca.crt"].map(|name| format!("certs/{host}/{name}")))
        {
            let name = Path::new(&file).file_name().unwrap();
            fs::copy(own.join(&file), home.join(name)).unwrap();
        }
        let first = "id=1 host=node-1.example.net";
        assert!(documented.contains(first), "{documented}");
        let script = documented.replace(first, &format!("id={id} host={host}"));
        // With `exec`, killing the shell kills the node.
        let script = script.replace("\ncandor node", "\nexec candor node");
        let mut command = self.at(id, &script);
        command.stderr(log(&home, "log")).process_group(0);
        command.env("CANDOR_LOG_FILTER", "warn,openraft=off");
        self.nodes[id] = Some(command.spawn().unwrap());
    }

    /// Kills a node permanently.
    fn lose(&mut self, id: usize) {
        if let Some(mut node) = self.nodes[id].take() {
            let _ = node.kill();
            let _ = node.wait();
        }
    }

    /// Stores results until `end` is set, and returns the acknowledged ones.
    fn store(&self, end: &Arc<AtomicBool>) -> thread::JoinHandle<Vec<u32>> {
        let end = Arc::clone(end);
        // `Command` is not `Clone`, so copy its arguments and environment.
        let model = self.at(OPERATOR, "");
        let home = self.home(OPERATOR);
        let owned = |text: &std::ffi::OsStr| text.to_owned();
        let mut words: Vec<_> = model.get_args().map(owned).collect();
        words.pop();
        let variables: Vec<_> = model
            .get_envs()
            .map(|(name, value)| (owned(name), owned(value.unwrap())))
            .collect();
        thread::spawn(move || {
            let stored = |number: &u32| {
                let script = format!("echo {number} | candor set {}", key(*number));
                let mut command = Command::new("ip");
                command.args(&words).arg(script).current_dir(&home);
                let output = command.envs(variables.clone()).output();
                output.unwrap().status.success()
            };
            let numbers = (0..).take_while(|_| !end.load(Ordering::Relaxed));
            numbers.filter(stored).collect()
        })
    }

    fn logs(&self) -> String {
        let read = |id| {
            let log = fs::read_to_string(self.home(id).join("log")).unwrap_or_default();
            format!("--- node {id}\n{log}")
        };
        (1..MACHINES).map(read).collect()
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for id in 1..MACHINES {
            self.lose(id);
        }
        for machine in 0..MACHINES {
            let at = self.namespace(machine);
            shell(
                Path::new("/"),
                &format!("ip netns del {at}; rm -r /etc/netns/{at}"),
            );
        }
        shell(Path::new("/"), &format!("ip link del {}", self.name));
    }
}

/// Returns the shell blocks under a heading.
fn blocks(page: &str, heading: &str) -> Vec<String> {
    let (_, section) = page.split_once(&format!("\n## {heading}\n")).unwrap();
    let section = section.split("\n## ").next().unwrap();
    let fences = section.split("```sh\n").skip(1);
    fences
        .map(|block| block.split("```").next().unwrap().to_owned())
        .collect()
}

fn key(number: u32) -> String {
    format!("--prompt {number} --model-name m --model-version 1 --hardware-class undisclosed")
}

#[test]
fn the_documented_cluster_survives_a_lost_host_and_scales_to_five_nodes_and_back() {
    let page = include_str!("../../../../docs/operate/deploy.md");
    let documented = |line: &str| {
        let is_documented = include_str!("../../../../docs/operate/members.md")
            .lines()
            .any(|it| it.split("  #").next().unwrap().trim() == line);
        assert!(is_documented, "`{line}` is not in members.md");
        line.to_owned()
    };
    let three = blocks(page, "Three machines");
    let [prepare, start, initialize] = &three[..] else {
        panic!("{} blocks", three.len())
    };
    let mut network = Network::new();
    network.run(OPERATOR, prepare);
    for id in 1..=3 {
        network.start(id, start);
    }
    let status = network.run(OPERATOR, initialize);
    assert!(status.contains("node-2.example.net:7401"), "{status}");

    let end = Arc::new(AtomicBool::new(false));
    let storing = network.store(&end);

    // Replace a lost node.
    let (issue, add, remove) = (
        documented("candor certs issue node-4.example.net"),
        documented("candor cluster add node-4.example.net:7401"),
        documented("candor cluster remove 2"),
    );
    network.until(
        "candor cluster transfer 3 || candor cluster status",
        "node 3 is the leader",
    );
    network.lose(2);
    let mut join = |id: usize| {
        let this = format!("node-{id}");
        network.run(OPERATOR, &issue.replace("node-4", &this));
        network.start(id, start);
        sleep(Duration::from_secs(1));
        network.until(
            &add.replace("node-4", &this),
            &format!("node {id} is now a voter"),
        );
    };
    join(4);
    join(5);
    join(6);
    network.until(&remove, "removed node 2");
    for id in [5, 6] {
        network.until("candor cluster transfer 3", "node 3 is the leader");
        network.until(
            &remove.replace('2', &id.to_string()),
            &format!("removed node {id}"),
        );
        network.lose(id);
    }
    end.store(true, Ordering::Relaxed);
    let acknowledged = storing.join().unwrap();
    assert!(acknowledged.len() > 10, "{acknowledged:?}");
    for number in &acknowledged {
        let got = network.run(OPERATOR, &format!("candor get {}", key(*number)));
        assert!(got.contains(&number.to_string()), "{number}: {got}");
    }
    eprintln!("{} acknowledged, all found", acknowledged.len());
}
