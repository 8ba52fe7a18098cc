//! `tests/workflows/test_connections.py` compares connection strings with libpq itself.

use super::*;

fn parse(text: &str) -> Result<Settings, String> {
    Settings::parse(text, &|_| None)
}

fn summary(settings: &Settings) -> String {
    let hosts: Vec<_> = settings.hosts.iter().map(Host::to_string).collect();
    let password = settings.password.as_deref().unwrap_or("-");
    format!("{} {} {password} {}", hosts.join(","), settings.user, settings.dbname)
}

#[test]
fn both_forms_name_hosts_users_and_databases() {
    for (text, expected) in [
        ("postgresql://u@h/d?port=5433", "h:5433 u - d"),
        ("postgres://u:p@h:1/d?host=i&port=2&user=v&password=q&dbname=e", "i:2 v q e"),
        ("postgresql://u@a:1,[::1],[::2]:3", "a:1,[::1]:5432,[::2]:3 u - u"),
        ("postgresql://u%40x:a+b#?%2F@%2Frun%2Fpg/d%20e?", "/run/pg:5432 u@x a+b#?/ d e"),
        ("postgresql:///d?host=a,b&port=7&user=u&", "a:7,b:7 u - d"),
        (r"host = h user=u password='a \'b\\'dbname=c\ d", r"h:5432 u a 'b\ c d"),
        ("host=a,b port=,2 hostaddr=10.0.0.1, user=x user=u", "10.0.0.1:5432,b:2 u - u"),
    ] {
        assert_eq!(parse(text).as_ref().map(summary).as_deref(), Ok(expected), "{text}");
    }
}

#[test]
fn the_environment_fills_in_what_the_string_leaves_out() {
    let variables = [("PGPORT", "7"), ("PGUSER", "v"), ("PGPASSWORD", "q"), ("PGSSLMODE", "require")];
    let environment = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
    let settings = Settings::parse("postgresql://u@h", &environment).expect("it is right");
    assert_eq!((summary(&settings).as_str(), settings.tls.mode), ("h:7 u q u", SslMode::Require));
    let refusal = Settings::parse("host=h", &|name| (name == "PGSERVICE").then(|| "x".to_owned())).err();
    assert!(refusal.is_some_and(|refusal| refusal.contains("unset PGSERVICE")));
}

#[test]
fn what_has_no_effect_is_refused_by_name_and_without_the_password() {
    let after_host = [
        "service=x",
        "sslmod=require",
        "sslpassword=secret",
        "replication=database",
        "require_auth=md5",
        "gssencmode=require",
        "load_balance_hosts=random",
        "target_session_attrs=standby",
        "client_encoding=LATIN1",
        "sslmode=secret",
        "sslmode=verify-ca",
        "sslmode=require host=/run",
        "sslrootcert=/missing",
        "sslrootcert=system sslmode=require",
        "sslrootcert=x sslmode=disable",
        "sslkey=x",
        "sslcrl=x",
        "passfile=x",
        "channel_binding=require sslmode=disable",
        "keepalives_idle=1 keepalives=0",
        "connect_timeout=secret",
        "port=1,2",
        "port=0",
        "hostaddr=secret",
    ];
    for rest in after_host {
        let refusal = parse(&format!("host=h user=u password=secret {rest}")).err().expect(rest);
        let keyword = rest.split('=').next().unwrap_or_default();
        assert!(refusal.contains(&format!("`{keyword}")) && !refusal.contains("secret"), "{rest}: {refusal}");
    }
    for text in [
        "host=h password=top secret",
        "host=h password='secret",
        "postgresql://u:top@secret@h",
        "postgresql://u:1/secret@h",
        "postgresql://u:secret%@h",
        "postgresql://u:secret%00@h",
        "postgresql://u:secret@[::1",
        "postgresql://h?password=top&secret",
        "postgresql+driver://u:secret@h?a=b",
        "password=secret",
    ] {
        assert!(parse(text).is_err_and(|refusal| !refusal.contains("secret")), "{text}");
    }
}

#[test]
fn the_first_matching_line_of_a_password_file_counts() {
    let text = "#h:*:*:*:comment\nh:1:d:u\n\\*:*:*:*:star\n\\:\\:1:*:d:u:a\\:b\\\\:rest\r\n*:1:*:u:any\nh:1:d:u:late";
    assert_eq!(passfile::find(text, ["::1", "1", "d", "u"]).as_deref(), Some("a:b\\"));
    assert_eq!(passfile::find(text, ["h", "1", "d", "u"]).as_deref(), Some("any"));
    assert_eq!(passfile::find(text, ["#h", "2", "d", "u"]), None);
}
