#![doc = crate::guide::guide_pages!(links)]
#![doc = include_str!("README.md")]

/// Knows all pages. `guide_pages!(modules)` declares a module for each, and `guide_pages!(links)` defines a link to each.
///
/// Links between pages point to files in the repository, and to modules here: the first definition of a link is
/// valid, so the definitions of the modules stand before the text.
macro_rules! guide_pages {
    (links: $($page:ident)*) => {
        concat!($("[", stringify!($page), "]: crate::guide::", stringify!($page), "\n",)* "\n")
    };
    (modules: $($page:ident)*) => {
        $(
            #[doc = crate::guide::guide_pages!(links)]
            #[doc = include_str!(concat!(stringify!($page), ".md"))]
            pub mod $page {}
        )*
    };
    ($rule:ident) => {
        crate::guide::guide_pages! { $rule:
            choosing demo tutorial library
            state_machines map actors actor_handlers stored_messages postgres messages topics simulator changing_types
            documents queries documents_http import_export ring ring_http s3 steganography sharing sharing_page cloud
            recipes operation ring_operation actor_operation overview pages troubleshooting folders sizing networks
            security access_keys upgrading
            guarantees sharing_guarantees replicated_log configuration features limits benchmarks ring_protocol formats
            glossary from_mongodb from_distri from_rust_net from_cloudp2p from_ouroborosfs
        }
    };
}

// The import lets the first line of this file use the macro.
pub(crate) use guide_pages;

guide_pages!(modules);
