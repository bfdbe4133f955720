//! Commands for a running node: Ctrl-C, SIGTERM and, for a supervised node, lines on standard input.

use crate::runtime::stop_signals::on_stop_signal;
use std::io::BufRead;

/// A command for the main loop.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
pub(super) enum NodeCommand {
    /// Stop broadcasting.
    Hush,
    /// Stop when no messages are in flight. A second `Stop` takes effect immediately.
    Stop,
    /// Cut connections at random.
    Cut,
}

/// Capacity of the command queue. A full queue blocks the sender.
const ORDERS_MAX: usize = 64;

/// Starts listening for commands. If `supervised`, the end of standard input means `Stop`.
pub(super) fn listen(supervised: bool) -> flume::Receiver<NodeCommand> {
    let (sender, orders) = flume::bounded(ORDERS_MAX);
    let interrupt = sender.clone();
    let handled = on_stop_signal(move || {
        // A full queue is assumed to contain a `Stop` already.
        let _ = interrupt.try_send(NodeCommand::Stop);
    });
    if let Err(error) = handled {
        log::warn!("Ctrl-C will not stop this node gracefully: {error}");
    }
    if supervised {
        let read = move || {
            for line in std::io::stdin().lock().lines().map_while(Result::ok) {
                let order = match line.as_str() {
                    "hush" => NodeCommand::Hush,
                    "stop" => NodeCommand::Stop,
                    "cut" => NodeCommand::Cut,
                    other => {
                        log::warn!("unknown command '{other}'");
                        continue;
                    }
                };
                if sender.send(order).is_err() {
                    return;
                }
            }
            // Sending fails only if the main loop has already stopped.
            let _ = sender.send(NodeCommand::Stop);
        };
        if let Err(error) = std::thread::Builder::new().name("orders".into()).spawn(read) {
            log::error!("this node cannot read commands: {error}");
        }
    }
    orders
}
