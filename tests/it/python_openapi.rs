//! Generates a Python client from the description of a real server, and uses the client.

use crate::http_documents::Served;
use nodewright::documents::{BearerToken, Http};
use std::process::Command;

#[test]
#[ignore = "needs Python packages"]
fn a_generated_client_uses_every_route() {
    let python = crate::venv::python("openapi", &["openapi-python-client==0.29.1"]);
    let token = "0123456789abcdef";
    let served = Served::with(Http::default().token(BearerToken::new(token).unwrap()));
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/python/generated_client.py");
    let output = Command::new(python).args([script, &format!("http://{}", served.address()), token]).output().unwrap();
    print!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
