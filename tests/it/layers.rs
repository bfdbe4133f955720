//! Checks the layout of the sources, including inline paths: imports point to lower layers, a service is imported only
//! by what is built on it, and pure code uses no threads, sockets, files or clocks.

#[path = "error_texts.rs"]
mod error_texts;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::LazyLock;

/// The folders of `src` and their layers. A folder imports only from lower layers.
const LAYERS: &[(&str, u8)] = &[
    ("base", 0),
    ("component", 1),
    ("protocol", 2),
    ("runtime", DRIVERS),
    ("sim", DRIVERS),
    ("web", 4),
    ("node", 5),
    ("service", SERVICES),
    ("cli", 7),
    ("guide", 7),
    ("main", 7),
];
const DRIVERS: u8 = 3;
const SERVICES: u8 = 6;

/// Each service, with the services that it is built on.
const BUILT_ON: &[(&str, &[&str])] = &[
    ("actor", &[]),
    ("cloud", &["actor", "documents", "ring", "sharing", "stego", "topic"]),
    ("documents", &[]),
    ("ring", &[]),
    ("sharing", &["ring", "stego"]),
    ("stego", &[]),
    ("topic", &[]),
];

/// The other modules in `service`. Like its `mod.rs`, they may import all services, and no service imports them.
const KNOW_ALL_SERVICES: &[&str] = &["config", "extensions"];

/// Services that name the crate only as its users do. `tests/outside` compiles them in another crate.
const ON_THE_PUBLIC_API: &[&str] = &["actor", "topic"];

/// Folders that only the feature `lab` opens.
const PRIVATE: &[&str] = &["base", "cli", "node", "protocol", "runtime", "service", "web"];

/// Services without a pure core: they are programs on a running node.
const WITHOUT_CORE: &[&str] = &["actor", "cloud", "topic"];

/// The modules of a service that may do I/O. All its other modules are its pure core, which also runs in the simulator.
const SHELL: &[&str] = &["api", "client", "converter", "gateway", "http", "pages"];

/// The part of a driver that may use all protocols, because it judges recorded runs.
const KNOWS_PROTOCOLS: &[&str] = &["sim", "recorded"];

/// Paths that pure code must not use.
const DRIVERS_ONLY: &[(&str, &str)] = &[
    ("std::thread", "threads belong to the runtime: ask for a job or a timer"),
    ("std::fs", "files belong to the runtime: ask for a disk operation"),
    ("std::net", "sockets belong to the transport: send to peers, open a stream"),
    ("std::process", "processes belong to the command"),
    ("std::env", "the environment belongs to the node's configuration"),
    ("std::sync::mpsc", "channels belong to the runtime: make an effect"),
    ("std::time::Instant", "time is handed in: `cx.now()`"),
    ("std::time::SystemTime", "time is handed in: `cx.now()`"),
    ("flume", "channels belong to the runtime: make an effect"),
    ("socket2", "sockets belong to the transport"),
    ("rustix", "system calls belong to the runtime and the transport"),
    ("fastrand::u8", "randomness is handed in: `cx.rng()`"),
    ("fastrand::u32", "randomness is handed in: `cx.rng()`"),
    ("fastrand::u64", "randomness is handed in: `cx.rng()`"),
    ("fastrand::usize", "randomness is handed in: `cx.rng()`"),
    ("fastrand::bool", "randomness is handed in: `cx.rng()`"),
    ("fastrand::shuffle", "randomness is handed in: `cx.rng()`"),
];

/// Plain value types from restricted modules, allowed in all layers.
const VALUES: &[&str] = &["std::net::IpAddr", "std::net::Ipv4Addr", "std::net::Ipv6Addr", "std::net::SocketAddr"];

/// Names that pure code must not use, however they are imported.
const DRIVERS_ONLY_NAMES: &[(&str, &str)] = &[
    ("Instant", "time is handed in: `cx.now()`"),
    ("SystemTime", "time is handed in: `cx.now()`"),
    ("HashMap", "its order differs from run to run: use BTreeMap"),
    ("HashSet", "its order differs from run to run: use BTreeSet"),
];

fn layer(module: &str) -> Option<u8> {
    LAYERS.iter().find(|(name, _)| *name == module).map(|(_, layer)| *layer)
}

/// The source with comments and literals blanked, lines kept.
fn code_only(source: &str) -> String {
    let mut out = String::with_capacity(source.len());
    let bytes = source.as_bytes();
    let mut at = 0;
    let blank_to = |out: &mut String, from: usize, to: usize| {
        out.extend(source[from..to].chars().map(|c| if c == '\n' { '\n' } else { ' ' }));
        to
    };
    while at < bytes.len() {
        let rest = &source[at..];
        let raw = rest.strip_prefix('r').map(|text| text.len() - text.trim_start_matches('#').len());
        let end = if rest.starts_with("//") {
            rest.find('\n').unwrap_or(rest.len())
        } else if rest.starts_with("/*") {
            rest.find("*/").map_or(rest.len(), |end| end + 2)
        } else if let Some(hashes) = raw.filter(|hashes| rest[1 + hashes..].starts_with('"')) {
            let close = format!("\"{}", "#".repeat(hashes));
            rest[2 + hashes..].find(&close).map_or(rest.len(), |end| 2 + hashes + end + close.len())
        } else if let Some(inside) = rest.strip_prefix('"') {
            let mut escaped = false;
            let close = inside.find(|c| {
                let closes = c == '"' && !escaped;
                escaped = c == '\\' && !escaped;
                closes
            });
            close.map_or(rest.len(), |close| close + 2)
        } else if rest.starts_with("'\"'") {
            3
        } else {
            let plain = bytes[at + 1..].iter().position(|byte| matches!(byte, b'/' | b'r' | b'"' | b'\''));
            let length = plain.map_or(rest.len(), |plain| plain + 1);
            out.push_str(&rest[..length]);
            at += length;
            continue;
        };
        at = blank_to(&mut out, at, at + end);
    }
    out
}

/// `code` without its inline test modules, lines kept; and the files that are
/// test modules of their own.
fn without_tests(code: &str) -> (String, Vec<String>) {
    let (mut out, mut files, mut rest) = (String::new(), Vec::new(), code);
    while let Some(start) = rest.find("#[cfg(test)]") {
        out.push_str(&rest[..start]);
        rest = &rest[start + "#[cfg(test)]".len()..];
        let ends = rest.find([';', '{']).unwrap_or(rest.len());
        let mut end = ends;
        if rest[ends..].starts_with('{') {
            let mut depth = 0;
            end = rest[ends..]
                .find(|c| {
                    depth += i32::from(c == '{') - i32::from(c == '}');
                    depth == 0
                })
                .map_or(rest.len(), |length| ends + length);
        } else if let Some((_, name)) = rest[..ends].split_once("mod ") {
            files.push(name.trim().to_string());
        }
        out.extend(rest[..end].chars().filter(|c| *c == '\n'));
        rest = &rest[end..];
    }
    out.push_str(rest);
    (out, files)
}

/// Every path in `code`, groups spread out, with its line.
fn paths(code: &str) -> Vec<(usize, String)> {
    let is_name = |c: char| c.is_alphanumeric() || c == '_';
    let mut found = Vec::new();
    let (mut at, mut line) = (0, 1);
    while at < code.len() {
        let c = code[at..].chars().next().expect("not at the end");
        line += usize::from(c == '\n');
        if !is_name(c) {
            at += c.len_utf8();
            continue;
        }
        let end = path_end(code, at);
        spread("", &code[at..end], line, &mut found);
        line += code[at..end].matches('\n').count();
        at = end;
    }
    found
}

fn path_end(code: &str, start: usize) -> usize {
    let bytes = code.as_bytes();
    let mut at = start;
    loop {
        while at < bytes.len() && (bytes[at].is_ascii_alphanumeric() || bytes[at] == b'_' || bytes[at] >= 0x80) {
            at += 1;
        }
        if !code[at..].starts_with("::") {
            return at;
        }
        at += 2;
        if bytes.get(at) == Some(&b'{') {
            let mut depth = 0;
            let close = code[at..].find(|c| {
                depth += i32::from(c == '{') - i32::from(c == '}');
                depth == 0
            });
            return close.map_or(code.len(), |close| at + close + 1);
        }
    }
}

fn spread(prefix: &str, path: &str, line: usize, found: &mut Vec<(usize, String)>) {
    let Some(open) = path.find('{') else {
        let name = path.split(" as ").next().unwrap_or(path).trim().trim_end_matches("::");
        found.push((line, format!("{prefix}{name}")));
        return;
    };
    let prefix = format!("{prefix}{}", path[..open].trim());
    let inside = &path[open + 1..path.rfind('}').unwrap_or(path.len())];
    let (mut depth, mut start) = (0, 0);
    for (at, c) in inside.char_indices().chain([(inside.len(), ',')]) {
        depth += i32::from(c == '{') - i32::from(c == '}');
        if c == ',' && depth == 0 {
            let part = &inside[start..at];
            if !part.trim().is_empty() {
                let line = line + inside[..start].matches('\n').count();
                spread(&prefix, part.trim(), line, found);
            }
            start = at + 1;
        }
    }
}

/// `path` from the crate's root, if it begins with `crate` or `super`.
fn from_root(module: &[&str], path: &str) -> Option<Vec<String>> {
    let names: Vec<&str> = path.split("::").collect();
    let ups = names.iter().take_while(|name| **name == "super").count();
    match names[0] {
        "crate" => Some(names[1..].iter().map(ToString::to_string).collect()),
        "super" if ups <= module.len() => {
            let base = module[..module.len() - ups].iter();
            Some(base.chain(&names[ups..]).map(ToString::to_string).collect())
        }
        _ => None,
    }
}

/// Returns the service that `module` belongs to, with the services that it may import.
fn service_of(module: &[&str]) -> Option<(&'static str, &'static [&'static str])> {
    let ["service", name, ..] = module else { return None };
    BUILT_ON.iter().find(|(service, _)| service == name).copied()
}

/// Returns whether `module` lies below the drivers, or in the core of a service.
fn is_pure(module: &[&str]) -> bool {
    match service_of(module) {
        Some((name, _)) => !WITHOUT_CORE.contains(&name) && module.get(2).is_none_or(|inner| !SHELL.contains(inner)),
        None => layer(module[0]).is_some_and(|layer| layer < DRIVERS),
    }
}

/// Returns why `module` must not import `target`. Both are paths from the crate's root.
fn import_fault(module: &[&str], target: &[&str]) -> Option<String> {
    let (from, to, own) = (module[0], *target.first()?, layer(module[0])?);
    if target == ["service"] {
        return None; // `pub(super)` in the first file of a service
    }
    let service = service_of(module);
    if service.is_some_and(|(name, _)| ON_THE_PUBLIC_API.contains(&name)) {
        return (!target.starts_with(&module[..2])).then(|| ONLY_PUBLIC.into());
    }
    let Some(other) = layer(to) else {
        // A name that `lib.rs` re-exports may come from any layer.
        let is_hidden = own < SERVICES || service.is_some();
        return is_hidden.then(|| "name the folder that defines it, so that the layers can be checked".into());
    };
    if other > own {
        return Some(format!("imports point down: {from} is in layer {own}, {to} in layer {other}"));
    }
    if own == DRIVERS && other == DRIVERS && to != from {
        return Some("the two drivers do not import each other".into());
    }
    let is_other_protocol = to == "protocol" && target.get(1).is_some_and(|name| *name != "link");
    if own == DRIVERS && is_other_protocol && !module.starts_with(KNOWS_PROTOCOLS) {
        return Some("the drivers know no protocol but protocol::link: let the node hand it in".into());
    }
    let (name, built_on) = service?;
    if to == "service" && !target.get(1).is_some_and(|other| *other == name || built_on.contains(other)) {
        return Some("a service imports only the services that it is built on: share code in a lower layer".into());
    }
    let does_io = other >= DRIVERS && !is_pure(target);
    (is_pure(module) && does_io).then(|| "the core of a service imports nothing that does I/O".into())
}

const ONLY_PUBLIC: &str = "use only the public API: what is missing there, add for everybody";

/// Returns the violations of the layout in the source of `module`.
fn faults(module: &[&str], source: &str) -> Vec<String> {
    if layer(module[0]).is_none() {
        return vec![format!("which layer is `{}`? Add it to LAYERS in this test, and to src/README.md", module[0])];
    }
    if let ["service", name, ..] = module
        && service_of(module).is_none()
        && !KNOW_ALL_SERVICES.contains(name)
    {
        return vec![format!("which services is `{name}` built on? Add it to BUILT_ON in this test")];
    }
    let is_on_public_api = service_of(module).is_some_and(|(name, _)| ON_THE_PUBLIC_API.contains(&name));
    let (code, _) = without_tests(&code_only(source));
    let (mut faults, is_pure) = (BTreeSet::new(), is_pure(module));
    for (line, path) in paths(&code) {
        let mut fault = |text: String| _ = faults.insert(format!("line {line}: `{path}`: {text}"));
        if let Some(target) = from_root(module, &path)
            && let Some(why) = import_fault(module, &Vec::from_iter(target.iter().map(String::as_str)))
        {
            fault(why);
        }
        let folder = path.strip_prefix("nodewright::").and_then(|rest| rest.split("::").next());
        if is_on_public_api && folder.is_some_and(|name| PRIVATE.contains(&name)) {
            fault(ONLY_PUBLIC.into());
        }
        if is_pure {
            let path = path.replacen("core::", "std::", 1);
            for (forbidden, why) in DRIVERS_ONLY.iter().filter(|_| !VALUES.contains(&path.as_str())) {
                if path == *forbidden || path.strip_prefix(forbidden).is_some_and(|rest| rest.starts_with("::")) {
                    fault(format!("not in pure code; {why}"));
                }
            }
            for (name, why) in DRIVERS_ONLY_NAMES {
                if path.split("::").any(|part| part == *name) {
                    fault(format!("not in pure code; {why}"));
                }
            }
        }
    }
    faults.into_iter().collect()
}

fn read(dir: &Path, module: &[String], found: &mut Vec<(String, Vec<String>, String)>) {
    let mut entries: Vec<_> =
        fs::read_dir(dir).expect("the sources are there").map(|e| e.expect("readable").path()).collect();
    entries.sort();
    for path in entries {
        let stem = path.file_stem().expect("named").to_string_lossy().into_owned();
        let inside = || module.iter().cloned().chain([stem.clone()]).collect::<Vec<_>>();
        if path.is_dir() {
            read(&path, &inside(), found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let module = if stem == "mod" { module.to_vec() } else { inside() };
            let source = fs::read_to_string(&path).expect("readable");
            found.push((path.display().to_string(), module, source));
        }
    }
}

/// Path, module and text of all sources without those of tests.
static SOURCES: LazyLock<Vec<(String, Vec<String>, String)>> = LazyLock::new(sources);
static IMPORTS: LazyLock<Imports> = LazyLock::new(|| Imports::of(&SOURCES));

fn sources() -> Vec<(String, Vec<String>, String)> {
    let mut files = Vec::new();
    read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), &[], &mut files);
    assert!(files.len() > 20, "the sources were not found");
    let tests: BTreeSet<Vec<String>> = files
        .iter()
        .flat_map(|(_, module, source)| {
            let names = without_tests(&code_only(source)).1;
            names.into_iter().map(|name| module.iter().cloned().chain([name]).collect()).collect::<Vec<_>>()
        })
        .collect();
    files.retain(|(_, module, _)| {
        module != &["lib"] && !(1..=module.len()).any(|length| tests.contains(&module[..length]))
    });
    files
}

#[test]
fn imports_point_down_and_pure_code_does_no_io() {
    let mut report = String::new();
    for (path, module, source) in SOURCES.iter() {
        let names: Vec<&str> = module.iter().map(String::as_str).collect();
        for fault in faults(&names, source) {
            report.push_str(&format!("{path}, {fault}\n"));
        }
    }
    assert!(report.is_empty(), "the layers are described in src/README.md\n{report}");
}

#[track_caller]
fn check(module: &[&str], source: &str, expected: &[&str]) {
    let found = faults(module, source);
    assert_eq!(found.len(), expected.len(), "{found:#?}");
    for (fault, expected) in found.iter().zip(expected) {
        assert!(fault.contains(expected), "{fault}");
    }
}

#[test]
fn planted_imports_are_caught() {
    let link = &["protocol", "link"];
    check(link, "use crate::node::Node;", &["line 1: `crate::node::Node`: imports point down"]);
    check(link, "\nfn f() { crate::runtime::start() }", &["line 2: `crate::runtime::start`: imports point down"]);
    check(link, "use crate::{base::id::Life, sim::{World, Net}};", &["`crate::sim::Net`", "`crate::sim::World`"]);
    check(link, "use super::super::cli::run;", &["`super::super::cli::run`: imports point down"]);
    check(&["base", "id"], "use crate::component::Context;", &["imports point down"]);
    check(&["web", "pages"], "use crate::node::Running;", &["imports point down"]);
    check(&["runtime"], "use crate::sim::World;", &["do not import each other"]);
    check(&["runtime", "transport"], "use crate::protocol::delivery::Delivery;", &["no protocol but"]);
    check(&["stranger"], "", &["which layer is `stranger`?"]);
}

#[test]
fn planted_imports_of_services_are_caught() {
    check(&["node", "compose"], "use crate::service::ring::api::Ring;", &["imports point down"]);
    check(&["web", "pages"], "fn f() { crate::service::documents::NAME }", &["imports point down"]);
    check(&["node"], "use crate::ring::Ring;", &["name the folder that defines it"]);
    check(&["service", "stego", "api"], "use crate::documents::Find;", &["name the folder that defines it"]);
    check(&["service", "stego"], "use crate::service::ring::name;", &["that it is built on"]);
    check(&["service", "ring", "api"], "use super::super::sharing::api;", &["that it is built on"]);
    check(&["service", "ring", "api"], "use crate::service::config::Config;", &["that it is built on"]);
    check(&["service", "actor", "host"], "use crate::component::Time;", &["only the public API"]);
    check(&["service", "topic"], "use super::actor::Actor; use nodewright::protocol::link;", &["public API"; 2]);
    check(&["service", "stranger"], "", &["which services is `stranger` built on?"]);
}

#[test]
fn planted_threads_files_and_clocks_are_caught() {
    let delivery = &["protocol", "delivery", "core"];
    check(delivery, "use std::thread;", &["threads belong to the runtime"]);
    check(delivery, "use std::{fs::File, io};", &["files belong to the runtime"]);
    check(delivery, "let a: std::net::TcpStream;", &["sockets belong to the transport"]);
    check(delivery, "let t = Instant::now();", &["time is handed in"]);
    check(delivery, "use std::time::{Duration, SystemTime};", &["`std::time::SystemTime`"]);
    check(delivery, "let n = fastrand::u64(..);", &["randomness is handed in"]);
    check(delivery, "use std::collections::HashMap;", &["its order differs"]);
    let catalog = &["service", "ring", "catalog"];
    check(catalog, "let t = Instant::now();", &["time is handed in"]);
    check(catalog, "use std::net::TcpStream;", &["sockets belong to the transport"]);
    check(catalog, "use crate::runtime::Handle; use crate::node::Node;", &["nothing that does I/O"; 2]);
    check(catalog, "use super::client::Client;", &["nothing that does I/O"]);
}

#[test]
fn what_is_allowed_passes() {
    let id = &["base", "id"];
    check(&["protocol", "link"], "use crate::base::id::Life; use super::delivery::Delivery;", &[]);
    check(&["runtime", "network"], "use super::transport::Links; use crate::protocol::link; use std::thread;", &[]);
    check(id, "use std::net::{IpAddr, SocketAddr};", &[]);
    check(id, "// use crate::node::Node;\n/* crate::sim */ const A: &str = \"crate::cli::x\";", &[]);
    check(id, "const A: &str = r#\"crate::cli \" x\"#; const B: char = '\"'; const C: &str = \"\\\"std::fs\";", &[]);
    check(id, "#[cfg(test)]\nmod tests { use crate::sim::World; fn f() { { } } }", &[]);
    check(id, "#[cfg(test)]\nmod tests { }\nuse crate::sim::World;", &["line 3"]);
    check(&["service", "stego"], "use crate::service::stego::Task; use crate::protocol::clock;", &[]);
    check(&["service", "ring", "api"], "use crate::node::Node; use std::thread;", &[]);
    check(&["service", "sharing", "api"], "use crate::service::ring::api::Ring;", &[]);
    check(&["service", "config"], "use super::ring::api::Ring; use std::fs;", &[]);
    check(&["service", "topic", "queue"], "use super::Topic; use nodewright::component::Time;", &[]);
    check(&["cli"], "use crate::service::ring::client::Client; use crate::Node;", &[]);
}

/// Files outside `component` that handle values of unknown type (`Any`). Remove a file when it uses typed calls; add none.
const UNTYPED: &[&str] = &[
    "base::event",
    "runtime::calls",
    "runtime::handle",
    "runtime::outbox",
    "sim::node",
    "sim::world::event_loop",
    "sim::recorder",
    "sim::world",
];

#[test]
fn values_of_unknown_type_stay_in_component() {
    let untyped =
        |path: &str| path.split("::").any(|part| part == "Erased" || part == "Any" || part.starts_with("downcast"));
    let mut found = BTreeSet::new();
    for (_, module, source) in SOURCES.iter() {
        let (code, _) = without_tests(&code_only(source));
        if module[0] != "component" && paths(&code).iter().any(|(_, path)| untyped(path)) {
            found.insert(module.join("::"));
        }
    }
    let listed: BTreeSet<String> = UNTYPED.iter().map(ToString::to_string).collect();
    let (new, old) = (&found - &listed, &listed - &found);
    assert!(new.is_empty(), "use the types of `component`, not `std::any`, in: {new:#?}");
    assert!(old.is_empty(), "well done: remove these files from UNTYPED in this test: {old:#?}");
}

/// The only modules that may import a module `old_data`, which opens the data of old releases. Each entry ties living code
/// to an old format, so keep this list short.
const READS_OLD_DATA: &[&str] = &[
    "cli::cluster::folder",
    "service::ring::chunk_store::component",
    "service::ring::chunk_store::startup",
    "service::ring::fuzzing",
    "service::ring::member::component",
    "protocol::replicated_log::load_directory",
    "protocol::replicated_log::state",
    "service::documents::store",
];

#[test]
fn few_modules_know_the_data_of_old_releases() {
    let is_old = |module: &[String]| module.iter().any(|name| name == "old_data");
    let imports = &*IMPORTS;
    let reads_old_data =
        |paths: &[Vec<String>]| paths.iter().filter_map(|path| imports.defines(path, 0)).any(|module| is_old(module));
    let readers = imports.named.iter().filter(|(module, paths)| !is_old(module) && reads_old_data(paths));
    let found: BTreeSet<String> = readers.map(|(module, _)| module.join("::")).collect();
    let listed: BTreeSet<String> = READS_OLD_DATA.iter().map(ToString::to_string).collect();
    let (new, old) = (&found - &listed, &listed - &found);
    assert!(new.is_empty(), "these modules must not import `old_data`: {new:#?}");
    assert!(old.is_empty(), "well done: remove these modules from READS_OLD_DATA in this test: {old:#?}");
}

/// Remaining import cycles, each as a folder and its mutually dependent modules.
/// Remove an entry when its cycle is fixed. Do not add entries.
const CIRCLES: &[(&str, &[&str])] = &[("component", &["call", "context", "effect", "input"])];

/// Modules with their imports, and the names that they re-export.
#[derive(Default)]
struct Imports {
    /// Paths that a module names, from the crate's root.
    named: BTreeMap<Vec<String>, Vec<Vec<String>>>,
    /// Where a re-exported name comes from.
    exported: BTreeMap<(Vec<String>, String), Vec<String>>,
}

impl Imports {
    fn of(files: &[(String, Vec<String>, String)]) -> Self {
        let mut imports = Imports::default();
        let modules: BTreeSet<&Vec<String>> = files.iter().map(|(_, module, _)| module).collect();
        for (_, module, source) in files {
            let (code, _) = without_tests(&code_only(source));
            let names: Vec<&str> = module.iter().map(String::as_str).collect();
            let absolute = |path: &str| {
                from_root(&names, path).or_else(|| {
                    let inner: Vec<String> = path.trim_start_matches("self::").split("::").map(Into::into).collect();
                    let child = module.iter().chain(&inner[..1]).cloned().collect::<Vec<_>>();
                    let is_path = inner.len() > 1 && modules.contains(&child);
                    is_path.then(|| module.iter().cloned().chain(inner).collect())
                })
            };
            let mut named = Vec::new();
            for statement in code.split_inclusive(';') {
                let exports = statement.rfind("pub").map(|at| &statement[at..]).filter(|text| text.contains(" use "));
                let (text, exports) = exports.map_or((statement, false), |text| (text, true));
                for path in paths(text).iter().filter_map(|(_, path)| absolute(path)) {
                    match path.last() {
                        Some(name) if exports => _ = imports.exported.insert((module.clone(), name.clone()), path),
                        _ => named.push(path),
                    }
                }
            }
            imports.named.insert(module.clone(), named);
        }
        imports
    }

    /// Returns the module that defines the item at `path`.
    fn defines<'a>(&'a self, path: &[String], depth: usize) -> Option<&'a Vec<String>> {
        let length = (1..=path.len()).rev().find(|length| self.named.contains_key(&path[..*length]))?;
        let name = path.get(length).cloned().unwrap_or_default();
        let module = path[..length].to_vec();
        match self.exported.get(&(module.clone(), name)) {
            Some(from) if depth < 9 => self.defines(from, depth + 1),
            _ => self.named.get_key_value(&module).map(|(module, _)| module),
        }
    }

    /// Returns all groups of modules that need one another.
    fn circles(&self) -> Vec<BTreeSet<String>> {
        let needs = |module: &Vec<String>| -> BTreeSet<&Vec<String>> {
            let named = self.named[module].iter().filter_map(|path| self.defines(path, 0));
            // A folder's files may use what its `mod.rs` defines.
            named.filter(|other| !module.starts_with(other)).collect()
        };
        let direct: BTreeMap<_, _> = self.named.keys().map(|module| (module, needs(module))).collect();
        let reached = |from| {
            let (mut reached, mut open) = (BTreeSet::new(), vec![from]);
            while let Some(module) = open.pop() {
                open.extend(direct[module].iter().copied().filter(|next| reached.insert(*next)));
            }
            reached
        };
        let all: BTreeMap<_, _> = direct.keys().map(|module| (*module, reached(*module))).collect();
        let mut circles = BTreeSet::new();
        for (module, reached) in &all {
            let circle: BTreeSet<String> =
                reached.iter().filter(|other| all[*other].contains(module)).map(|other| other.join("::")).collect();
            if circle.len() > 1 {
                circles.insert(circle);
            }
        }
        circles.into_iter().collect()
    }
}

#[test]
fn no_new_import_circle() {
    let circles = IMPORTS.circles();
    let member = |folder: &str, name: &&str| format!("{folder}::{name}");
    let known = CIRCLES.iter().map(|(folder, names)| names.iter().map(|name| member(folder, name)).collect());
    let known: Vec<BTreeSet<String>> = known.collect();
    for circle in &circles {
        assert!(known.iter().any(|known| circle.is_subset(known)), "these modules need one another: {circle:#?}");
    }
    for known in &known {
        assert!(
            circles.iter().any(|circle| circle.is_subset(known)),
            "well done: remove this circle from CIRCLES in this test: {known:#?}"
        );
    }
}

#[test]
fn the_http_server_knows_none_of_its_fronts() {
    let is_server = |module: &[String]| module.starts_with(&["web".into(), "server".into()]);
    let is_tls = |module: &[String]| module.starts_with(&["web".into(), "tls".into()]);
    let imports = &*IMPORTS;
    let files: Vec<_> = imports.named.iter().filter(|(module, _)| is_server(module)).collect();
    assert!(!files.is_empty(), "the server was not found");
    for (module, paths) in files {
        for used in paths.iter().filter_map(|path| imports.defines(path, 0)) {
            let is_above = ["web", "protocol"].contains(&used[0].as_str()) && !is_server(used) && !is_tls(used);
            assert!(!is_above, "{} imports {}: pass it through `Front`", module.join("::"), used.join("::"));
        }
    }
}

#[test]
fn planted_circles_are_caught() {
    let file = |module: &str, source: &str| {
        (String::new(), module.split("::").map(String::from).collect::<Vec<_>>(), source.to_string())
    };
    let circles = |b: &str| {
        let folder = file("x", "mod a;\nmod b;\npub use a::Left;\npub use b::Right;\npub const SHARED: u8 = 1;");
        Imports::of(&[folder, file("x::a", "use super::{Right, SHARED};"), file("x::b", b)]).circles()
    };
    assert_eq!(circles("use super::Left;").len(), 1, "through the names that the folder re-exports");
    assert_eq!(circles("fn f() { crate::x::a::f() }").len(), 1);
    assert!(circles("use super::SHARED;").is_empty());
    assert!(circles("#[cfg(test)]\nmod tests { use super::super::Left; }").is_empty());
}
