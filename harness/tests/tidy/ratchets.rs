//! Counts two habits that make code hard to read, so that they can only become rarer.

use syn::punctuated::Punctuated;
use syn::visit::{self, Visit};
use syn::{Expr, ExprClosure, FnArg, Macro, Pat, PatIdent, Token};

use super::{LAYERS, files_with_extension, root};

/// Name a parameter after its type or its role instead.
const PARAMETERS_NAMED_IT: usize = 1672;
/// Pass the values one by one instead, or give them a struct.
const DESTRUCTURED_TUPLE_PARAMETERS: usize = 224;

#[derive(Debug, Default, PartialEq)]
struct HabitCounts {
    named_it: usize,
    tuples: usize,
}

/// Counts the variables named `it` that a pattern binds.
struct BindingsOfIt<'a>(&'a mut usize);

impl Visit<'_> for BindingsOfIt<'_> {
    fn visit_pat_ident(&mut self, binding: &PatIdent) {
        if binding.ident == "it" {
            *self.0 += 1;
        }
    }
}

impl Visit<'_> for HabitCounts {
    fn visit_expr_closure(&mut self, closure: &ExprClosure) {
        for parameter in &closure.inputs {
            BindingsOfIt(&mut self.named_it).visit_pat(parameter);
        }
        visit::visit_expr_closure(self, closure);
    }

    fn visit_fn_arg(&mut self, parameter: &FnArg) {
        if let FnArg::Typed(parameter) = parameter {
            BindingsOfIt(&mut self.named_it).visit_pat(&parameter.pat);
            if matches!(*parameter.pat, Pat::Tuple(_)) {
                self.tuples += 1;
            }
        }
    }

    fn visit_macro(&mut self, call: &Macro) {
        let arguments = call.parse_body_with(Punctuated::<Expr, Token![,]>::parse_terminated);
        for argument in arguments.iter().flatten() {
            self.visit_expr(argument);
        }
    }
}

#[test]
fn compressed_parameters_only_become_rarer() {
    let mut counts = HabitCounts::default();
    for (name, _) in LAYERS {
        for file in files_with_extension(&root().join(name), "rs") {
            counts.visit_file(&syn::parse_file(&std::fs::read_to_string(file).unwrap()).unwrap());
        }
    }
    let limits = HabitCounts {
        named_it: PARAMETERS_NAMED_IT,
        tuples: DESTRUCTURED_TUPLE_PARAMETERS,
    };
    assert_eq!(
        counts, limits,
        "if a count has risen, rewrite the new code; if it has fallen, lower its constant"
    );
}

#[test]
fn parameters_are_counted_in_functions_closures_and_macros() {
    let code = "fn f(it: u8, (a, b): (u8, u8)) {
        let it = g(|it| h(|(it, _)| it));
        assert!(k(|it: &u8| true), \"{}\", m(|(x, y)| x));
    }";
    let mut counts = HabitCounts::default();
    counts.visit_file(&syn::parse_file(code).unwrap());
    assert_eq!((counts.named_it, counts.tuples), (4, 1));
}
