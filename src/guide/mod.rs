//! The guide: one page for each topic. The same pages are in the folder `src/guide` of the repository.
//!
//! | I want to ... | page |
//! |---|---|
//! | see nodes crash and recover | [demo] |
//! | write a program with nodes | [library] |
//! | send my own types, ask other nodes, change a type | [messages] |
//! | choose a delivery guarantee | [guarantees] |
//! | agree on one order, or on keys and values | [replicated_log] |
//! | replicate my own state | [state_machines] |
//! | use locks and leases, or run a job on one node | [map] |
//! | spread work over the nodes by keys | [actors] |
//! | change several actors safely, or pay exactly once | [stored_messages] |
//! | keep more actors than fit into the memory | [postgres] |
//! | publish and subscribe by name | [topics] |
//! | store documents | [documents], [from_mongodb] |
//! | store files | [ring] |
//! | use rclone, restic or an AWS library | [s3] |
//! | hide data in images | [steganography] |
//! | share pictures with a limited number of views | [sharing] |
//! | run all services in one cluster | [cloud] |
//! | test under thousands of random faults | [simulator] |
//! | configure a node, or find a command | [configuration] |
//! | run a cluster, or solve a problem | [operation] |
//! | move to a new version | [upgrading] |
//! | know how a cluster is, and which node may stop | [overview] |
//! | see a cluster in a browser, or collect metrics | [pages] |
//! | set up three hosts, replace a machine, back up, restore or recover | [recipes] |
//! | use thin links, host names or containers | [networks] |
//! | protect a cluster, or give each client a key | [security] |
//! | know what does not work | [limits] |
//! | know how fast it is | [benchmarks] |
//! | use fewer dependencies | [features] |
//! | look up a word | [glossary] |
//! | switch from an earlier program | [from_distri], [from_rust_net], [from_cloudp2p], [from_ouroborosfs] |

/// Declares a module for each page. Links between pages point to files in the repository, and to modules here: the
/// first definition of a link is valid, so the definitions of the modules stand before the text.
macro_rules! guide_pages {
    ($($page:ident)*) => {
        guide_pages!(@links concat!($("[", stringify!($page), "]: crate::guide::", stringify!($page), "\n",)* "\n"); $($page)*);
    };
    (@links $links:expr; $($page:ident)*) => {
        $(
            #[doc = $links]
            #[doc = include_str!(concat!(stringify!($page), ".md"))]
            pub mod $page {}
        )*
    };
}

guide_pages! {
    map demo library guarantees documents ring s3 steganography sharing cloud simulator configuration operation security
    overview pages limits benchmarks features glossary from_distri from_rust_net from_cloudp2p from_ouroborosfs
    messages from_mongodb replicated_log upgrading
    state_machines recipes actors stored_messages postgres topics networks
}
