//! Applies changes of users and roles to the state.

use alloc::sync::Arc;

use super::system::{Answer, State};
use crate::auth::{Change, LEVEL, Refusal, SERIAL_LEVEL};

impl State {
    pub(super) fn change_users(&mut self, change: &Change) -> Answer {
        if self.level < LEVEL {
            return Answer::AuthRefused(Refusal::Level); // a snapshot would lose the change
        }
        match self.auth.after(change) {
            Ok(mut table) => {
                if let Change::AddUser(name, _) = change
                    && let Some(user) = table.users.get_mut(name).filter(|_| self.level >= SERIAL_LEVEL)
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
