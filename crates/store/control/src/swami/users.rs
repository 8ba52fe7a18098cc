//! Applies changes of users and roles to the state.

use alloc::sync::Arc;

use super::system::{Answer, State};
use crate::auth::{Change, Refusal};
use quorate_model::Feature;

impl State {
    pub(super) fn change_users(&mut self, change: &Change) -> Answer {
        if !Feature::Users.is_on(self.level) {
            return Answer::AuthRefused(Refusal::Level); // a snapshot would lose the change
        }
        match self.auth.after(change) {
            Ok(mut table) => {
                if let Change::AddUser(name, _) = change
                    && let Some(user) = table.users.get_mut(name).filter(|_| Feature::UserSerials.is_on(self.level))
                {
                    user.serial = table.revision;
                }
                self.auth = Arc::new(table);
                self.done()
            }
            Err(refusal) => Answer::AuthRefused(refusal),
        }
    }
}
