//! Attributes for Candor's own crates. Unstable.

mod arguments;
mod compiled_once;
mod forward;

use proc_macro::TokenStream;
use syn::{Ident, ItemFn, parse_macro_input};

/// Compiles the body of an `async fn` in its own crate, for the price of one allocation a call.
///
/// Rust compiles an `async fn` again in each crate that awaits it, with everything that it awaits,
/// and at that crate's level of optimisation. A boxed future ends this chain. The function keeps
/// its signature:
///
/// ```
/// #[candor_macros::compiled_once]
/// pub async fn length(text: &str) -> usize {
///     text.len()
/// }
/// ```
///
/// becomes
///
/// ```
/// # use std::pin::Pin;
/// pub async fn length(text: &str) -> usize {
///     length_boxed(text).await
/// }
///
/// #[inline(never)]
/// fn length_boxed<'call>(text: &'call str) -> Pin<Box<dyn Future<Output = usize> + Send + 'call>> {
///     Box::pin(length_body(text))
/// }
///
/// async fn length_body(text: &str) -> usize {
///     text.len()
/// }
/// ```
///
/// Write `#[compiled_once(not_send)]` for a future that is not `Send`. A function in an `impl`
/// block must take `self` or name `Self`. A generic function gains nothing, so let it call one that
/// is not generic.
#[proc_macro_attribute]
pub fn compiled_once(option: TokenStream, item: TokenStream) -> TokenStream {
    let option = parse_macro_input!(option as Option<Ident>);
    let function = parse_macro_input!(item as ItemFn);
    compiled_once::expand(option, function)
        .unwrap_or_else(|error| error.into_compile_error().into())
}

/// Lets other crates call a `pub(crate)` item through the module `internal`, so that it is no part of
/// the documented API.
///
/// On a trait, it names a type, and implements each item by the type's own of the same name. On a
/// function without a body, it names the module that has the function.
///
/// ```
/// pub struct Ledger;
///
/// impl Ledger {
///     pub(crate) fn size(&self) -> u64 {
///         7
///     }
/// }
///
/// #[candor_macros::forward_to(Ledger)]
/// pub trait LedgerExt {
///     fn size(&self) -> u64;
/// }
///
/// assert_eq!(LedgerExt::size(&Ledger), 7);
/// ```
#[proc_macro_attribute]
pub fn forward_to(target: TokenStream, item: TokenStream) -> TokenStream {
    let expanded = forward::expand(&parse_macro_input!(target), item.into());
    expanded
        .unwrap_or_else(syn::Error::into_compile_error)
        .into()
}
