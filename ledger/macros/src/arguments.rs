//! The arguments with which one function calls another of the same signature.

use syn::{FnArg, Ident, Pat, Signature};

/// Returns the names of the parameters, and drops the `mut` that only the body needs.
pub(crate) fn forwarded_arguments(signature: &mut Signature) -> syn::Result<Vec<Ident>> {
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
