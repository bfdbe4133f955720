//! `nodewright plan` and `nodewright config`: inspect a configuration without starting a node.

use super::CliError;
use super::serving::{OTHER_VARIABLES, Server};
use super::terminal::Terminal;
use crate::component::{InclusionReason, Plan, Planned};
use crate::service::config::{Config, config_example};
use serde_json::{Value, json};
use std::path::PathBuf;

/// Show the components of a configured node, or all errors in the configuration
#[derive(clap::Args)]
#[command(after_help = "\
Runs the same checks as `nodewright node`, but starts and writes nothing. Environment variables (NODEWRIGHT_<KEY>)
override the file. Note that `nodewright node` also adds the delivery guarantee given by its option --delivery.

Examples:
  nodewright plan --config alpha.toml
  NODEWRIGHT_HAS_DELIVERY=uniform.causal nodewright plan --config alpha.toml --json

Exit status: 0 the node can start, 1 a file of an earlier run cannot be used, 2 the configuration has errors")]
pub(crate) struct Args {
    /// The node's configuration; see `nodewright config --example`
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Print the result as one JSON object
    #[arg(long)]
    json: bool,
}

/// Runs `nodewright plan`.
pub(crate) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let config = Config::read(&args.config).map_err(CliError::usage)?.with_environment(&OTHER_VARIABLES);
    let plan = Server::new(&config)?.check()?;
    if args.json {
        terminal.json(&as_json(&plan));
    } else {
        terminal.line(plan.to_string().trim_end());
    }
    Ok(())
}

fn as_json(plan: &Plan) -> Value {
    let about: serde_json::Map<_, _> = plan.about.iter().map(|(name, value)| (name.clone(), json!(value))).collect();
    let component = |planned: &Planned| {
        let why = match &planned.why {
            InclusionReason::AskedFor => json!("asked for"),
            InclusionReason::Required { by } => {
                json!({ "required_by": by.iter().map(|(name, _)| name).collect::<Vec<_>>() })
            }
        };
        json!({
            "name": planned.name,
            "call": planned.call,
            "why": why,
            "provides": planned.provides,
            "guarantee": planned.guarantee,
            "memory_ceiling_bytes": planned.memory_ceiling,
        })
    };
    json!({
        "about": about,
        "components": plan.components.iter().map(component).collect::<Vec<_>>(),
        "threads": plan.threads(),
        "memory_ceiling_bytes": plan.memory_ceiling(),
    })
}

/// Print an example configuration
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  nodewright config --example > alpha.toml")]
pub(crate) struct ConfigArgs {
    /// Print a valid configuration file with every key, its default and its description
    #[arg(long, required = true)]
    example: bool,
}

/// Runs `nodewright config`.
pub(crate) fn example(_args: &ConfigArgs, terminal: &Terminal) -> Result<(), CliError> {
    terminal.line(config_example().trim_end());
    Ok(())
}
