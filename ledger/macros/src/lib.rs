//! The attribute `#[compiled_once]`, for Candor's own crates. Unstable.

use proc_macro::TokenStream;
use quote::{ToTokens as _, format_ident, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{
    FnArg, Ident, ItemFn, Lifetime, ParenthesizedGenericArguments, Pat, Receiver, ReturnType,
    Signature, TypeReference, parse_macro_input, parse_quote,
};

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
    expand(option, function).unwrap_or_else(|error| error.into_compile_error().into())
}

fn expand(option: Option<Ident>, function: ItemFn) -> syn::Result<TokenStream> {
    let send = match option {
        None => quote!(+ Send),
        Some(option) if option == "not_send" => quote!(),
        Some(option) => return Err(syn::Error::new_spanned(option, "expected `not_send`")),
    };
    let ItemFn {
        attrs,
        vis,
        mut sig,
        block,
    } = function;
    if sig.asyncness.is_none() || !sig.generics.params.is_empty() || has_word(&sig, "impl") {
        let message = "expected an `async fn` that is not generic";
        return Err(syn::Error::new_spanned(sig, message));
    }

    let body_name = format_ident!("{}_body", sig.ident);
    let mut body = sig.clone();
    body.ident = body_name.clone();

    let arguments = forwarded_arguments(&mut sig)?;
    let scope = (sig.receiver().is_some() || has_word(&sig, "Self")).then(|| quote!(Self::));
    let output = match &sig.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };

    let boxed_name = format_ident!("{}_boxed", sig.ident);
    let inputs = &sig.inputs;
    let mut boxed: Signature = parse_quote! {
        fn #boxed_name<'call>(#inputs)
            -> ::core::pin::Pin<Box<dyn Future<Output = #output> #send + 'call>>
    };
    NameLifetimes.visit_signature_mut(&mut boxed);

    let functions = quote! {
        #(#attrs)*
        #vis #sig {
            #scope #boxed_name(#(#arguments),*).await
        }

        #[inline(never)]
        #boxed {
            Box::pin(#scope #body_name(#(#arguments),*))
        }

        #body #block
    };
    Ok(functions.into())
}

/// Returns the names of the parameters, and drops the `mut` that only the body needs.
fn forwarded_arguments(signature: &mut Signature) -> syn::Result<Vec<Ident>> {
    let mut names = Vec::new();
    for input in &mut signature.inputs {
        match input {
            FnArg::Receiver(receiver) => {
                if receiver.reference.is_none() {
                    receiver.mutability = None;
                }
                names.push(receiver.self_token.into());
            }
            FnArg::Typed(parameter) => {
                let Pat::Ident(name) = &mut *parameter.pat else {
                    return Err(syn::Error::new_spanned(parameter, "expected a plain name"));
                };
                name.mutability = None;
                names.push(name.ident.clone());
            }
        }
    }
    Ok(names)
}

fn has_word(signature: &Signature, word: &str) -> bool {
    let text = signature.to_token_stream().to_string();
    let mut words = text.split(|char: char| !char.is_alphanumeric() && char != '_');
    words.any(|other| other == word)
}

/// Gives every elided lifetime the name `'call`.
struct NameLifetimes;

impl VisitMut for NameLifetimes {
    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = parse_quote!('call);
        }
    }

    fn visit_receiver_mut(&mut self, receiver: &mut Receiver) {
        if let Some((_, lifetime)) = &mut receiver.reference {
            *lifetime = Some(parse_quote!('call));
        }
        visit_mut::visit_receiver_mut(self, receiver);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference
            .lifetime
            .get_or_insert_with(|| parse_quote!('call));
        visit_mut::visit_type_reference_mut(self, reference);
    }

    // The references in `Fn(&str)` belong to each call of that function.
    fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut ParenthesizedGenericArguments) {
    }
}
