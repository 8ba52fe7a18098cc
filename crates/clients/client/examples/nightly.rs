//! Writes a report under a lock, on the cluster of `quorate dev`.

use std::time::Duration;

use quorate_client::{Client, Error};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let client = Client::from_env();
    let lock = match client.lock("jobs/nightly").wait(Duration::from_secs(3)).hold().await {
        Ok(lock) => lock,
        Err(Error::Held { why, .. }) => {
            println!("another process writes the report: {why}");
            return Ok(());
        }
        Err(error) => return Err(error),
    };
    // If this process stands still and loses the lock, the cluster refuses the write.
    let revision = lock.fenced().put("report", "done").await?;
    println!("the report was written at revision {revision}");
    Ok(lock.finish().await?)
}
