use super::gate::{CODE_SECONDS, COOKIE_SECONDS, Gate};
use super::*;
use crate::web::BearerToken;
use crate::web::server::listener::PortRules;
use crate::web::server::origins::WebOrigin;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const TOKEN: &str = "0123456789abcdef";
const BEARER: &str = "Authorization: Bearer 0123456789abcdef";
const HOST: &str = "Host: localhost:81";
const CONNECTIONS_MAX: usize = 256;
const INTERVAL: Duration = Duration::from_millis(20);

/// Shows the body of the last POST.
#[derive(Default)]
struct Board {
    text: Mutex<String>,
    views: AtomicUsize,
}

impl Page for Board {
    fn name(&self) -> &'static str {
        "Board"
    }

    fn assets(&self) -> &'static [Asset] {
        &[]
    }

    fn view(&self) -> PageView {
        self.views.fetch_add(1, SeqCst);
        PageView { main: html!("<p>{}</p>", self.text.lock().unwrap()), ..PageView::default() }
    }

    fn answer(&self, request: &PageRequest) -> Option<PageReply> {
        request.is_post.then(|| {
            *self.text.lock().unwrap() = String::from_utf8_lossy(&request.body).into();
            PageReply::SeeOther("/".into())
        })
    }

    fn refresh_interval(&self) -> Duration {
        INTERVAL
    }

    fn upload_bytes_max(&self, path: &str) -> Option<usize> {
        (path == "/upload").then_some(1 << 20)
    }
}

fn serve(token: &str) -> (PageServer, Arc<Board>) {
    serve_at(token, None)
}

fn serve_at(token: &str, public_url: Option<&str>) -> (PageServer, Arc<Board>) {
    let (board, public_url) =
        (Arc::new(Board::default()), public_url.map(|url| WebOrigin::of_public_url(url).unwrap()));
    let site = Site::new(board.clone(), BearerToken::new(token).unwrap(), vec!["alpha.example".into()], public_url);
    (
        PageServer::start(
            TcpListener::bind("127.0.0.1:0").unwrap(),
            site,
            PortRules::of_page(Some(CONNECTIONS_MAX), None),
        )
        .unwrap(),
        board,
    )
}

fn send(server: &PageServer, request: &str, headers: &[&str], body: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(server.local_addr()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let length = if body.is_empty() { String::new() } else { format!("Content-Length: {}\r\n", body.len()) };
    let text = format!("{request} HTTP/1.0\r\n{}\r\n{length}\r\n{body}", headers.join("\r\n"));
    stream.write_all(text.as_bytes()).unwrap();
    BufReader::new(stream)
}

fn ask(server: &PageServer, request: &str, headers: &[&str]) -> (u16, String) {
    let mut answer = String::new();
    send(server, request, headers, "").read_to_string(&mut answer).unwrap();
    assert!(answer.contains("cache-control: no-store") && answer.contains("default-src 'self'"), "{answer}");
    (answer[9..12].parse().unwrap(), answer)
}

fn read_until(stream: &mut BufReader<TcpStream>, part: &str) -> String {
    stream.lines().take(200).map(Result::unwrap).find(|line| line.contains(part)).expect(part)
}

/// Returns the used login request and the header with the cookie.
fn log_in(server: &PageServer) -> (String, String) {
    let (_, answer) = ask(server, "POST /login", &[HOST, BEARER]);
    let login = format!("GET {}", answer.split_once("http://localhost:81").unwrap().1.trim());
    let (status, answer) = ask(server, &login, &[HOST]);
    assert!(status == 303 && answer.contains("HttpOnly; SameSite=Strict") && !answer.contains(TOKEN), "{answer}");
    let cookie = answer.split_once("set-cookie: ").unwrap().1.split(';').next().unwrap();
    (login, format!("Cookie: other=ä; {cookie}"))
}

#[test]
fn a_login_works_once_and_its_cookie_fits_one_port_and_one_token() {
    let (server, _) = serve(TOKEN);
    for request in ["GET /", "GET /events", "POST /", "GET /login", "POST /login", "GET /assets/../"] {
        assert_eq!(ask(&server, request, &[HOST]).0, 401, "{request}");
    }
    let (login, cookie) = log_in(&server);
    assert_eq!(ask(&server, &login, &[HOST]).0, 401);
    assert_eq!(ask(&server, &login, &[HOST, &cookie]).0, 303);
    assert_eq!(ask(&server, "POST /login", &[HOST, &cookie, "Origin: http://localhost:81"]).0, 401);
    assert_eq!(ask(&server, "GET /", &[HOST, &cookie.replace("-81=", "-81=9")]).0, 401, "a later end");
    assert_eq!(ask(&server, "GET /", &["Host: localhost:82", &cookie.replace("-81=", "-82=")]).0, 401);
    assert_eq!(ask(&serve(TOKEN).0, "GET /", &[HOST, &cookie]).0, 200, "after a restart");
    assert_eq!(ask(&serve(&"x".repeat(512)).0, "GET /", &[HOST, &cookie]).0, 401);
}

#[test]
fn codes_and_cookies_end() {
    let (gate, mut headers) = (Gate::new(page_token(None).unwrap(), Vec::new(), None), hyper::http::HeaderMap::new());
    let code = gate.new_login("", None, 0).unwrap().replace("/login?code=", "");
    assert_eq!(gate.log_in(&code, &headers, false, CODE_SECONDS), None);
    let cookie = gate.log_in(&code, &headers, false, 0).unwrap();
    headers.insert("cookie", cookie.parse().unwrap());
    assert!(gate.has_cookie(&headers, COOKIE_SECONDS - 1) && !gate.has_cookie(&headers, COOKIE_SECONDS));
}

#[test]
fn other_sites_are_refused_even_with_credentials() {
    let (server, _) = serve(TOKEN);
    let (_, cookie) = log_in(&server);
    for request in ["GET /", "GET /events", "POST /", "POST /login", "GET /assets/nw.css"] {
        assert_eq!(ask(&server, request, &["Host: evil.example:81", &cookie, "Origin: http://evil.example:81"]).0, 403);
        for foreign in ["Origin: http://localhost:82", "Origin: null", "Sec-Fetch-Site: same-site"] {
            assert_eq!(ask(&server, request, &[HOST, BEARER, foreign]).0, 403, "{request} {foreign}");
        }
    }
    assert_eq!(ask(&server, "POST /", &[HOST, &cookie]).0, 403);
    assert_eq!(ask(&server, "POST /", &[HOST, &cookie, "Origin: http://localhost:81"]).0, 303);
    assert_eq!(ask(&server, "GET /", &["Host: alpha.example:81", &cookie]).0, 200);
    assert_eq!(ask(&server, "GET /", &["Host: any.example", BEARER]).0, 200, "a scraper with the token");
}

#[test]
fn forms_and_logins_work_behind_a_proxy_that_replaces_the_host() {
    let (public, proxied) = ("Origin: https://public.example", "X-Forwarded-Proto: https");
    let (server, _) = serve(TOKEN);
    let (_, cookie) = log_in(&server);
    assert_eq!(ask(&server, "POST /", &[HOST, &cookie, public]).0, 403);
    assert_eq!(ask(&server, "POST /", &[HOST, &cookie, public, "Sec-Fetch-Site: same-origin"]).0, 303);
    let secure_login = |server: &PageServer, headers: &[&str]| {
        let (_, answer) = ask(server, "POST /login", headers);
        let login = format!("GET {}", answer.split_once("https://public.example").expect(&answer).1.trim());
        assert!(ask(server, &login, &[HOST]).1.contains("; Secure"));
    };
    secure_login(&server, &[HOST, BEARER, proxied, "X-Forwarded-Host: public.example"]);

    let (server, _) = serve_at(TOKEN, Some("https://Public.example:443/"));
    secure_login(&server, &[HOST, BEARER]);
    assert_eq!(ask(&server, "POST /", &[HOST, &cookie, public]).0, 303);
    assert_eq!(ask(&server, "POST /", &[HOST, &cookie, "Origin: http://public.example"]).0, 403);
    assert_eq!(ask(&server, "GET /", &["Host: public.example:81", &cookie]).0, 200);
    assert!(WebOrigin::of_public_url("https://public.example/nodes").is_err());
}

#[test]
fn head_gives_the_headers_of_get_and_uses_up_no_login() {
    let (server, _) = serve(TOKEN);
    for (request, header) in [("HEAD /", "text/html"), ("HEAD /events", "x-accel-buffering: no")] {
        let (status, answer) = ask(&server, request, &[HOST, BEARER]);
        assert!(status == 200 && answer.contains(header) && answer.ends_with("\r\n\r\n"), "{answer}");
        assert_eq!(ask(&server, request, &[HOST]).0, 401);
    }
    let url = server.login_url().unwrap();
    let login = &url[url.find("/login").unwrap()..];
    assert_eq!(ask(&server, &format!("HEAD {login}"), &[HOST]).0, 405);
    let (status, answer) = ask(&server, &format!("GET {login}"), &[HOST]);
    assert!(status == 303 && !answer.contains("Secure"), "{answer}");
}

#[test]
fn only_uploads_may_be_large() {
    let (server, board) = serve(TOKEN);
    assert_eq!(ask(&server, "POST /", &[HOST, BEARER, "Content-Length: 100000"]).0, 413);
    assert_eq!(ask(&server, "POST /upload", &[HOST, BEARER, "Content-Length: 2000000"]).0, 413);
    read_until(&mut send(&server, "POST /upload", &[HOST, BEARER], &"x".repeat(100_000)), "303");
    assert_eq!(board.text.lock().unwrap().len(), 100_000);
}

#[test]
fn all_streams_share_one_rendering_which_ends_with_the_last_stream() {
    let ((server, board), started) = (serve(TOKEN), Instant::now());
    let open = |_| {
        let mut stream = send(&server, "GET /events", &[HOST, BEARER], "");
        read_until(&mut stream, "<p></p>");
        stream
    };
    let mut streams: Vec<_> = (0..CONNECTIONS_MAX * 3 / 4).map(open).collect();
    assert_eq!(ask(&server, "GET /events", &[HOST, BEARER]).0, 503);
    read_until(&mut send(&server, "POST /", &[HOST, BEARER], "\r\r<news>"), "303");
    for stream in &mut streams {
        assert!(read_until(stream, "news").starts_with("data: &lt;news&gt;"));
    }
    assert!(board.views.load(SeqCst) as u128 <= started.elapsed().as_millis() / INTERVAL.as_millis() + 1);
    drop(streams);
    // The test and the site own the page. Each further owner renders.
    while Arc::strong_count(&board) > 2 {
        assert!(started.elapsed() < Duration::from_secs(60), "the page is rendered for nobody");
        std::thread::sleep(INTERVAL);
    }
}

#[test]
fn texts_are_escaped_once_and_forms_are_decoded() {
    assert_eq!(html!("<p>{}</p>", html!("<b>{}</b>", "<\"&'")).as_str(), "<p><b>&lt;&quot;&amp;&#39;</b></p>");
    assert_eq!(Html::data(&"</script>".into()).as_str().matches("</script>").count(), 1);
    let fields = Fields::parse(b"a=1+%C3%a4=&b&a=%zz%4");
    assert_eq!((fields.all("a"), fields.get("b"), fields.get("c")), (vec!["1 ä=", "%zz%4"], Some(""), None));
}
