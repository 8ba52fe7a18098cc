//! Balancing policies, queues and admission as pure state machines.
