//! The sample data. Only what is missing is made, so the demo starts again on its folder, and keeps what a user has changed.
//! A sample that cannot be made is left out: a user may have deleted a part of it, or have put something else in its place.

use quorate_client::Client;
use quorate_command_line::mention;

use super::program::Program;

/// The name and the flags of each keyspace. Its prefix is its name with a slash.
const KEYSPACES: [(&str, &str); 6] = [
    ("orders", "--replication chain"),
    ("ledger", "--replication consensus"),
    ("carts", "--replication quorum"),
    ("presence", "--replication gossip"),
    ("cache", "--replication local"),
    ("clicks", "--layout hashed --shards 2"),
];

const KEYS: [(&str, &str); 17] = [
    ("catalog/tea/assam", r#"{"name": "Assam", "grams": 250, "price_cents": 890}"#),
    ("catalog/tea/oolong", r#"{"name": "Oolong", "grams": 100, "price_cents": 1150}"#),
    ("catalog/tea/sencha", r#"{"name": "Sencha", "grams": 100, "price_cents": 970}"#),
    ("catalog/tools/kettle", r#"{"name": "Kettle", "litres": 1.2, "price_cents": 4500}"#),
    ("catalog/tools/teapot", r#"{"name": "Teapot", "litres": 0.8, "price_cents": 2900}"#),
    ("config/checkout/payment-timeout", "30s"),
    ("config/features/gift-wrap", "on"),
    ("config/features/new-search", "off"),
    ("orders/opening-hours", "always"),
    ("ledger/accounts/refunds", "0"),
    ("ledger/accounts/sales", "128400"),
    ("carts/sample", r#"{"items": ["sencha", "teapot"]}"#),
    ("presence/warehouse", "open"),
    ("cache/front-page", "<h1>Tea</h1>"),
    ("clicks/banner-1", "412"),
    ("clicks/banner-2", "97"),
    ("clicks/banner-3", "1260"),
];

const MACHINES: [(&str, &str); 3] = [
    ("order", include_str!("machines/order.json")),
    ("report", include_str!("machines/report.json")),
    ("restock", include_str!("machines/restock.json")),
];

/// A command that fails while something is missing, and the commands that make it.
const OTHERS: [(&str, &[&str]); 5] = [
    (
        "version get prices",
        &[
            "version put-base prices 'sencha 9.20, teapot 29.00'",
            "version put-detail prices order-1 '2 sencha' --base 1",
            "version put-base prices 'sencha 9.70, teapot 29.00'",
            "version put-detail prices order-2 '1 sencha, 1 teapot' --base 2",
        ],
    ),
    (
        "role show checkout",
        &[
            "role create checkout",
            "role grant-permission checkout readwrite orders/ --prefix",
            "role grant-permission checkout read catalog/ --prefix",
            "user create checkout-service --no-password",
            "user grant-role checkout-service checkout",
        ],
    ),
    (
        "role show observer",
        &[
            "role create observer",
            "role grant observer see node '*'",
            "role grant observer see keyspace '*'",
            "user create dashboard --no-password",
            "user grant-role dashboard observer",
        ],
    ),
    (
        "workflow show report:first",
        &[
            "settings set auto_compaction_retention 1h", // the load never ends
            "workflow schedule create report every-minute --every 1m",
            "workflow start report --name first",
        ],
    ),
    ("workflow show restock:oolong", &[r#"workflow start restock '{"item": "oolong", "count": 40}' --name oolong"#]),
];

pub async fn create(program: &Program, client: &Client) -> anyhow::Result<()> {
    for (name, flags) in KEYSPACES {
        let create = format!("keyspace create {name} --prefix {name}/ {flags}");
        unless_shown(program, &format!("keyspace show {name}"), &[&create], "").await?;
    }
    for (key, value) in KEYS {
        if let Err(why) = put_if_missing(client, key, value).await {
            mention!("A sample is left out: the key {key}: {why}");
        }
    }
    for (name, definition) in MACHINES {
        let create = format!("workflow create {name} -");
        unless_shown(program, &format!("workflow show {name}"), &[&create], definition).await?;
    }
    for (show, lines) in OTHERS {
        unless_shown(program, show, lines, "").await?;
    }
    Ok(())
}

async fn put_if_missing(client: &Client, key: &str, value: &'static str) -> Result<(), quorate_client::Error> {
    if client.get(key).await?.is_none() {
        client.put(key, value).await?;
    }
    Ok(())
}

/// Runs the `lines` if `show` fails. Each gets `input`.
async fn unless_shown(program: &Program, show: &str, lines: &[&str], input: &str) -> anyhow::Result<()> {
    if program.run(&format!("{show} --timeout 60s")).await?.has_succeeded {
        return Ok(());
    }
    for line in lines {
        if let Err(why) = program.feed(&format!("{line} --timeout 60s"), input).await?.required() {
            mention!("A sample is left out: {why}");
        }
    }
    Ok(())
}
