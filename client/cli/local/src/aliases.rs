//! Names from release 0.1.0, kept so that existing code compiles. The aliases of free items in
//! `load` and `http` are in those modules.

pub use crate::WAIT_TIMEOUT as PATIENCE;
pub use crate::bootstrap::{
    bootstrap as found, bootstrap_replacing as found_after, member_from_identity as node_of,
};
use crate::load::{Load, StopSignal, Workload};
#[cfg(feature = "cluster")]
pub use crate::nodes::{
    DirectorySize as Same, StartupError as NotServing, complete_lines as lines_of,
};

#[cfg(feature = "cluster")]
#[doc(hidden)]
pub mod folders {
    pub use crate::nodes::directories::{
        DirectorySize as Same, compare as same, copy, flip_bit as flip, list_files as files_below,
        replace,
    };
}

impl StopSignal {
    #[doc(hidden)]
    pub fn is_asked(&self) -> bool {
        self.is_set()
    }
}

impl<W: Workload> Load<W> {
    #[doc(hidden)]
    pub fn answered(&self) -> u64 {
        self.responses()
    }

    #[doc(hidden)]
    pub fn unanswered(&self) -> u64 {
        self.failed_rounds()
    }
}

#[cfg(feature = "cluster")]
mod methods {
    use std::path::PathBuf;
    use std::process::ExitStatus;
    use std::time::Duration;

    use candor_ledger::entry::ClusterId;
    use tokio::time::Instant;

    use crate::nodes::{Cluster, DirectorySize, Process, Service, Setup};

    impl Setup {
        #[doc(hidden)]
        pub async fn found(self) -> anyhow::Result<Cluster> {
            self.bootstrap().await
        }

        #[doc(hidden)]
        pub fn make(self) -> anyhow::Result<Cluster> {
            self.create()
        }

        #[doc(hidden)]
        #[must_use]
        pub fn usual_timers(self) -> Self {
            self.default_timers()
        }

        #[doc(hidden)]
        #[must_use]
        pub fn below(self, folder: impl Into<PathBuf>) -> Self {
            self.temp_dir_in(folder)
        }

        #[doc(hidden)]
        #[must_use]
        pub fn secured(self) -> Self {
            self.tls()
        }
    }

    impl Cluster {
        #[doc(hidden)]
        pub fn make_node(&mut self) -> anyhow::Result<u64> {
            self.create_node()
        }

        #[doc(hidden)]
        pub fn no_panics(&self) -> anyhow::Result<()> {
            self.check_no_panics()
        }

        #[doc(hidden)]
        pub fn ask_to_stop(&mut self, node: u64) -> anyhow::Result<()> {
            self.request_stop(node)
        }

        #[doc(hidden)]
        pub async fn ends(&mut self, node: u64) -> anyhow::Result<(Option<i32>, String)> {
            self.wait_for_exit(node).await
        }

        #[doc(hidden)]
        pub fn ended(&mut self, node: u64) -> anyhow::Result<Option<(Option<i32>, String)>> {
            self.exit_status(node)
        }

        #[doc(hidden)]
        pub fn keep(&mut self) {
            self.keep_for_debugging();
        }

        #[doc(hidden)]
        pub fn same_ledgers(&self) -> anyhow::Result<DirectorySize> {
            self.compare_ledgers()
        }

        #[doc(hidden)]
        pub async fn found(&mut self) -> anyhow::Result<ClusterId> {
            self.bootstrap().await
        }

        #[doc(hidden)]
        pub fn operator_of(&self, node: u64) -> anyhow::Result<(String, String)> {
            self.operator_credentials(node)
        }

        #[doc(hidden)]
        pub async fn admit(&self, node: u64) -> anyhow::Result<()> {
            self.add_learner(node).await
        }
    }

    impl<S: Service> Process<S> {
        #[doc(hidden)]
        pub async fn answers(&mut self, timeout: Duration) -> anyhow::Result<()> {
            self.wait_until_ready(timeout).await
        }

        #[doc(hidden)]
        pub fn ended(&mut self) -> anyhow::Result<Option<ExitStatus>> {
            self.exit_status()
        }

        #[doc(hidden)]
        pub fn ask_to_stop(&mut self) -> anyhow::Result<()> {
            self.request_stop()
        }

        #[doc(hidden)]
        pub async fn stops(&mut self, deadline: Instant) -> anyhow::Result<()> {
            self.wait_for_stop(deadline).await
        }

        #[doc(hidden)]
        pub fn log_end(&self) -> Vec<String> {
            self.log_tail()
        }
    }
}

#[cfg(all(test, feature = "cluster"))]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use crate::load::{Pace, Stop, is_excused};
    use crate::{PATIENCE, Same, Setup, folders, found, found_after, http, lines_of, node_of};

    #[test]
    fn the_released_names_still_work() {
        let _ = (found, found_after, node_of, is_excused, Pace::new(PATIENCE));
        assert!(!Stop::default().is_asked());
        assert!(http::question("/").starts_with("GET / "));
        assert_eq!(lines_of(b"a\nb").count(), 1);
        let setup = Setup::new("candor").usual_timers().secured();
        let mut cluster = setup.make().unwrap();
        assert_eq!(cluster.make_node().unwrap(), 4);
        cluster.no_panics().unwrap();

        let Same { files, .. } = folders::same(&[cluster.folder(1), cluster.folder(4)]).unwrap();
        assert_eq!(
            files,
            folders::files_below(&cluster.folder(1)).unwrap().len()
        );
    }
}
