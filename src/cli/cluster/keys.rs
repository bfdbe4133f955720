//! The command `keys`.

use super::remote::Remote;
use crate::base::access_key::{AccessKey, Right, check_name};
use crate::cli::CliError;
use crate::cli::cluster_args::ClusterArgs;
use crate::cli::output_file::{Destination, write_error};
use crate::cli::terminal::Terminal;
use crate::node::cluster::messages::ClusterRequest;
use crate::protocol::access_keys::KeyChange;
use crate::runtime::transport::{keys, private};
use serde_json::{Value, json};
use std::io::Write;
use std::path::{Path, PathBuf};

/// Add, list and remove the access keys of applications, without a restart
#[derive(clap::Args)]
#[command(after_help = "\
A client sends its key wherever it would send the token: in --token-file, as a bearer token, or behind AUTH.
An S3 client takes the key's name as AWS_ACCESS_KEY_ID, and the key as AWS_SECRET_ACCESS_KEY.
To rotate a key, add one with another name, give it to the application, and remove the old one.

Examples:
  nodewright cluster keys add shop --right write --collection orders --prefix shop/ --out shop.key --dir cloud
  nodewright cluster keys add backups --right write --prefix s3/backups/ --dir cloud
  nodewright cluster keys add prometheus --right monitor --at 10.0.0.1:7400 --secret-file cluster.secret
  nodewright cluster keys list --dir cloud
  nodewright cluster keys remove shop --dir cloud")]
pub(super) struct Args {
    #[command(subcommand)]
    command: KeyCommand,
}

impl Args {
    pub(super) fn writes(&self) -> bool {
        !matches!(self.command, KeyCommand::List(_))
    }
}

#[derive(clap::Subcommand)]
enum KeyCommand {
    Add(AddArgs),
    /// List the keys with their rights, but without their secrets
    #[command(after_help = "Example:\n  nodewright cluster keys list --at 10.0.0.1:7400 --secret-file cluster.secret")]
    List(ClusterArgs),
    /// Remove a key; within 5 s it opens nothing, and its watches end
    #[command(
        after_help = "Example:\n  nodewright cluster keys remove shop --at 10.0.0.1:7400 --secret-file cluster.secret"
    )]
    Remove {
        /// Name of the key
        name: String,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
}

/// Make a key, and print it once
#[derive(clap::Args)]
#[command(after_help = "\
A key with --collection or --prefix opens nothing else.

Example:
  nodewright cluster keys add shop --right write --collection orders --out shop.key --dir cloud")]
struct AddArgs {
    /// Name of the key: ASCII letters, digits, '-' and '_'
    name: String,
    /// The key's right; a higher right includes all lower rights
    #[arg(long, value_enum)]
    right: RightArg,
    /// Limit the key to this collection; may be repeated
    #[arg(long, value_name = "NAME")]
    collection: Vec<String>,
    /// Limit the key to the files whose names begin so; may be repeated
    #[arg(long, value_name = "TEXT")]
    prefix: Vec<String>,
    /// Write the key to this new file, and do not print it
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(clap::ValueEnum, Clone, Copy)]
enum RightArg {
    /// Metrics, and the members over HTTP
    Monitor,
    /// Read and watch documents and files; open the page
    Read,
    /// Change documents, collections, indexes and files
    Write,
    /// Remove members; drain, repair and rebalance the ring
    Operate,
}

pub(super) fn to_json(key: &AccessKey) -> Value {
    let (collections, prefixes) = key.places();
    json!({ "name": key.name(), "right": key.right().name(), "collections": collections, "prefixes": prefixes })
}

/// Returns one line for each key.
pub(super) fn lines(keys: &[AccessKey]) -> String {
    let width = keys.iter().map(|key| key.name().len()).max().unwrap_or(0);
    Vec::from_iter(keys.iter().map(|key| format!("{:width$}  may {key}", key.name()))).join("\n")
}

pub(super) fn run(args: &Args, json: bool, terminal: &Terminal) -> Result<(), CliError> {
    match &args.command {
        KeyCommand::Add(args) => add(args, json, terminal)?,
        KeyCommand::List(cluster) => {
            let keys: Vec<AccessKey> = Remote::connect(&cluster.locate()?, true)?.0.ask(&ClusterRequest::Keys)?;
            let text = if keys.is_empty() { "The cluster has no access keys.".into() } else { lines(&keys) };
            terminal.report(json, &json!({ "keys": Vec::from_iter(keys.iter().map(to_json)) }), &text);
        }
        KeyCommand::Remove { name, cluster } => {
            check_name(name).map_err(|why| CliError::usage(format!("{why} (nothing was done): see `keys list`")))?;
            let change = ClusterRequest::ChangeKey(KeyChange::Remove(name.clone()));
            Remote::connect(&cluster.locate()?, true)?.0.ask::<()>(&change)?;
            terminal.report(json, &json!({ "removed": name }), &format!("{name} is removed. It ends within 5 s."));
        }
    }
    Ok(())
}

fn add(args: &AddArgs, json: bool, terminal: &Terminal) -> Result<(), CliError> {
    let right = match args.right {
        RightArg::Monitor => Right::Monitor,
        RightArg::Read => Right::Read,
        RightArg::Write => Right::Write,
        RightArg::Operate => Right::Operate,
    };
    let secret = keys::random().map_err(CliError::failed)?;
    let key = AccessKey::new(&args.name, secret, right, args.collection.clone(), args.prefix.clone())
        .map_err(|why| CliError::usage(format!("{why} (nothing was done)")))?;
    let (mut remote, _) = Remote::connect(&args.cluster.locate()?, true)?;
    // Write the file first. A failure in between then leaves a useless file, not a valid key whose secret is lost.
    let file = args.out.as_deref().map(|path| save(&key, path)).transpose()?.flatten();
    if let Err(mut error) = remote.ask::<()>(&ClusterRequest::ChangeKey(KeyChange::Add(key.clone()))) {
        if error.status == 3 {
            error.message += &format!(". If `cluster keys list` shows {}, remove it and add it again", args.name);
        } else if let Some(file) = file {
            let _ = std::fs::remove_file(file); // its key opens nothing
        }
        return Err(error);
    }
    let mut result = to_json(&key);
    match &args.out {
        Some(path) => {
            let text = format!("{} may {key}. The key is in {}.", args.name, path.display());
            terminal.report(json, &result, &text);
        }
        None => {
            result["key"] = key.text().into();
            terminal.report(json, &result, &key.text());
        }
    }
    Ok(())
}

/// Adds a key that may write the files below `prefix`, and returns its text. The key replaces the content of `file`. If
/// `name` is taken, a number follows it.
#[cfg(feature = "s3")]
pub(in crate::cli) fn add_own_key(
    nodes: &(Vec<String>, crate::runtime::transport::Security),
    name: &str,
    prefix: &str,
    file: &Path,
) -> Result<String, CliError> {
    let (mut remote, _) = Remote::connect(nodes, true)?;
    let others: Vec<AccessKey> = remote.ask(&ClusterRequest::Keys)?;
    let mut names = std::iter::once(name.to_owned()).chain((2_u32..).map(|number| format!("{name}-{number}")));
    let name = names.find(|name| others.iter().all(|key| key.name() != name)).unwrap_or_default();
    let secret = keys::random().map_err(CliError::failed)?;
    let key = AccessKey::new(&name, secret, Right::Write, Vec::new(), vec![prefix.into()]).map_err(CliError::failed)?;
    private::replace(file, format!("{}\n", key.text()).as_bytes()).map_err(|error| write_error(file, &error))?;
    remote.ask::<()>(&ClusterRequest::ChangeKey(KeyChange::Add(key.clone()))).map(|()| key.text())
}

/// Writes the key, and returns the file if this has made one.
fn save(key: &AccessKey, path: &Path) -> Result<Option<PathBuf>, CliError> {
    let refused = |error| CliError::usage(format!("{}: {error} (nothing was done): name a new file", path.display()));
    match Destination::open(path).map_err(refused)? {
        Destination::Stream(mut out) => {
            writeln!(out, "{}", key.text()).map(|()| None).map_err(|it| write_error(path, &it))
        }
        Destination::File(file) => {
            let mut out = private::file_options().write(true).create_new(true).open(&file).map_err(refused)?;
            writeln!(out, "{}", key.text()).and_then(|()| out.sync_all()).map_err(refused)?;
            Ok(Some(file))
        }
    }
}
