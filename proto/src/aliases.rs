//! Names from release 0.1.0, kept so that existing code compiles. `tls::Door` and `tls::News` are
//! in `tls/mod.rs`.

#[doc(hidden)]
pub mod whole {
    pub use crate::unary::UnaryChannel as Whole;
}

#[cfg(feature = "tls")]
#[doc(hidden)]
pub mod gathered {
    pub use crate::coalesce::CoalescingStream as Gathered;
}

#[cfg(feature = "tls")]
mod methods {
    use std::path::PathBuf;

    use crate::coalesce::CoalescingStream;
    use crate::tls::{TlsError, TlsFiles};

    impl<S> CoalescingStream<S> {
        #[doc(hidden)]
        pub fn answers(stream: S) -> Self {
            Self::server(stream)
        }

        #[doc(hidden)]
        pub fn requests(stream: S) -> Self {
            Self::client(stream)
        }
    }

    impl TlsFiles {
        #[doc(hidden)]
        pub fn given(
            ca: Option<PathBuf>,
            certificate: Option<PathBuf>,
            key: Option<PathBuf>,
        ) -> Result<Option<Self>, TlsError> {
            Self::from_optional(ca, certificate, key)
        }
    }
}

#[cfg(all(test, feature = "tls"))]
mod tests {
    use crate::gathered::Gathered;
    use crate::tls::{Door, News, TlsFiles};
    use crate::whole::Whole;

    #[test]
    fn the_released_names_still_work() {
        let _ = (Gathered::answers(()), Gathered::requests(()));
        let _ = (Whole, Door::Peers, News::Renewed);
        assert_eq!(TlsFiles::given(None, None, None), Ok(None));
    }
}
