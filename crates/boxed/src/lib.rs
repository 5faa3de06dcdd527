//! An attribute that makes an `async fn` return a boxed future.
//!
//! The compiler generates a future's code in every crate that awaits it, along with everything that
//! the future awaits or spawns. Unboxed, the public functions of `consensus` would put a copy of
//! openraft into each dependent crate. A boxed future is compiled once, where it is defined.
//!
//! `async-trait` and `async-recursion` box too, but give each borrowed argument its own lifetime and
//! a `where` clause. Under such a clause, rustc does not reuse its proofs that a type is `Send`, and
//! repeats them for the whole state in every function. So this attribute uses a single lifetime.

use proc_macro::TokenStream;
use quote::ToTokens as _;
use syn::visit_mut::{self, VisitMut};
use syn::{Block, FnArg, Item, Lifetime, Pat, ReturnType, Signature, parse_quote};

/// Boxes the future of a function, or of each `async fn` in a trait or an `impl` block.
///
/// The future is `Send`, and borrows all arguments for one lifetime. Write `'_` where a type has a
/// lifetime parameter.
#[proc_macro_attribute]
pub fn boxed(arguments: TokenStream, item: TokenStream) -> TokenStream {
    syn::parse_macro_input!(arguments as syn::parse::Nothing);
    let mut item = syn::parse_macro_input!(item as Item);
    BoxFutures.visit_item_mut(&mut item);
    item.into_token_stream().into()
}

/// Rewrites an item's own functions, and not those that are nested in their bodies.
struct BoxFutures;

impl VisitMut for BoxFutures {
    fn visit_item_fn_mut(&mut self, function: &mut syn::ItemFn) {
        box_future(&mut function.sig, Some(&mut function.block));
    }

    fn visit_impl_item_fn_mut(&mut self, function: &mut syn::ImplItemFn) {
        box_future(&mut function.sig, Some(&mut function.block));
    }

    fn visit_trait_item_fn_mut(&mut self, function: &mut syn::TraitItemFn) {
        box_future(&mut function.sig, function.default.as_mut());
    }
}

fn box_future(signature: &mut Signature, body: Option<&mut Block>) {
    if signature.asyncness.take().is_none() {
        return;
    }
    let mut borrows = NameLifetimes::default();
    for argument in &mut signature.inputs {
        borrows.visit_fn_arg_mut(argument);
    }
    let lifetime = if borrows.has_named_any {
        signature.generics.params.insert(0, parse_quote!('call));
        call_lifetime()
    } else {
        parse_quote!('static)
    };
    let output: syn::Type = match &signature.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => (**output).clone(),
    };
    signature.output = parse_quote! {
        -> ::std::pin::Pin<Box<dyn ::std::future::Future<Output = #output> + Send + #lifetime>>
    };
    let Some(body) = body else { return };
    let arguments = signature.inputs.iter().filter_map(argument_name);
    let statements = &body.stmts;
    *body = parse_quote!({
        Box::pin(async move {
            // An `async fn` owns each argument whole until it ends, also one that it does not use.
            #(let _ = &#arguments;)*
            // This fixes the block's type first, so that its results are coerced as a function's are.
            if let Some(output) = None::<#output> {
                return output;
            }
            #(#statements)*
        })
    });
}

fn argument_name(argument: &FnArg) -> Option<syn::Ident> {
    let typed = match argument {
        FnArg::Receiver(receiver) => return Some(receiver.self_token.into()),
        FnArg::Typed(typed) => typed,
    };
    let Pat::Ident(pattern) = &*typed.pat else {
        return None;
    };
    Some(pattern.ident.clone())
}

fn call_lifetime() -> Lifetime {
    parse_quote!('call)
}

/// Replaces each elided lifetime with `'call`.
#[derive(Default)]
struct NameLifetimes {
    has_named_any: bool,
}

impl NameLifetimes {
    fn name(&mut self, lifetime: &mut Option<Lifetime>) {
        self.visit_lifetime_mut(lifetime.get_or_insert_with(|| parse_quote!('_)));
    }
}

impl VisitMut for NameLifetimes {
    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = call_lifetime();
            self.has_named_any = true;
        }
    }

    fn visit_receiver_mut(&mut self, receiver: &mut syn::Receiver) {
        if let syn::ReceiverKind::Reference(_, lifetime, _) = &mut receiver.kind {
            self.name(lifetime);
        }
        visit_mut::visit_receiver_mut(self, receiver);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut syn::TypeReference) {
        self.name(&mut reference.lifetime);
        visit_mut::visit_type_reference_mut(self, reference);
    }

    // In `Fn(&T)`, the lifetime belongs to each call of the closure.
    fn visit_parenthesized_generic_arguments_mut(
        &mut self,
        _: &mut syn::ParenthesizedGenericArguments,
    ) {
    }
}
