//! HTML that is escaped by construction.

use std::fmt::Display;

/// A piece of markup. The macro `html!` creates one; `+=` and `collect` join several.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Html(String);

/// Works like `format!`, but escapes each argument that is no [`Html`]. Attribute values need quotes.
macro_rules! html {
    ($template:literal $(, $argument:expr)* $(,)?) => {{
        #[allow(unused_imports)]
        use $crate::web::pages::ToHtml as _;
        // `concat!` makes `{name}` a compile error. A captured variable would bypass the escaping.
        $crate::web::pages::Html::trusted(format_args!(concat!($template) $(, ($argument).to_html().as_str())*))
    }};
}
pub(crate) use html;

impl Html {
    /// Takes markup without escaping. Only `html!` calls this function.
    pub(crate) fn trusted(markup: std::fmt::Arguments<'_>) -> Self {
        Html(markup.to_string())
    }

    /// Returns the element from which `pageData()` reads in a script.
    pub fn data(data: &serde_json::Value) -> Self {
        // A name such as `</script>` must not end the element.
        let json = data.to_string().replace('<', "\\u003c");
        Html(format!(r#"<script type="application/json" id="data">{json}</script>"#))
    }

    /// Returns the markup.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// An argument of `html!`.
pub trait ToHtml {
    /// Returns markup that shows the value.
    fn to_html(&self) -> Html;
}

impl ToHtml for Html {
    fn to_html(&self) -> Html {
        self.clone()
    }
}

impl<T: Display + ?Sized> ToHtml for T {
    fn to_html(&self) -> Html {
        Html(crate::base::words::escape(&self.to_string()))
    }
}

impl std::ops::AddAssign for Html {
    fn add_assign(&mut self, more: Html) {
        self.0.push_str(&more.0);
    }
}

impl FromIterator<Html> for Html {
    fn from_iter<I: IntoIterator<Item = Html>>(pieces: I) -> Self {
        Html(pieces.into_iter().map(|piece| piece.0).collect())
    }
}
