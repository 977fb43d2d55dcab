//! Keeps the documented API small: a module is internal as a whole, unless users need it.

use syn::{Attribute, Item, Visibility};

use super::{SOURCES, Source};

/// The modules that `cargo doc` shows, besides the root of each crate.
const DOCUMENTED_MODULES: [&str; 6] = [
    "harness/src/explore/mod.rs",
    "results/src/options/mod.rs",
    "targets/src/node/mod.rs",
    "targets/src/node/wire/mod.rs",
    "targets/src/node/wire/operation.rs",
    "workloads/src/generator/mod.rs",
];

fn is_hidden(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        let arguments = attribute.meta.require_list();
        attribute.path().is_ident("doc")
            && arguments.is_ok_and(|list| list.tokens.to_string() == "hidden")
    })
}

fn is_documented(file: &std::path::Path) -> bool {
    file.ends_with("src/lib.rs") || DOCUMENTED_MODULES.iter().any(|path| file.ends_with(path))
}

#[test]
fn a_documented_module_shows_only_the_listed_modules() {
    for Source { file, text, .. } in SOURCES.iter().filter(|source| is_documented(&source.file)) {
        for item in syn::parse_file(text).unwrap().items {
            if let Item::Mod(module) = item
                && matches!(module.vis, Visibility::Public(_))
                && !is_hidden(&module.attrs)
            {
                let path = file.with_file_name(module.ident.to_string());
                assert!(
                    is_documented(&path.join("mod.rs"))
                        || is_documented(&path.with_extension("rs")),
                    "{}: hide `{}` with #[doc(hidden)], or make it private",
                    file.display(),
                    module.ident
                );
            }
        }
    }
}

/// Only the members of a documented type need the attribute there.
#[test]
fn an_internal_module_hides_no_single_items() {
    for Source { file, text, .. } in SOURCES.iter().filter(|source| !is_documented(&source.file)) {
        for rest in text.split("\n#[doc(hidden)]\n").skip(1) {
            assert!(
                rest.starts_with("impl"),
                "{}: its module is hidden already, so remove #[doc(hidden)]",
                file.display()
            );
        }
    }
}
