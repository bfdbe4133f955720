//! A job queue on the replicated map. A worker locks a job while it works. If the worker dies, the lock ends and
//! another worker takes the job. The result is a fenced write, so each job has exactly one result.
//!
//! `cargo run --example job_queue` runs three nodes. `cargo test --example job_queue` runs the same workers under faults.
#![expect(clippy::print_stdout, reason = "an example shows its point")]

use nodewright::map::{Consistency, Transaction};
use nodewright::{CallError, Node, NodeHandle, start_together};
use std::error::Error;
use std::time::Duration;

const JOBS: u32 = 9;
const TTL: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(30);

fn jobs() -> Transaction {
    (1..=JOBS).fold(Transaction::default(), |jobs, job| jobs.put(format!("todo/{job}"), format!("job {job}")))
}

async fn worker(node: NodeHandle) {
    loop {
        // After an error, the job is either done or still in the queue. So the next round is the retry.
        if take_a_job(&node).await != Ok(true) {
            node.sleep(Duration::from_millis(200)).await;
        }
    }
}

/// Does the first job that no other worker has, and returns whether there was one.
async fn take_a_job(node: &NodeHandle) -> Result<bool, CallError> {
    let map = node.map();
    for job in map.list_async("todo/", None, 100, Consistency::Stale, TIMEOUT).await?.value.entries {
        let Some(lock) = map.try_lock_async(job.key.clone(), TTL, TIMEOUT).await? else { continue };
        // Another worker may have finished the job since the list.
        let Some(job) = map.get_async(job.key, TIMEOUT).await? else { continue };

        node.sleep(Duration::from_millis(300)).await; // the work
        let result = job.value.to_ascii_uppercase();

        let finish = Transaction::default().delete(job.key).put(format!("done/{}", lock.token().number()), result);
        map.fenced(&lock.token()).commit_async(finish, TIMEOUT).await?;
        return Ok(true);
    }
    Ok(false)
}

fn main() -> Result<(), Box<dyn Error>> {
    let dir = std::env::temp_dir().join(format!("nodewright-jobs-{}", std::process::id()));
    let nodes = ["alpha", "beta", "gamma"].map(|name| Node::new(name, 0, 2).has_replicated_log(dir.join(name)).take());
    let nodes = start_together(nodes)?;
    let map = nodes[0].map();
    map.commit(jobs(), TIMEOUT)?;
    for node in &nodes {
        node.node_handle().spawn(worker(node.node_handle()))?;
    }

    let mut done = map.list("done/", None, JOBS, Consistency::Linearizable, TIMEOUT)?;
    while done.value.entries.len() < JOBS as usize {
        map.watch("done/", done.applied, TIMEOUT)?;
        done = map.list("done/", None, JOBS, Consistency::Linearizable, TIMEOUT)?;
        nodes[2].stop(); // after the first result: the others take over gamma's job
    }
    println!("{} jobs are done, although gamma has stopped", done.value.entries.len());

    nodes.iter().for_each(|node| node.stop());
    Ok(std::fs::remove_dir_all(dir)?)
}

#[test]
fn each_job_has_one_result_under_all_faults() -> Result<(), String> {
    use nodewright::sim::{Setup, Smallest, World, check::Violation, seeds};

    let run = |setup: &Setup| {
        let mut world = World::new(setup.seed);
        for n in 0..setup.nodes {
            let stack = Node::new("worker", 0, 4).has_replicated_log("data").stack().expect("a valid node");
            world.add_node(&format!("n{n}"), stack);
        }
        let nodes: Vec<_> = world.all().map(|node| world.handle(node)).collect();
        let map = nodes[0].map();
        world.block_on(map.commit_async(jobs(), TIMEOUT)).expect("there are no faults yet");
        nodes.into_iter().for_each(|node| world.spawn(worker(node)));

        let faults = setup.draw(&mut world.rng().fork(), setup.nodes);
        world.set_faults(faults);
        world.run_for(setup.chaos(Duration::from_secs(8)));
        world.heal();
        for _ in 0..20 {
            world.run_for(2 * TTL);
            let todo = world.block_on(map.list_async("todo/", None, 1, Consistency::Linearizable, TIMEOUT));
            if todo.is_ok_and(|todo| todo.value.entries.is_empty()) {
                break;
            }
        }

        let done = world.block_on(map.list_async("done/", None, 100, Consistency::Linearizable, TIMEOUT));
        let mut results: Vec<_> = done.into_iter().flat_map(|done| done.value.entries).map(|it| it.value).collect();
        results.sort();
        let is_right = results == (1..=JOBS).map(|job| format!("JOB {job}")).collect::<Vec<_>>();
        (world, if is_right { Ok(()) } else { Err(Violation::new("one result for each job", format!("{results:?}"))) })
    };
    let worlds = seeds("job_queue", 0..10).must_happen(&["crashes", "pauses", "partitions"]);
    worlds.start_with(Setup { nodes: 3, ..Setup::default() }, Smallest { nodes: 1, calls: 1 }).explore(run).map(drop)
}
