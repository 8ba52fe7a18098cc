"""adder.py NAME: the worker of a workflow as code, which adds a signal to its input."""

import sys

import quorate

app = quorate.App()


@app.workflow(name=sys.argv[1])
async def add(ctx: quorate.Context, first: int) -> int:
    ctx.show({"first": first})
    return first + await ctx.signal("second", int)


app.run()
