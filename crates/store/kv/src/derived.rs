//! Caches: values that a store keeps only to be fast.

use core::hash::{Hash, Hasher};
use core::ops::{Deref, DerefMut};

/// A value that follows from the table. It is not part of the state, so any two are equal.
#[derive(Clone, Debug, Default)]
pub(crate) struct Derived<T> {
    value: T,
}

impl<T> From<T> for Derived<T> {
    fn from(value: T) -> Self {
        Self { value }
    }
}

impl<T> Deref for Derived<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for Derived<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

impl<T> PartialEq for Derived<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Derived<T> {}

impl<T> Hash for Derived<T> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}
