"""The soak test: all products together for hours, under one fault after the other. README.md says how to run and read it.

| module      | has                                                              |
|-------------|------------------------------------------------------------------|
| `stage`     | the nodes with their networks, disks, clocks, certificates and users |
| `faults`    | what happens to them                                             |
| `caller`    | a client that goes to the next node when one fails               |
| `store`     | the loads on the store: objects, registers, locks and sentinels  |
| `products`  | the loads on workflows and on the proxy                          |
| `judges`    | what each load must find, and the rules for stalls and growth    |
| `record`    | what a run writes down, and its picture                          |
"""
