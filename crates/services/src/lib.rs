//! What a balanced service is: its listeners, routes and targets.
