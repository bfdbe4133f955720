//! A web page of another origin uses the document store.

use crate::cli_docs::{Directory, refused};
use crate::docs_join::Member;
use nodewright::documents::{BearerToken, HttpClient};
use nodewright_lab::browser::Browser;
use serde_json::json;
use socket2::{Domain, Socket, Type};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};

const TOKEN: &str = "0123456789abcdef";
const PAGE: &str = r#"<!doctype html><script>
const call = (method, path, body, headers) => fetch(api + path, {
  method,
  body: JSON.stringify(body),
  headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json', ...headers },
});
const status = (response) => response.then((it) => it.status, () => 'blocked');
async function watch(query, options) {
  const { path } = await (await call('POST', '/v1/watch_tokens', { collection: 'c', ...options })).json();
  const source = new EventSource(api + path + query), seen = [];
  source.addEventListener('document', (event) => seen.push('state of ' + JSON.parse(event.data).found.id));
  source.addEventListener('change', (event) => seen.push(JSON.parse(event.data).id));
  await new Promise((ready) => ['state', 'change', 'through', 'error'].forEach((it) => source.addEventListener(it, ready)));
  return { source, seen };
}
</script>"#;

/// Serves the page on a new port, and returns its origin.
fn serve_page() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a local socket");
    let origin = format!("http://localhost:{}", listener.local_addr().expect("a local socket").port());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            // Chromium also opens connections that stay silent.
            std::thread::spawn(move || {
                BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                write!(stream, "HTTP/1.0 200 OK\r\ncontent-type: text/html\r\n\r\n{PAGE}")
            });
        }
    });
    origin
}

/// Keeps a port for a server that restarts.
fn reserve_port() -> (Socket, String) {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a local socket");
    socket.set_reuse_address(true).expect("a local socket");
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).expect("a local socket");
    let address = socket.local_addr().expect("a local socket").as_socket().expect("a local socket").to_string();
    (socket, address)
}

#[test]
#[ignore = "needs Chromium"]
fn a_page_of_an_allowed_origin_writes_and_watches_across_a_restart() {
    let (dir, origin, (_port, address)) = (Directory::new(), serve_page(), reserve_port());
    let (store, token_file) = (dir.path("store"), dir.path("token"));
    std::fs::write(&token_file, TOKEN).unwrap();
    let serve =
        |http| Member::serve_at(http, &["--dir", &store, "--token-file", &token_file, "--allow-origin", &origin]);
    let (member, browser) = (serve(&address), Browser::start());
    let [tab, stranger] = [&origin, &serve_page()].map(|origin| {
        let tab = browser.open(origin);
        tab.eval(&format!("api = 'http://{address}'; token = '{TOKEN}'"));
        tab
    });

    assert_eq!(stranger.eval("status(call('PUT', '/v1/collections/c'))"), "blocked");
    assert_eq!(tab.eval("status(call('PUT', '/v1/collections/c'))"), 201, "the stranger has created nothing");
    let put = "call('PUT', '/v1/collections/c/documents/a', {}, { 'if-none-match': '*', 'idempotency-key': crypto.randomUUID() })";
    let exposed = "(it) => ['etag', 'nodewright-index', 'nodewright-receipt'].every((name) => it.headers.has(name))";
    assert_eq!(tab.eval(&format!("{put}.then({exposed})")), true);
    assert_eq!(tab.eval(&format!("status({put})")), 412);
    assert_eq!(tab.eval("status(fetch(api + '/v1/status'))"), 401);
    assert_eq!(tab.eval("Promise.all([call('GET', '/'), fetch(api)].map(status))"), json!(["blocked", "blocked"]));

    tab.eval("watch('', { expire_after_ms: 1000 }).then((it) => { expiring = it.source })");
    tab.eval("Promise.all(['&state', '&after=0', ''].map((it) => watch(it))).then((all) => { watches = all })");
    tab.wait_for("expiring.readyState != EventSource.OPEN");

    // The write happens at another port, so the watches can get it only by resuming.
    drop(member);
    let hidden = serve("127.0.0.1:0");
    HttpClient::new([&hidden.http]).token(BearerToken::new(TOKEN).unwrap()).insert("c", &json!({"_id": "b"})).unwrap();
    drop(hidden);
    let _member = serve(&address);
    tab.wait_for("watches.every((it) => it.seen.includes('b')) && expiring.readyState == EventSource.CLOSED");
    assert_eq!(tab.eval("watches.map((it) => it.seen)"), json!([["state of a", "b"], ["a", "b"], ["b"]]));
}

#[test]
fn unsafe_and_malformed_origins_are_refused_at_the_start() {
    let dir = Directory::new();
    refused(&["up", "--dir", &dir.path("store"), "--allow-origin", "*"], 2, "needs a token");
    refused(&["serve", "--dir", &dir.path("store"), "--allow-origin", "localhost:5173"], 2, "is not the origin");

    let config = format!("name = 'a'\ndocuments.dir = '{}'\nhttp.listen = '127.0.0.1:0'", dir.path("store"));
    let variable = ("NODEWRIGHT_HTTP_ALLOW_ORIGINS".into(), "https://app.example,*".into());
    let mut node = nodewright::Config::parse(&config, "a.toml").with_variables([variable], &[]).node().unwrap();
    assert!(node.start().expect_err("it is refused").to_string().contains("needs a token"));
}
