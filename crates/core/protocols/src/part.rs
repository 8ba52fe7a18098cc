//! A process that is one of several kinds, so that one host can drive them all with one log.
//!
//! Each kind, or part, has its own types of messages, alarms and records. The types of the whole process contain those of its parts. A part
//! receives only the events of its own types.

use quorate_model::{Context, Event, Process};

/// A type of messages, alarms or records that contains the type `T` of a part.
pub trait Contains<T>: From<T> {
    /// Converts the value to the contained type. `None` if it belongs to another part.
    fn part(self) -> Option<T>;
}

impl<T> Contains<T> for T {
    fn part(self) -> Option<T> {
        Some(self)
    }
}

/// Lets `part` take a step, unless `event` belongs to another part.
pub fn step<P, Q>(part: &mut Q, event: Event<P>, cx: &mut Context<'_, P>)
where
    P: Process<Message: Contains<Q::Message>, Timer: Contains<Q::Timer>, Record: From<Q::Record>>,
    Q: Process,
{
    let event = match event {
        Event::Start => Some(Event::Start),
        Event::Message { from, message } => message.part().map(|message| Event::Message { from, message }),
        Event::Alarm(timer) => timer.part().map(Event::Alarm),
    };
    if let Some(event) = event {
        cx.part(|cx| part.on(event, cx));
    }
}

/// Implements `From` and [`Contains`] for an enum with a variant that holds the type of a part: `contains!(Timer, Log(log::Timer));`.
#[macro_export]
macro_rules! contains {
    ($whole:ident $(<$parameter:ident: $bound:ident>)?, $variant:ident($part:ty)) => {
        impl $(<$parameter: $bound>)? From<$part> for $whole $(<$parameter>)? {
            fn from(part: $part) -> Self {
                Self::$variant(part)
            }
        }

        impl $(<$parameter: $bound>)? $crate::part::Contains<$part> for $whole $(<$parameter>)? {
            fn part(self) -> Option<$part> {
                if let Self::$variant(part) = self { Some(part) } else { None }
            }
        }
    };
}
