//! Machines made of namespaces. Each has its own network, processes, `/etc` and `/var/lib`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::common::{KillOnDrop, output_text, shell};

/// Turns a hang into a failure.
const TIMEOUT: Duration = Duration::from_mins(3);
pub(crate) const OPERATOR_ADDRESS: &str = "10.77.0.100";

/// Runs in a machine's directory, as the first process of its namespaces.
const BOOT: &str = r#"
mkdir layers lib && chmod 755 lib && mount -t tmpfs tmpfs layers
for path in etc usr/bin; do
    layer=$PWD/layers/$path && mkdir -p $layer/upper $layer/work && chmod 755 $layer/upper
    mount -t overlay overlay -o lowerdir=/$path,upperdir=$layer/upper,workdir=$layer/work /$path
done
rm -rf /etc/hosts /etc/candor && install -m 644 ../hosts /etc/hosts
mount --bind lib /var/lib && mount -t tmpfs -o mode=755 tmpfs /var/cache
for program in "$@"; do touch /usr/bin/${program##*/} && mount --bind $program /usr/bin/${program##*/}; done
touch booted && exec sleep infinity"#;

const SSH: &str = r#"#!/bin/sh
pid=$(cat "$(dirname "$0")/../${1#root@}/pid")
exec nsenter --target $pid --net --mount --pid=/proc/$pid/ns/pid_for_children \
    env -i PATH=/usr/bin:/usr/sbin:/bin CANDOR_LOG_FILTER=warn,openraft=off sh -c "$2"
"#;

/// The operator's machine and `node-N.example.net`, on one bridge. Dropping it stops their processes.
pub(crate) struct Network {
    /// Unique to this test.
    name: String,
    count: usize,
    machines: Vec<Option<KillOnDrop>>,
    folder: tempfile::TempDir,
}

pub(crate) fn host(machine: usize) -> String {
    format!("node-{machine}.example.net")
}

impl Network {
    /// Boots machines that have `candor`, and the programs in `others` from the same directory.
    pub(crate) fn new(count: usize, others: &[&str]) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let process = std::process::id();
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let mut network = Self {
            name: format!("cnd{}x{number}", process % 100_000),
            count,
            machines: Vec::new(),
            folder: tempfile::tempdir().unwrap(),
        };
        network.connect();
        fs::create_dir_all(network.path("operator")).unwrap();
        fs::create_dir_all(network.path("bin")).unwrap();
        for (name, text) in [("bin/ssh", SSH), ("systemctl", include_str!("systemctl"))] {
            fs::write(network.path(name), text).unwrap();
            fs::set_permissions(network.path(name), fs::Permissions::from_mode(0o755)).unwrap();
        }

        let mut programs = vec![network.path("systemctl")];
        for name in ["candor"].iter().chain(others) {
            let path = Path::new(env!("CARGO_BIN_EXE_candor")).with_file_name(name);
            assert!(
                path.exists(),
                "first run `cargo build --workspace --bin {name}`"
            );
            programs.push(path);
        }

        for machine in 1..=count {
            network.boot(machine, &programs);
        }
        network
    }

    fn connect(&self) {
        let name = &self.name;
        let mut lines = vec![format!(
            "set -e; ip link add {name} type bridge; ip link set {name} up"
        )];
        let mut hosts = vec!["127.0.0.1 localhost".to_owned()];
        for machine in 0..=self.count {
            let at = self.namespace(machine);
            let mut address = OPERATOR_ADDRESS.to_owned();
            if machine != 0 {
                address = format!("10.77.0.{machine}");
                hosts.push(format!("{address} {}", host(machine)));
            }

            // The bridge is in the root namespace. Its end of each veth pair is named after the machine.
            lines.push(format!(
                "ip netns add {at}; ip link add {at} type veth peer name eth0 netns {at}\n\
                 ip link set {at} master {name} up; ip -n {at} link set lo up\n\
                 ip -n {at} addr add {address}/24 dev eth0; ip -n {at} link set eth0 up"
            ));
        }

        fs::write(self.path("hosts"), hosts.join("\n") + "\n").unwrap();
        lines.push(format!(
            "install -D hosts /etc/netns/{}/hosts",
            self.namespace(0)
        ));
        let made = shell(self.folder.path(), &lines.join("\n"));
        assert!(made.status.success(), "{}", output_text(&made));
    }

    fn boot(&mut self, machine: usize, programs: &[PathBuf]) {
        let home = self.path(&host(machine));
        fs::create_dir(&home).unwrap();
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace(machine), "unshare"]);
        command.args(["--pid", "--fork", "--kill-child", "--mount-proc"]);
        command.args(["sh", "-ec", BOOT, "boot"]).args(programs);
        let mut first = KillOnDrop(command.current_dir(&home).spawn().unwrap());
        fs::write(home.join("pid"), first.0.id().to_string()).unwrap();
        while !home.join("booted").exists() {
            assert!(first.0.try_wait().unwrap().is_none(), "the boot failed");
            sleep(Duration::from_millis(20));
        }
        self.machines.push(Some(first));
    }

    fn namespace(&self, machine: usize) -> String {
        format!("{}n{machine}", self.name)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Builds a shell command for the operator's machine, from which `ssh` reaches the others.
    pub(crate) fn command(&self, script: &str) -> Command {
        let programs = Path::new(env!("CARGO_BIN_EXE_candor")).parent().unwrap();
        let tools = self.path("bin");
        let path = std::env::var("PATH").unwrap();
        let mut command = Command::new("ip");
        command
            .args(["netns", "exec", &self.namespace(0), "sh", "-ec", script])
            .current_dir(self.path("operator"))
            .env(
                "PATH",
                format!("{}:{}:{path}", programs.display(), tools.display()),
            )
            .env("CANDOR_CONFIG", "deployment/operator/client.toml")
            .env("no_proxy", "*")
            .stdin(Stdio::null());
        command
    }

    pub(crate) fn run(&self, script: &str) -> String {
        let output = self.command(script).output().unwrap();
        let text = output_text(&output);
        assert!(output.status.success(), "{script}\n{text}\n{}", self.logs());
        text
    }

    /// Repeats a script until it prints `wanted`.
    pub(crate) fn until(&self, script: &str, wanted: &str) -> String {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let now = output_text(&self.command(script).output().unwrap());
            if now.contains(wanted) {
                return now;
            }
            assert!(
                Instant::now() < deadline,
                "{script}: {now}\n{}",
                self.logs()
            );
            sleep(Duration::from_millis(500));
        }
    }

    /// Kills every process of a machine, permanently.
    pub(crate) fn lose(&mut self, machine: usize) {
        self.machines[machine - 1] = None;
    }

    fn logs(&self) -> String {
        output_text(&shell(self.folder.path(), "tail -v -n 15 */lib/*.log"))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.machines.clear();
        for machine in 0..=self.count {
            let at = self.namespace(machine);
            let line = format!("ip netns del {at}; rm -rf /etc/netns/{at}");
            shell(Path::new("/"), &line);
        }
        shell(Path::new("/"), &format!("ip link del {}", self.name));
    }
}
