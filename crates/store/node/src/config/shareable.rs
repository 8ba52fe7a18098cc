//! A configuration as others may see it, in a debug bundle.
//!
//! Only the settings that are listed here keep their values. A new setting shows as left out until somebody lists it.

use toml::{Table, Value};

use super::Config;

const LEFT_OUT: &str = "(left out)";

/// For each table, the settings that hold no secret. `*` stands for the name of a keyspace.
const PLAIN: &[(&str, &str)] = &[
    ("", "cluster node data listen_client listen_peer insecure hosts zone roles feature_level_max chain system"),
    ("", "default_keyspace auto_compaction_mode auto_compaction_retention etcd_version"),
    ("member", "id name client peer"),
    ("keyspace.*", "auto_compaction_mode auto_compaction_retention"),
    ("bounds", "quota_bytes log_bytes checkpoint_bytes cache_bytes request_timeout_ms progress_ms idempotency_ttl_ms"),
    ("bounds", "compare_ms failover_min_ms read_rounds gateway_threads memory_bytes"),
    ("bounds", "txn_ops_max request_bytes_max streams_max"),
    ("client_tls", "cert_file key_file trusted_ca_file client_cert_auth crl_file allowed_hostnames auto_tls"),
    ("client_tls", "allow_plain cipher_suites min_version max_version"),
    ("peer_tls", "cert_file key_file trusted_ca_file client_cert_file client_key_file crl_file cert_allowed_cn"),
    ("peer_tls", "cert_allowed_hostname skip_client_san_verification client_cert_auth auto_tls mode cert_lifetime_ms"),
    ("peer_tls", "keep_ca"),
    ("backup", "to interval_ms keep without staging"),
    ("backup.s3", "region ca_file"),
    ("auth", "token_ttl_s bcrypt_cost audit_log public_member_list"),
    ("workflows", "retention_ms stuck_after_ms stop_grace_ms shards ca_file account_id mock_file"),
    ("workflows.aws", "region credentials_file profile roles"),
];

/// The settings that are URLs. They keep their scheme, host and port.
const URLS: &[(&str, &str)] = &[
    ("", "listen_metrics sites listen_client_urls advertise_client_urls"),
    ("backup.s3", "endpoint"),
    ("workflows", "http_allowed lambda_endpoint"),
    ("workflows.aws", "endpoint"),
];

impl Config {
    /// The configuration as TOML, without its secrets.
    ///
    /// # Errors
    /// When a path is not UTF-8, or a number is too large for TOML.
    pub fn shareable(&self) -> anyhow::Result<String> {
        let mut table = Table::try_from(self)?;
        for (key, value) in &mut table {
            clear("", key, value);
        }
        Ok(toml::to_string(&table)?)
    }
}

/// Leaves in `value` what may be shown of the setting `key` in `table`.
fn clear(table: &str, key: &str, value: &mut Value) {
    let is_in = |list: &[(&str, &str)]| {
        list.iter().any(|(its, keys)| *its == table && keys.split(' ').any(|listed| listed == key))
    };
    match value {
        Value::Table(within) => {
            let path = match table {
                "" => key.to_owned(),
                "keyspace" => "keyspace.*".to_owned(),
                _ => format!("{table}.{key}"),
            };
            within.iter_mut().for_each(|(key, value)| clear(&path, key, value));
        }
        Value::Array(items) => items.iter_mut().for_each(|item| clear(table, key, item)),
        _ if is_in(PLAIN) => {}
        Value::String(url) if is_in(URLS) => *url = origin(url),
        _ => *value = LEFT_OUT.into(),
    }
}

/// A URL with an `@` is left out whole: a password that is not escaped makes it impossible to tell where the host begins.
fn origin(url: &str) -> String {
    if url.contains('@') {
        return LEFT_OUT.to_owned();
    }
    let host_at = url.split_once("://").filter(|(scheme, _)| scheme.bytes().all(|byte| byte.is_ascii_alphabetic()));
    let host_at = host_at.map_or(0, |(scheme, _)| scheme.len() + "://".len());
    match url[host_at..].find(['/', '?', '#']).map(|length| url.split_at(host_at + length)) {
        None | Some((_, "/")) => url.to_owned(),
        Some((origin, _)) => format!("{origin}/{LEFT_OUT}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_keeps_only_its_origin() {
        for (url, kept) in [
            ("https://s3.example:9000/", "https://s3.example:9000/"),
            ("*", "*"),
            ("https://api.example/secret", "https://api.example/(left out)"),
            ("api.example?token=secret&back=https://a", "api.example/(left out)"),
            ("https://me:sec/ret@api.example", "(left out)"),
        ] {
            assert_eq!(origin(url), kept);
        }
    }

    #[test]
    fn a_setting_that_is_not_listed_is_left_out() {
        let mut value = Value::Table(toml::from_str("keep = 3\nnew = [7]\ns3.keep = 3").expect("TOML"));
        clear("", "backup", &mut value);
        let cleared = "keep = 3\nnew = ['(left out)']\ns3.keep = '(left out)'";
        assert_eq!(value, Value::Table(toml::from_str(cleared).expect("TOML")));
    }
}
