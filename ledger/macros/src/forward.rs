//! Expands `#[forward_to]`.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{ForeignItemFn, ItemTrait, Path, ReturnType, TraitItem, parse_quote};

use crate::arguments::forwarded_arguments;

pub(crate) fn expand(target: &Path, item: TokenStream) -> syn::Result<TokenStream> {
    match syn::parse2(item.clone()) {
        Ok(function) => define(function, target),
        Err(_) => implement(syn::parse2(item)?, target),
    }
}

fn define(function: ForeignItemFn, module: &Path) -> syn::Result<TokenStream> {
    let ForeignItemFn {
        attrs,
        vis,
        mut sig,
        ..
    } = function;
    let arguments = forwarded_arguments(&mut sig)?;
    let name = &sig.ident;
    Ok(quote! {
        #(#attrs)*
        #[inline]
        #vis #sig {
            #module::#name(#(#arguments),*)
        }
    })
}

fn implement(mut declaration: ItemTrait, owner: &Path) -> syn::Result<TokenStream> {
    let items: Vec<_> = declaration
        .items
        .iter()
        .map(forward)
        .collect::<syn::Result<_>>()?;
    declaration.supertraits.push(parse_quote!(Sized));

    let name = &declaration.ident;
    let (parameters, arguments, _) = declaration.generics.split_for_impl();
    Ok(quote! {
        #[allow(async_fn_in_trait, reason = "callers see the only implementation")]
        #declaration

        impl #parameters #name #arguments for #owner {
            #(#items)*
        }
    })
}

/// `Self::name` finds the type's own item before the trait's.
fn forward(item: &TraitItem) -> syn::Result<TokenStream> {
    let TraitItem::Fn(method) = item else {
        return Err(syn::Error::new_spanned(item, "expected a function"));
    };

    let mut sig = method.sig.clone();
    let arguments = forwarded_arguments(&mut sig)?;

    // This returns the future as it is. An `async fn` would wrap it in another.
    if sig.asyncness.take().is_some() {
        let output = match &sig.output {
            ReturnType::Default => quote!(()),
            ReturnType::Type(_, output) => quote!(#output),
        };
        sig.output = parse_quote!(-> impl Future<Output = #output>);
    }

    let name = &sig.ident;
    let conditions = method
        .attrs
        .iter()
        .filter(|attribute| attribute.path().is_ident("cfg"));
    Ok(quote! {
        #(#conditions)*
        #[inline]
        #sig {
            Self::#name(#(#arguments),*)
        }
    })
}
