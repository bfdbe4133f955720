//! The states of actors on a node's page.

use super::T;
use super::mail::{Outside, Step, Tray, trays};
use crate::cli_serving::Site;
use nodewright::Node;
use nodewright::overview::PageAccess;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

/// Returns the status and the body.
fn ask(address: SocketAddr, request: &str, token: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).expect("listens");
    stream.set_read_timeout(Some(T)).expect("a socket");
    let head = format!("Host: {address}\r\nContent-Length: 0\r\nAuthorization: Bearer {}", token.trim());
    write!(stream, "{request} HTTP/1.0\r\n{head}\r\n\r\n").expect("reads");
    let answer = std::io::read_to_string(stream).expect("answers");
    (answer[9..12].parse().expect("a status"), answer)
}

/// Returns the address of the link with this text.
fn link(page: &str, text: &str) -> String {
    let before = page.split_once(&format!("\">{text}</a>")).unwrap_or_else(|| panic!("no {text} in {page}")).0;
    before.rsplit('"').next().expect("an attribute").replace("&amp;", "&")
}

#[test]
#[ignore = "slow"]
fn the_page_shows_and_deletes_only_the_states_that_the_program_opens() {
    let (site, outside) = (Site::new(), Arc::<Outside>::default());
    let mut node = Node::new("alpha", 0, 1);
    node.has_replicated_log(site.0.path("alpha")).has_pages("127.0.0.1:0").has_actors(super::lists().durable());
    node.has_actors(trays::<0>(&outside).page(PageAccess::Delete));
    let node = node.has_actors(trays::<1>(&outside).page(PageAccess::Read)).start().unwrap();
    let (first, second) = (node.actors::<Tray<0>>(), node.actors::<Tray<1>>());
    let odd = "<b>&key=a\n";
    for key in (100..200).map(|number| format!("n{number}")).chain([odd.into()]) {
        first.ask(&key, vec![Step::Keep(4711)], T).unwrap();
    }
    second.ask("a", vec![Step::Keep(1)], T).unwrap();
    let (address, token) =
        (node.page_addr().unwrap(), std::fs::read_to_string(site.0.path("alpha/pages.token")).unwrap());
    let get = |path: &str| ask(address, &format!("GET {path}"), &token).1;

    let keys = get(&link(&get("/"), "first"));
    assert!(keys.contains(">n198<") && !keys.contains(">n199<") && !keys.contains("<b>"), "{keys}");
    let rest = get(&link(&keys, "The next keys"));
    assert!(rest.contains(">n199<") && !rest.contains(">n198<") && !rest.contains("The next keys"), "{rest}");
    assert_eq!(get("/states?of=first&prefix=n12").matches("scope=\"row\"").count(), 10);
    let path = link(&keys, "&quot;&lt;b&gt;&amp;key=a\\n&quot;");
    let state = get(&path);
    assert!(state.contains("4711") && state.contains("method=\"post\"") && !state.contains("<b>"), "{state}");
    assert!(!get("/states?of=second&key=a").contains("method=\"post\""));

    let form = |page: &str| page.split("action=\"").nth(1).unwrap().split('"').next().unwrap().replace("&amp;", "&");
    let outdated = form(&get("/states?of=first&key=n100"));
    first.ask("n100", vec![Step::Keep(1)], T).unwrap();
    assert_eq!(ask(address, &format!("POST {outdated}"), &token).0, 409);
    assert_eq!(ask(address, &format!("POST {}", form(&get("/states?of=first&key=n100"))), &token).0, 200);

    let key = |right: &str| {
        let at = node.local_addr().unwrap();
        site.until(&format!("cluster keys add {right} --right {right} --out {right}.key --at {at}"), 0, "The key");
        std::fs::read_to_string(site.0.path(&format!("{right}.key"))).unwrap()
    };
    let statuses = |secret: &str| ["GET", "POST"].map(|verb| ask(address, &format!("{verb} {path}"), secret).0);
    assert_eq!(statuses("wrong"), [401, 401]);
    let by_right = ["monitor", "read", "write", "operate"].map(|right| statuses(&key(right)));
    assert_eq!(by_right, [[403, 403], [200, 403], [200, 403], [200, 200]]);
    assert!(first.state(odd, T).unwrap().is_none() && statuses(&token) == [404, 200]);

    let refused = ["POST /states?of=second&key=a", "GET /states?of=list", "POST /states?of=first"];
    assert_eq!(refused.map(|request| ask(address, request, &token).0), [403, 404, 400]);
    assert_eq!(ask(address, "POST /states?of=first&key=%FF", &token).0, 400);
    assert!(second.state("a", T).unwrap().is_some());
    node.stop();
}
