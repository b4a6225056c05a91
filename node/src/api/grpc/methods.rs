//! The glue between a generated service trait and the methods of `Api`.

/// Implements a service by the methods of `Api` with the same names. With `forwarded by NAME`, it
/// also defines `Api::NAME`, which handles the requests that other nodes forward. Methods in a
/// final block are implemented by hand. In a forwarded service, their names precede it in brackets.
macro_rules! methods {
    (
        impl $service:ident in $package:literal;
        $($name:ident($request:ty) -> $response:ty;)*
        $({ $($custom:tt)* })?
    ) => {
        #[tonic::async_trait]
        impl<E: Env> $service for super::Service<E> {
            $(async fn $name(
                &self,
                request: tonic::Request<$request>,
            ) -> Result<tonic::Response<$response>, tonic::Status> {
                let method = concat!("/", $package, ".", stringify!($service), "/", stringify!($name));
                self.handle(request, method, async |api, call, message| {
                    api.$name(call, message).await
                })
                .await
            })*

            $($($custom)*)?
        }
    };
    (
        impl $service:ident in $package:literal, forwarded by $forwarded:ident;
        $($name:ident($request:ty) -> $response:ty;)*
        $([$($by_hand:ident),+] { $($custom:tt)* })?
    ) => {
        methods! {
            impl $service in $package;
            $($name($request) -> $response;)*
            $({ $($custom)* })?
        }

        impl<E: Env> Api<E> {
            /// Handles a forwarded request, or returns `None` if it is for another service.
            pub(super) async fn $forwarded(
                &self,
                method: &str,
                call: &Call,
                message: bytes::Bytes,
            ) -> Option<Result<bytes::Bytes, ApiError>> {
                let prefix = concat!("/", $package, ".", stringify!($service), "/");
                match method.strip_prefix(prefix)? {
                    $(stringify!($name) => Some(super::relay(call, method, message, async |message| {
                        self.$name(call, message).await
                    }).await),)*
                    $($(stringify!($by_hand) => Some(super::relay(call, method, message, async |message| {
                        self.$by_hand(call, message).await
                    }).await),)+)?
                    _ => None,
                }
            }
        }
    };
}
