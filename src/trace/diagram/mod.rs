//! The space-time diagram: a lane for each node, time to the right, messages as
//! arrows. After Lamport, *Time, Clocks, and the Ordering of Events*, CACM
//! 21(7), 1978.
//!
//! The diagram is one self-contained HTML file. The page draws on a canvas, because browsers cannot move ten thousand
//! elements smoothly. The legend and the details of the selected event are HTML, for keyboards and screen readers.
//! Trace data is embedded as JSON with `<` escaped, and is displayed only as text, never as markup.

mod data;

use super::Trace;
use data::Data;

const PAGE: &str = include_str!("page.html");
const STYLE: &str = include_str!("style.css");
const SCRIPTS: [&str; 4] =
    [include_str!("model.js"), include_str!("paint.js"), include_str!("details.js"), include_str!("page.js")];

/// Draws a trace: the text of an HTML file.
pub fn diagram(trace: &Trace) -> String {
    let data = serde_json::to_string(&Data::of(trace)).unwrap_or_else(|_| "null".into()); // strings and numbers alone
    let data = data.replace('<', "\\u003c");
    let scripts = SCRIPTS.concat();
    // Each placeholder occurs once. Inserted text is not searched for placeholders.
    let fill = |(page, rest): (String, &'static str), hole: &str, text: &str| {
        let (before, after) = rest.split_once(hole).unwrap_or((rest, ""));
        (page + before + text, after)
    };
    let page = [("/*style*/", STYLE), ("/*data*/", data.as_str()), ("/*script*/", scripts.as_str())]
        .iter()
        .fold((String::new(), PAGE), |page, (hole, text)| fill(page, hole, text));
    page.0 + page.1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{Incarnation, NodeId};
    use crate::trace::{TimeBase, TraceEnd, TraceEvent, TraceHeader, TraceRecord};

    #[test]
    fn what_comes_from_a_trace_is_never_markup() {
        let evil = "</script><script>alert(1)</script><!--";
        let incarnation = Incarnation::new(NodeId::from_name("a"), 1);
        let whats = [
            TraceEvent::Started { name: evil.into(), voter: true },
            TraceEvent::Broadcast { via: evil.into(), to: None, body: evil.into() },
            TraceEvent::Failed { why: evil.into() },
        ];
        let records = whats.map(|what| TraceRecord { at: 1, incarnation, what }).to_vec();
        let page =
            diagram(&Trace { header: TraceHeader::new(TimeBase::Virtual, 0, evil), records, tail: TraceEnd::Finished });
        assert!(!page.contains("alert(1)</script>"));
        assert_eq!(page.matches("</script>").count(), PAGE.matches("</script>").count());
        for hole in ["/*style*/", "/*data*/", "/*script*/"] {
            assert_eq!(PAGE.matches(hole).count(), 1);
            assert!(!page.contains(hole));
        }
        assert!(!page.contains("http://") && !page.contains("https://"), "it needs no network");
    }
}
