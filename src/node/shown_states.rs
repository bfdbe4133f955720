//! Opens states to the node's page.

use super::builder::Node;
use crate::protocol::overview::{PageAccess, StateSource};

impl Node {
    /// Lets the node's [page](crate::guide::pages) list, show and perhaps delete the states of `source`, under `name`.
    /// Without a page, the call has no effect. For actors, use `Actors::page`.
    #[cfg_attr(not(feature = "pages"), allow(unused_variables))]
    pub fn shows_states(&mut self, name: &str, access: PageAccess, source: impl StateSource) -> &mut Self {
        #[cfg(feature = "pages")]
        if !self.parts.web.states.add(name, access, std::sync::Arc::new(source)) {
            self.bad(format!(".shows_states({name:?}, ..)"), "this name is shown already", "keep one of the two calls");
        }
        self
    }
}
