//! Quorate's load balancer for layers 7 and 4.
