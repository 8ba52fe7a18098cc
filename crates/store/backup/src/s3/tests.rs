//! Calls against a server on loopback that follows a script.

use std::sync::mpsc;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::call::ATTEMPTS_MAX;
use super::*;

const STALL: Duration = Duration::from_millis(500);

/// What the server does with one connection.
#[derive(Clone)]
enum Step {
    /// Reads the request, sends these bytes, and hangs up.
    Sends(String),
    /// Reads the body in pieces, for longer than [`STALL`] in all, and answers 200.
    ReadsSlowly,
    /// Reads the request, and waits until the client hangs up.
    Stalls,
}

fn answer(status: u16, body: &str) -> Step {
    Step::Sends(format!("HTTP/1.1 {status} X\r\netag: e\r\ncontent-length: {}\r\n\r\n{body}", body.len()))
}

fn refusal(status: u16, code: &str) -> Step {
    answer(status, &format!("<Error><Code>{code}</Code></Error>"))
}

/// A bucket whose server takes these steps, and the heads of the requests that the server has got.
fn bucket(script: Vec<Step>) -> (Bucket, mpsc::Receiver<String>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).expect("a port");
    // What waits in a large buffer of the server would look like a stall.
    socket2::SockRef::from(&listener).set_recv_buffer_size(128 << 10).expect("an option");
    let endpoint = Some(format!("http://{}", listener.local_addr().expect("an address")));
    let (heads, got) = mpsc::channel();
    std::thread::spawn(move || {
        runtime.block_on(async {
            for step in script {
                let (socket, _) = listener.accept().await.expect("a client");
                serve(BufReader::new(socket), step, &heads).await.expect("the client stays");
            }
        });
    });
    let [region, access_key_id, secret_access_key] = ["here", "id", "secret"].map(|text| Some(text.to_owned()));
    let config = S3Config { endpoint, region, access_key_id, secret_access_key, ca_file: None };
    let patience = Patience { first_pause: Duration::from_millis(1), ..Patience::default() };
    (Bucket { patience, ..Bucket::new("b", &config).expect("valid") }, got)
}

async fn serve(mut socket: BufReader<TcpStream>, step: Step, heads: &mpsc::Sender<String>) -> io::Result<()> {
    let mut head = String::new();
    while socket.read_line(&mut head).await? > "\r\n".len() {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let _ = heads.send(head); // not every test looks at them
    for piece in vec![0; length.unwrap_or(0)].chunks_mut(64 << 10) {
        socket.read_exact(piece).await?;
        if matches!(step, Step::ReadsSlowly) {
            tokio::time::sleep(STALL / 50).await;
        }
    }
    match step {
        Step::Sends(bytes) => socket.write_all(bytes.as_bytes()).await,
        Step::ReadsSlowly => socket.write_all(b"HTTP/1.1 200 X\r\ncontent-length: 0\r\n\r\n").await,
        Step::Stalls => socket.read_to_end(&mut Vec::new()).await.map(drop),
    }
}

fn zeros(length: u64) -> File {
    let file = tempfile::tempfile().expect("a file");
    file.set_len(length).expect("room");
    file
}

#[test]
fn kernel_an_upload_repeats_only_the_requests_that_failed_and_has_checksums() {
    let (bucket, heads) = bucket(vec![
        refusal(500, "InternalError"),
        answer(200, "<UploadId>u</UploadId>"),
        answer(200, ""),
        refusal(503, "SlowDown"),
        Step::Sends(String::new()),
        refusal(400, "RequestTimeout"),
        answer(200, ""),
        refusal(200, "InternalError"),
        answer(200, "<CompleteMultipartUploadResult/>"),
    ]);
    bucket.upload("n", &zeros(PART_BYTES + 1)).expect("uploaded");
    let heads: Vec<_> = heads.try_iter().collect();
    let parts = |number| heads.iter().filter(move |head| head.contains(&format!("partNumber={number} ")));
    assert_eq!((heads.len(), parts(1).count(), parts(2).count()), (9, 1, 4));
    // `head -c1 /dev/zero | openssl md5 -binary | base64`
    assert!(parts(2).all(|head| head.contains("content-md5: k7iFrf4NoInN9jSQT9WfcQ==")), "{heads:?}");
}

#[test]
fn kernel_an_upload_whose_last_answer_was_lost_has_succeeded_if_the_object_is_there() {
    for (length, is_there) in [(PART_BYTES + 1, true), (7, false)] {
        let mut script = vec![answer(200, "<UploadId>u</UploadId>"), answer(200, ""), answer(200, "")];
        script.extend([Step::Sends(String::new()), refusal(404, "NoSuchUpload")]);
        script.extend([Step::Sends(format!("HTTP/1.1 200 X\r\ncontent-length: {length}\r\n\r\n")), answer(204, "")]);
        assert_eq!(bucket(script).0.upload("n", &zeros(PART_BYTES + 1)).is_ok(), is_there);
    }
}

#[test]
fn kernel_a_lasting_refusal_is_not_repeated_and_a_transient_one_not_for_ever() {
    for (step, attempts) in [(refusal(403, "AccessDenied"), 1), (refusal(503, "SlowDown"), ATTEMPTS_MAX as usize)] {
        let (bucket, heads) = bucket(vec![step; attempts + 1]);
        bucket.remove("n").expect_err("refused");
        assert_eq!(heads.try_iter().count(), attempts);
    }
}

#[test]
fn kernel_a_download_goes_on_where_it_broke() {
    let cut = |status, body| Step::Sends(format!("HTTP/1.1 {status} X\r\ncontent-length: 99\r\n\r\n{body}"));
    let mut script = vec![cut(200, "ab"), cut(200, "abc")];
    script.extend(vec![cut(206, "d"); ATTEMPTS_MAX as usize]);
    script.push(answer(206, "e"));
    let ((bucket, heads), mut out) = (bucket(script), Vec::new());
    bucket.download("n", &mut out).expect("downloaded");
    assert_eq!(out, b"abcdddddddde");
    assert!(heads.try_iter().last().is_some_and(|head| head.contains("range: bytes=11-")));
}

#[test]
fn kernel_a_slow_transfer_may_outlast_the_limit_that_ends_a_stalled_one() {
    let (mut bucket, heads) = bucket(vec![Step::Stalls, Step::ReadsSlowly]);
    bucket.patience.stall = STALL;
    bucket.upload("n", &zeros(PART_BYTES)).expect("uploaded");
    assert_eq!(heads.try_iter().count(), 2);
}
