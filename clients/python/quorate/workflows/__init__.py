"""Workflows as code. `quorate` exports what programs need of this package.

| module | job |
| --- | --- |
| `app`, `functions` | a program's workflows and steps, and what is known of each |
| `context`, `commands` | what a workflow can ask for, and the states that stand for it |
| `run`, `loop` | one run of a workflow's function: its decisions and its replay, on an event loop without a clock |
| `runs`, `worker` | the tasks of a build, with the runs in memory; how they come from a cluster |
| `steps`, `watchdog` | calls steps, one at a time for each operation; notices a function that blocks |
| `handle` | starts, signals, awaits and stops an execution |
| `payloads`, `hints`, `models` | typed data with a hook for encryption; what annotations say; Pydantic |
| `failures` | what can be raised, and how it is told |
"""
