"""Workflows as code. `quorate` exports what programs need of this package.

| module | job |
| --- | --- |
| `app`, `functions` | a program's workflows and steps, and what is known of each |
| `context`, `commands` | what a workflow can ask for, and the states that stand for it |
| `run`, `loop` | one run of a workflow's function: its decisions and its replay, on an event loop without a clock |
| `runs`, `worker` | the tasks of a build, with the runs in memory; how they come from a cluster |
| `handle` | starts, signals, awaits and stops an execution |
| `payloads`, `failures` | typed data with a hook for encryption; what can be raised |
"""
