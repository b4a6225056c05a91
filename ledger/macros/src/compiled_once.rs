//! Expands `#[compiled_once]`.

use proc_macro::TokenStream;
use quote::{ToTokens as _, format_ident, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{
    Ident, ItemFn, Lifetime, ParenthesizedGenericArguments, Receiver, ReturnType, Signature,
    TypeReference, parse_quote,
};

use crate::arguments::forwarded_arguments;

pub(crate) fn expand(option: Option<Ident>, function: ItemFn) -> syn::Result<TokenStream> {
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
