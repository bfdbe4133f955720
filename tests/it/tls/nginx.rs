//! Real nginx in front of the servers, with the certificates and the `server` block of the guide.

use super::*;
use crate::process::Port;
use nodewright::Pages;
use nodewright::documents::{BearerToken, Http};
use nodewright::sharing::{Peer, PeerOptions};
use serde_json::json;
use std::io::{BufRead, BufReader};
use std::process::Child;

const GUIDE: &str = include_str!("../../../src/guide/security.md");
const TOKEN: &str = "0123456789abcdef";

/// Returns the guide's block of code that begins with `start`.
fn recipe(start: &str) -> &'static str {
    let from = &GUIDE[GUIDE.find(start).expect("the guide has this block")..];
    from.split_once("```").expect("the block ends").0
}

/// A program in the background; killed when dropped.
struct Background(Child);

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill(); // it may be gone
        let _ = self.0.wait();
    }
}

/// nginx as one process, with all its files in one folder.
struct Nginx {
    _process: Background,
    port: Port,
    dir: Directory,
}

impl Nginx {
    fn start(port: Port, upstream: &str) -> Self {
        let dir = Directory::new();
        let root = dir.path("");
        check(run("sh", &["-ec", &format!("cd '{root}'\n{}", recipe("openssl req"))]), 0, "");
        let server = recipe("server {")
            .replace("listen 443", &format!("listen {}", port.address))
            .replace("/etc/nodewright/", &root)
            .replace("127.0.0.1:8080", upstream);
        let folders =
            ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|name| format!("{name}_temp_path {name};"));
        // Compressed JSON gets weak tags.
        let http = format!("access_log off; gzip on; gzip_types application/json; {}", folders.join(" "));
        let config = format!("daemon off; master_process off; pid nginx.pid; events {{}} http {{ {http}\n{server} }}");
        std::fs::write(dir.path("nginx.conf"), config).expect("is written");
        // Debian keeps the program outside the path of ordinary users.
        let path = format!("{}:/usr/sbin", std::env::var("PATH").unwrap_or_default());
        let process =
            Command::new("nginx").args(["-p", &root, "-c", "nginx.conf", "-e", "stderr"]).env("PATH", path).spawn();
        let process = Background(process.expect("nginx is installed"));
        eventually("nginx", || TcpStream::connect(port.address).is_ok());
        Nginx { _process: process, port, dir }
    }

    /// Returns curl with its cookies, for which `alpha.example` is this nginx.
    fn curl(&self, args: &[&str]) -> Command {
        let (mut curl, cookies) = (Command::new("curl"), self.dir.path("cookies"));
        curl.args(["--silent", "--show-error", "--include", "--no-buffer", "--max-time", "60", "--noproxy", "*"])
            .args(["--resolve", &format!("alpha.example:{}:127.0.0.1", self.port.address.port())])
            .args(["--cacert", &self.dir.path("ca.crt"), "--cookie", &cookies, "--cookie-jar", &cookies])
            .args(args);
        curl
    }

    /// Returns the response, if it has this status.
    #[track_caller]
    fn ask(&self, status: u16, args: &[&str]) -> String {
        let output = self.curl(args).output().expect("curl is installed");
        let response = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{args:?}: {response}");
        response
    }

    /// Reads a stream that stays open, until a line contains `part`.
    #[track_caller]
    fn stream_until(&self, part: &str, args: &[&str]) {
        let mut curl = Background(self.curl(args).stdout(Stdio::piped()).spawn().expect("curl is installed"));
        let mut lines = BufReader::new(curl.0.stdout.take().expect("piped")).lines().map_while(Result::ok);
        assert!(lines.any(|line| line.contains(part)), "'{part}' stays in the buffer of nginx");
    }
}

fn public_url(port: &Port) -> String {
    format!("https://alpha.example:{}", port.address.port())
}

#[test]
#[ignore = "needs nginx, openssl and curl"]
fn nginx_passes_on_watches_tags_logins_and_metrics() {
    let (mut scene, port) = (Scene::new(), Port::keep());
    let (url, token) = (public_url(&port), BearerToken::new(TOKEN).unwrap());
    let mut node = Node::new("alone", 0, 1);
    node.has_documents(scene.dir.path("store")).has_http(Http::from("127.0.0.1:0").token(token.clone()));
    let store = scene.start(node.has_pages(Pages::from("127.0.0.1:0").public_url(&url)));
    let nginx = Nginx::start(port, &address(&store).to_string());

    let roots = TrustedRoots::load(nginx.dir.path("ca.crt")).unwrap();
    let mut client = HttpClient::new([nginx.port.address.to_string()]).trust(roots).token(token).timeout(DEADLINE);
    client.create_collection("large").unwrap();
    client.insert("large", &json!({ "text": "x".repeat(1_100_000) })).unwrap();
    client.create_collection("c").unwrap();
    client.insert("c", &json!({ "_id": "a", "name": "Ada" })).unwrap();
    assert_eq!(client.watch(Some("c"), None, None).next_timeout(DEADLINE).unwrap().unwrap().name, "document");

    let (bearer, document) = (format!("Authorization: Bearer {TOKEN}"), format!("{url}/v1/collections/c/documents/a"));
    nginx.ask(401, &[&document]);
    let read = nginx.ask(200, &["-H", &bearer, "--compressed", &document]).to_lowercase();
    let tag = read.lines().find_map(|line| line.strip_prefix("etag: w/")).expect("a weak tag");
    for status in [200, 412] {
        nginx.ask(status, &["-H", &bearer, "-H", &format!("If-Match: W/{tag}"), "-X", "PUT", "-d", "{}", &document]);
    }
    assert!(nginx.ask(200, &["-H", &bearer, &format!("{url}/metrics")]).contains("nodewright_health"));

    assert!(nginx.ask(303, &[&store.page_login().unwrap()]).contains("; Secure"));
    nginx.ask(200, &[&url]);
    nginx.stream_until("</html>", &[&format!("{url}/events")]);

    // The guide's certificate also fits our own server.
    let own = CertificateFiles { cert: nginx.dir.path("alpha.crt").into(), key: nginx.dir.path("alpha.key").into() };
    let roots = TrustedRoots::load(nginx.dir.path("ca.crt")).unwrap();
    HttpClient::new([https(&scene.store(Some(&own)))]).trust(roots).status().unwrap();
}

#[test]
#[ignore = "needs nginx, openssl and curl"]
fn nginx_passes_on_the_forms_of_a_peer_but_not_those_of_another_site() {
    let (dir, port, page) = (Directory::new(), Port::keep(), Port::keep());
    let url = public_url(&port);
    let peer =
        Peer::start(PeerOptions::from(dir.path("alpha")).http(page.address.to_string()).public_url(&url)).unwrap();
    let nginx = Nginx::start(port, &page.address.to_string());
    nginx.ask(303, &[&peer.page_login().unwrap()]);
    let form = format!("{url}/pictures/dismiss");
    nginx.ask(303, &["-H", &format!("Origin: {url}"), "-H", "Sec-Fetch-Site: same-origin", "-d", "", &form]);
    nginx.ask(303, &["-H", &format!("Origin: {url}"), "-d", "", &form]);
    nginx.ask(403, &["-H", "Origin: https://beta.example", "-d", "", &form]);
    peer.stop();
}
