//! All flags of etcd 3.4 to 3.7, and what becomes of each. Source: `embed/config.go` and `etcdmain/config.go` of etcd.

use std::fmt::Write as _;

/// What becomes of a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Treatment {
    /// It does what it does in etcd.
    Effect,
    /// It is accepted, and needs no effect for this reason.
    Needless(&'static str),
    /// It is accepted with this warning, unless it is off: the node serves its clients, and lacks what the flag asks for.
    Lacking(&'static str),
    /// The node does not start, unless the flag is off. The text says what to do.
    Refused(&'static str),
}

use Treatment::{Effect, Lacking, Needless, Refused};

/// The names, without `experimental-`. A `?` marks a switch, which takes no value as the next word.
#[rustfmt::skip]
const TABLE: &[(&str, Treatment)] = &[
    ("name data-dir config-file version? listen-client-urls listen-client-http-urls advertise-client-urls listen-peer-urls \
      initial-advertise-peer-urls initial-cluster initial-cluster-state initial-cluster-token listen-metrics-urls", Effect),
    ("quota-backend-bytes max-txn-ops max-request-bytes max-concurrent-streams auto-compaction-mode auto-compaction-retention \
      watch-progress-notify-interval corrupt-check-time", Effect),
    ("cert-file key-file trusted-ca-file client-cert-auth? client-crl-file client-cert-allowed-hostname auto-tls? cipher-suites \
      tls-min-version tls-max-version cors host-whitelist auth-token auth-token-ttl bcrypt-cost", Effect),
    ("peer-cert-file peer-key-file peer-trusted-ca-file peer-client-cert-auth? peer-client-cert-file peer-client-key-file peer-crl-file \
      peer-cert-allowed-cn peer-cert-allowed-hostname peer-skip-client-san-verification? peer-auto-tls?", Effect),
    ("log-level debug? log-format log-outputs warning-unary-request-duration", Effect),
    ("import etcd-version", Effect),
    ("heartbeat-interval election-timeout initial-election-tick-advance? pre-vote? raft-read-timeout raft-write-timeout",
        Needless("timeouts between nodes follow the measured delays")),
    ("snapshot-count snapshot-catchup-entries max-snapshots max-wals", Needless("the log is cut by its size")),
    ("backend-batch-interval backend-batch-limit backend-bbolt-freelist-type memory-mlock? txn-mode-write-with-shared-buffer? \
      compaction-batch-limit compaction-sleep-interval bootstrap-defrag-threshold-megabytes stop-grpc-service-on-defrag?",
        Needless("the store frees space in the background, and is no file of bbolt")),
    ("initial-corrupt-check? compact-hash-check-enabled? compact-hash-check-time",
        Needless("all that is read from disk is checked, and members compare their data each hour")),
    ("strict-reconfig-check?", Needless("a removal that would cost the majority is always refused, and an addition cannot")),
    ("max-learners", Needless("any number of learners can be added")),
    ("grpc-keepalive-min-time grpc-keepalive-interval grpc-keepalive-timeout",
        Needless("clients may ping at any rate, and a silent one is pinged after 30 s")),
    ("socket-reuse-port? socket-reuse-address?", Needless("a node that starts again gets its ports at once")),
    ("enable-grpc-gateway?", Needless("the JSON gateway is always served")),
    ("client-cert-file client-key-file", Needless("the JSON gateway does not connect to its own node")),
    ("self-signed-cert-validity", Needless("the certificate for clients lasts ten years, and those between nodes are renewed")),
    ("metrics", Needless("the histograms of calls are always there")),
    ("logger log-package-levels warning-apply-duration", Needless("there is one log, and it has the slow requests")),
    ("v2-deprecation downgrade-check-time", Needless("there are no data in earlier formats of etcd")),
    ("feature-gates", Needless("its gates switch parts of etcd's own storage and Raft")),
    ("discovery-fallback proxy-failure-wait proxy-refresh-interval proxy-dial-timeout proxy-write-timeout proxy-read-timeout \
      discovery-proxy discovery-srv-name discovery-dial-timeout discovery-request-timeout discovery-keepalive-time \
      discovery-keepalive-timeout discovery-insecure-transport? discovery-insecure-skip-tls-verify? discovery-cert discovery-key \
      discovery-cacert discovery-user discovery-password distributed-tracing-address distributed-tracing-service-name \
      distributed-tracing-instance-id distributed-tracing-sampling-rate log-rotation-config-json",
        Needless("it only tunes a feature that is off")),
    ("unsafe-no-fsync?", Needless("writes are synced all the same")),
    ("enable-lease-checkpoint? enable-lease-checkpoint-persist?", Lacking("a lease can get its whole term again when another node begins to lead")),
    ("enable-v2? enable-v2v3", Lacking("the API of etcd 2 is not served, as in etcd 3.6")),
    ("enable-pprof?", Lacking("there are no profiles of Go; `quorate debug bundle` collects what a node knows")),
    ("enable-distributed-tracing?", Lacking("no spans are sent; `quorate trace` records requests")),
    ("enable-log-rotation?", Lacking("the log is not rotated; use logrotate with `copytruncate`")),
    ("set-member-localaddr?", Lacking("the kernel chooses the address from which a node dials")),
    ("wal-dir", Refused("the log is in the data folder: put that on the quick disk, and leave this out")),
    ("discovery discovery-srv discovery-token discovery-endpoints", Refused("list the members in --initial-cluster")),
    ("force-new-cluster?", Refused("run `quorate recover --config DATA_DIR/quorate.toml`, and then start without this")),
    ("proxy", Refused("give clients the members' URLs, or put `quorate proxy` before them")),
];

/// A flag of the table.
#[derive(Clone, Copy, Debug)]
pub struct Flag {
    pub name: &'static str,
    pub is_switch: bool,
    pub treatment: Treatment,
}

fn all() -> impl Iterator<Item = Flag> {
    TABLE.iter().flat_map(|&(names, treatment)| {
        let flag = move |name: &'static str| Flag {
            name: name.trim_end_matches('?'),
            is_switch: name.ends_with('?'),
            treatment,
        };
        names.split_whitespace().map(flag)
    })
}

/// The flag with this name.
pub fn find(name: &str) -> Option<Flag> {
    let name = name.strip_prefix("experimental-").unwrap_or(name);
    all().find(|flag| flag.name == name)
}

/// The table, for `--help`.
pub fn help() -> String {
    const WIDTH: usize = 120;
    let mut text = String::new();
    let mut previous = None;
    for flag in all() {
        if previous.replace(flag.treatment) != Some(flag.treatment) {
            let written = match flag.treatment {
                Effect => write!(text, "With their effect; the last two are Quorate's own:\n "),
                Needless(why) => write!(text, "\nNot needed, since {why}:\n "),
                Lacking(what) => write!(text, "\nAccepted with a warning, since {what}:\n "),
                Refused(advice) => write!(text, "\nRefused; {advice}:\n "),
            };
            written.expect("a String takes all");
        }
        let line = text.rsplit('\n').next().unwrap_or_default();
        if line.len() + flag.name.len() > WIDTH {
            text += "\n ";
        }
        text = text + " --" + flag.name;
    }
    text
}
