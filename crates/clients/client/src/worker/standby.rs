//! Heartbeats at further nodes, for a worker whose own node is late.
//!
//! A node that stands still looks like one that is far away or has a slow disk. So the overdue request is not given up: its answer may
//! bring tasks. The heartbeats here ask for none, and their receipts are not read, so they change nothing in the worker.

use std::sync::Arc;

use tokio::sync::Mutex;
use tokio::task::JoinSet;

use super::exchange::{Link, Request};

/// Has at most one request under way at each node, and so passes over those that are silent.
pub(super) struct Standby {
    /// One for each endpoint.
    turns: Arc<[Mutex<()>]>,
    sending: JoinSet<()>,
}

impl Standby {
    pub fn new(node_count: usize) -> Self {
        Self { turns: (0..node_count).map(|_| Mutex::new(())).collect(), sending: JoinSet::new() }
    }

    /// Sends these exchanges to one node, and does not wait. The node that the client prefers is the last choice.
    pub fn send(&mut self, link: &Arc<Link>, requests: Vec<Request>) {
        while self.sending.try_join_next().is_some() {}
        if self.turns.len() < 2 {
            return;
        }
        let (link, turns) = (Arc::clone(link), Arc::clone(&self.turns));
        self.sending.spawn(async move {
            let nodes = &link.worker.client.nodes;
            let preferred = nodes.preferred();
            let first = nodes.endpoints().iter().position(|endpoint| endpoint == preferred).unwrap_or(0);
            'nodes: for step in 1..=turns.len() {
                let at = (first + step) % turns.len();
                let Ok(_turn) = turns[at].try_lock() else { continue };
                for request in &requests {
                    if !link.is_served(&nodes.endpoints()[at], request).await {
                        continue 'nodes;
                    }
                }
                return;
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, json};
    use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::sync::{mpsc, oneshot};
    use tokio::time::timeout;

    use crate::Client;

    /// The body of an exchange, and the way to answer it.
    type Asked = (Value, oneshot::Sender<Value>);

    /// A node whose exchanges the test answers.
    async fn node() -> (String, mpsc::Receiver<Asked>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let endpoint = listener.local_addr().expect("an address").to_string();
        let (sender, exchanges) = mpsc::channel(1);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(BufReader::new(stream), sender.clone()));
            }
        });
        (endpoint, exchanges)
    }

    async fn serve(mut stream: BufReader<TcpStream>, exchanges: mpsc::Sender<Asked>) -> Option<()> {
        loop {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                stream.read_line(&mut head).await.ok().filter(|count| *count > 0)?;
            }
            let mut answer = json!({});
            if head.starts_with("POST") {
                let length = head.lines().find_map(|line| line.strip_prefix("content-length: "))?;
                let mut body = vec![0; length.parse().ok()?];
                stream.read_exact(&mut body).await.ok()?;
                let (reply, replied) = oneshot::channel();
                exchanges.send((serde_json::from_slice(&body).ok()?, reply)).await.ok()?;
                answer = replied.await.ok()?;
            }
            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{answer}", answer.to_string().len());
            stream.write_all(response.as_bytes()).await.ok()?;
        }
    }

    #[tokio::test]
    async fn heartbeats_go_to_a_further_node_and_the_first_is_not_given_up() {
        let (first, mut at_first) = node().await;
        let (silent, _unanswered) = node().await;
        let (healthy, mut at_healthy) = node().await;
        let worker = Client::new([first, silent, healthy]).worker().timeout(Duration::from_secs(3_600)).tasks_max(1);
        let worker = worker.activity("a", |(): (), _| async { Ok(7) });
        let nodes = async {
            let (_, poll) = at_first.recv().await.expect("a poll");
            let task = json!({"taskToken": "t", "input": "null", "operationId": "o"});
            poll.send(json!({"receipts": [], "tasks": [task]})).expect("the worker waits");
            let (_, overdue) = at_first.recv().await.expect("a report");
            let (heartbeat, _) = at_healthy.recv().await.expect("a heartbeat");
            assert_eq!((&heartbeat["reports"], &heartbeat["maxTasks"]), (&json!([{"taskToken": "t"}]), &json!(0)));
            overdue.send(json!({"receipts": ["gone"], "tasks": []})).expect("the worker waits");
        };
        let both = async { tokio::join!(worker.run_until(std::future::pending::<()>()), nodes) };
        let (ran, ()) = timeout(Duration::from_secs(60), both).await.expect("the worker ends");
        ran.expect("no refusal");
    }
}
