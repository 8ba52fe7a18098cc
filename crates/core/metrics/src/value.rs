//! The value of a sample, and what can be shown as one.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::{Counter, Gauge};

/// The value of a sample. It is made from numbers, from atomics, from `bool` as 0 or 1, and from a [`Duration`] as seconds.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Value {
    /// Written without a point.
    Whole(u64),
    /// A number with a fraction or a sign.
    Real(f64),
}

impl From<f64> for Value {
    fn from(number: f64) -> Self {
        // The library would write `4.0`, and scripts look for `4`.
        let whole = number as u64;
        if whole as f64 == number { Self::Whole(whole) } else { Self::Real(number) }
    }
}

macro_rules! convert {
    ($($name:ident: $source:ty => $value:expr,)*) => {$(
        impl From<$source> for Value {
            fn from($name: $source) -> Self {
                $value
            }
        }
    )*};
}

convert! {
    count: u64 => Self::Whole(count),
    count: u32 => Self::Whole(count.into()),
    count: usize => Self::Whole(count as u64),
    is_so: bool => Self::Whole(is_so.into()),
    time: Duration => time.as_secs_f64().into(),
    count: &AtomicU64 => count.load(Ordering::Relaxed).into(),
    is_so: &AtomicBool => is_so.load(Ordering::Relaxed).into(),
    counter: &Counter => counter.get().into(),
    gauge: &Gauge => (gauge.get() as f64).into(),
}
