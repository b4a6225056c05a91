//! Names from earlier releases, which keep working.

#[cfg(feature = "mock")]
pub use candor_mock_upstream::MockResponse as Repeated;

pub use crate::journal::Backlog as Left;
use crate::price::{Money, Price};

/// Runs [`candor_mock_upstream::serve`].
#[cfg(feature = "mock")]
pub async fn repeat(
    address: std::net::SocketAddr,
    responses: Vec<Repeated>,
) -> Result<(), crate::gateway::GatewayError> {
    let result = candor_mock_upstream::serve(address, responses).await;
    result.map_err(crate::gateway::GatewayError::system(&address))
}

impl Price {
    #[doc(hidden)]
    pub fn of(self, tokens: u64) -> Money {
        self.cost(tokens)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use crate::{Journal, Left, Price};

    #[test]
    fn the_old_names_still_work() {
        let directory = tempfile::tempdir().unwrap();
        let journal = Journal::open(directory.path()).unwrap();
        assert_eq!(journal.left(), Left::default());
        assert_eq!(Journal::left_in(directory.path()).unwrap(), Left::default());
        let price: Price = "2".parse().unwrap();
        assert_eq!(price.of(500_000).to_string(), "1.00");
    }

    #[cfg(feature = "mock")]
    #[tokio::test]
    async fn the_old_name_of_the_mock_still_returns_a_gateway_error() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let responses: Vec<crate::Repeated> = Vec::new();
        let error: crate::GatewayError = crate::repeat(address, responses).await.unwrap_err();
        assert!(error.to_string().contains(&address.to_string()), "{error}");
    }
}
