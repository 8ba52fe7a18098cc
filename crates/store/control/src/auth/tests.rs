use alloc::boxed::Box;
use alloc::{format, vec};

use quorate_model::{Feature, Machine as _, Wire as _};

use super::*;
use crate::swami::{Answer, Command, State, System};

#[test]
fn changes_follow_etcds_rules_survive_encoding_and_show_no_secret() {
    let (root, app) = (|| String::from(ROOT), || String::from("app"));
    let secret = || Secret("hunter2".into());
    let grant = |key: &'static str, range_end: Bytes| {
        Change::GrantPermission(app(), KeyRange { key: key.into(), range_end }, Access::Read)
    };
    let mut system = System::default();
    let early = system.apply(0, &Command::Auth(Box::new(Change::AddRole(app()))));
    assert_eq!(early, Answer::AuthRefused(Refusal::Level));
    system.apply(0, &Command::Level(Feature::Users.level()));
    for (change, expected) in [
        (Change::Prepare(1), Err(Refusal::NoRootUser)),
        (Change::AddUser(root(), Some(secret())), Ok(2)),
        (Change::AddUser(root(), None), Err(Refusal::UserExists)),
        (Change::Prepare(1), Err(Refusal::NoRootRole)),
        (Change::GrantRole(root(), app()), Err(Refusal::RoleNotFound)),
        (Change::GrantRole(root(), root()), Ok(3)),
        (Change::GrantRole(root(), root()), Ok(3)),
        (Change::Enable(1, secret()), Err(Refusal::NotPrepared)),
        (Change::Prepare(1), Ok(3)),
        (Change::Abandon(1), Ok(3)),
        (Change::Prepare(2), Ok(3)),
        (Change::Enable(1, secret()), Err(Refusal::NotPrepared)),
        (Change::Enable(2, secret()), Ok(3)),
        (Change::Abandon(2), Ok(3)), // late, and without effect
        (Change::DeleteUser(root()), Err(Refusal::InvalidManagement)),
        (Change::RevokeRole(root(), root()), Err(Refusal::InvalidManagement)),
        (Change::AddRole("x".repeat(NAME_BYTES_MAX + 1)), Err(Refusal::NameTooLong)),
        (Change::AddRole(app()), Ok(4)),
        (grant("b", "a".into()), Err(Refusal::InvalidManagement)),
        (grant("b", vec![b'c'; TABLE_BYTES_MAX].into()), Err(Refusal::Full)),
        (grant("b", "\0".into()), Ok(5)),
        (Change::GrantRole(root(), app()), Ok(6)),
        (Change::DeleteRole(app()), Ok(7)),
        (Change::RevokeRole(root(), app()), Err(Refusal::RoleNotGranted)),
        (Change::Disable, Ok(8)),
        (Change::Disable, Ok(8)),
        (Change::DeleteUser(root()), Ok(9)),
    ] {
        let command = Command::Auth(Box::new(change));
        assert_eq!(Command::from_bytes(command.to_bytes()), Ok(command.clone()));
        let outcome = match system.apply(0, &command) {
            Answer::AuthRefused(refusal) => Err(refusal),
            _ => Ok(system.state().auth.revision),
        };
        assert_eq!(outcome, expected, "{command:?}");
        assert_eq!(State::from_bytes(system.state().to_bytes()).as_ref(), Ok(system.state()));
        assert!(!format!("{command:?} {system:?}").contains("hunter2"));
    }
}

#[test]
fn only_a_hash_of_a_cost_that_nodes_verify_is_usable() {
    let is_unusable = |hash: Option<&'static str>| {
        User { password: hash.map(|hash| Secret(hash.into())), ..User::default() }.has_unusable_password()
    };
    assert_eq!([None, Some("$2a$10$x"), Some("$2a$16$x"), Some("x")].map(is_unusable), [false, false, true, true]);
}
