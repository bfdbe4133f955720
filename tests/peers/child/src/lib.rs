//! A measured process says that it is ready, answers questions line by line, and ends with its standard input.

use std::time::{Duration, Instant};
use tokio::task::JoinSet;

pub type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

/// Answers the benchmark until it goes away. `answer` gets the words of each question.
pub fn serve(mut answer: impl FnMut(&[&str]) -> Result<String>) -> Result<()> {
    println!("ready");
    for line in std::io::stdin().lines() {
        let said: Result<String> = answer(&Vec::from_iter(line?.split(' ')));
        println!("{}", said.unwrap_or_else(|error| format!("failed {error}").replace('\n', "; ")));
    }
    Ok(())
}

/// Lets `tasks` tasks each make one call after the other, for `millis` after a warm-up of a tenth of that.
///
/// `call` gets the number of its task. The answer has two unused latencies, the number of calls, and their nanoseconds.
pub async fn measure<F>(tasks: &str, millis: &str, call: impl Fn(usize) -> F + Clone + Send + 'static) -> Result<String>
where
    F: Future<Output = Result<()>> + Send,
{
    let time: Duration = Duration::from_millis(millis.parse()?);
    let (start, mut running) = (Instant::now() + time / 10, JoinSet::new());
    for task in 0..tasks.parse()? {
        let call = call.clone();
        running.spawn(async move {
            let mut done: u64 = 0;
            while done == 0 || Instant::now() < start + time {
                call(task).await?;
                done += u64::from(Instant::now() > start);
            }
            Result::Ok(done)
        });
    }
    let done: u64 = running.join_all().await.into_iter().sum::<Result<u64>>()?;
    Ok(format!("0 0 {done} {}", start.elapsed().as_nanos()))
}
