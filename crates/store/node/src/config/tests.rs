use super::*;

#[test]
fn five_members_checkpoint_apart_from_each_other() {
    let bounds = Bounds::default();
    for first in 1..1000 {
        let nodes = (first..first + 5).map(NodeId);
        let mut growths: Vec<_> = nodes.map(|node| bounds.checkpoint_growth_bytes(node)).collect();
        growths.sort_unstable();
        assert!(growths[0] >= bounds.cut_growth_bytes() && growths[4] <= bounds.checkpoint_bytes, "{growths:?}");
        assert!(growths.is_sorted_by(|one, next| next - one > bounds.checkpoint_bytes / 32), "{growths:?}");
    }
}

fn parse(text: &str) -> Result<(), String> {
    let config: Config = toml::from_str(text).map_err(|error| error.to_string())?;
    config.check()
}

const MEMBER: &str = "[[member]]\nid = 1\nclient = \"h:1\"\npeer = \"h:2\"\n";

#[test]
fn a_wrong_configuration_says_what_is_wrong() {
    let head = "cluster = \"c\"\nnode = 1\ndata = \"d\"\n";
    assert_eq!(parse(&format!("{head}{MEMBER}")), Ok(()));
    // The names on the right are those of earlier releases.
    for (name, same) in [("request_timeout_ms", "patience_ms"), ("idempotency_ttl_ms", "operation_ids_ms")] {
        for name in [name, same] {
            assert_eq!(parse(&format!("{head}{MEMBER}[bounds]\n{name} = \"7s\"\n")), Ok(()));
        }
    }
    let wrong = [
        (format!("cluster = \"c\"\nnode = 2\ndata = \"d\"\n{MEMBER}"), "`node` is 2, but the members are 1"),
        (format!("{head}{MEMBER}{MEMBER}"), "two members have id 1"),
        (format!("{head}nodee = 1\n{MEMBER}"), "unknown field `nodee`"),
        (format!("{head}[[member]]\nid = 1\nclient = \"h\"\npeer = \"h:2\"\n"), "is not an address"),
        (head.to_owned(), "missing field `member`"),
        (format!("zone = \"{}\"\n{head}{MEMBER}", "z".repeat(33)), "`zone` is longer than 32 bytes"),
        (format!("gossip_keys = [\"12\"]\n{head}{MEMBER}"), "64 hexadecimal digits"),
        (format!("gossip_keys = [{}]\n{head}{MEMBER}", format!("\"{}\",", "0".repeat(64)).repeat(5)), "more than 4"),
        (format!("{head}{MEMBER}[bounds]\nrequest_timeout_ms = 0\n"), "`request_timeout_ms` is 0"),
        (
            format!("{head}{MEMBER}[bounds]\nrequest_timeout_ms = \"7\"\nprogress_ms = \"soon\"\n"),
            "`soon` is not a time",
        ),
        (format!("{head}{MEMBER}[bounds]\nidempotency_ttl_ms = 0\n"), "`idempotency_ttl_ms` is 0"),
        (format!("{head}{MEMBER}[bounds]\ncheckpoint_bytes = 0\n"), "`checkpoint_bytes` is 0"),
        (format!("{head}{MEMBER}[bounds]\nmemory_bytes = 512\n"), "at least 16777216"),
        (format!("{head}{MEMBER}[bounds]\ngateway_threads = 1025\n"), "at most 1024"),
    ];
    for (text, why) in wrong {
        let error = parse(&text).expect_err("it is wrong");
        assert!(error.contains(why), "{error}");
    }
}
