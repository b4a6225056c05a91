//! Going straight to the leader: any node gets an answer from it, at the price of a second hop.
//!
//! A node that did so names the leader's address. Whether this client gets there is another question:
//! behind a tunnel it may not. So the leader is tried aside first, while calls go on as before.

use std::time::Duration;

use tokio::time::Instant;
use tonic::{Code, Status};

use super::endpoint::Endpoints;
use super::reachability::Reach;
use candor_proto::cluster_v1::GetIdentityRequest;

/// How long an address that could not be reached is left alone.
const PAUSE: Duration = Duration::from_secs(30);

/// How long a first answer may take.
const TRY_TIMEOUT: Duration = Duration::from_secs(2);

impl Endpoints {
    /// The node at this position has answered, perhaps by asking the leader at this address.
    pub(crate) fn answered(&self, at: usize, leader: Option<&str>) {
        let leader = leader.and_then(|address| self.learn(address));
        let Some(leader) = leader.filter(|leader| *leader != at) else {
            self.set_reach(at, Reach::Good);
            return self.prefer(at);
        };
        match self.reach(leader) {
            Reach::Good => self.prefer(leader),
            reach => {
                self.prefer(at);
                if reach.may_be_tried() {
                    self.try_aside(leader);
                }
            }
        }
    }

    /// The node at this position did not answer.
    pub(crate) fn lost(&self, at: usize) {
        self.set_reach(at, Reach::Until(Instant::now() + PAUSE));
    }

    fn try_aside(&self, at: usize) {
        self.set_reach(at, Reach::Until(Instant::now() + PAUSE));
        let (line, endpoints) = (self.line(at, TRY_TIMEOUT), self.clone());
        tokio::spawn(async move {
            let request = line.request(GetIdentityRequest {});
            let mut node = line.cluster();
            let asked = tokio::time::timeout(TRY_TIMEOUT, node.get_identity(request));
            let answered = match asked.await {
                Ok(Ok(_)) => true,
                Ok(Err(status)) => is_answer(&status),
                Err(_) => false,
            };
            if answered {
                endpoints.set_reach(at, Reach::Good);
            }
        });
    }
}

/// Whether a node has refused, and not the way to it.
fn is_answer(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::PermissionDenied
            | Code::ResourceExhausted
            | Code::Unauthenticated
            | Code::Unimplemented
    )
}
