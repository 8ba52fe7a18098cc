"""A workflow of ten steps on the Python client, whose process also starts the executions: quorate_code.py ENDPOINT."""

import sys
import threading
import time

import closed_load
import quorate

app, client = quorate.App(), quorate.Client(sys.argv[1])


@app.step
def step(count: int) -> int:
    return count + 1


@app.workflow
async def ten(ctx: quorate.Context, count: int) -> int:
    for _ in range(10):
        count = await ctx.step(step, count)
    return count


if __name__ == "__main__":
    threading.Thread(target=app.run, args=[client], daemon=True).start()
    while client.request("GET", "/v1/workflows/ten")[0] != 200:
        time.sleep(0.02)
    closed_load.run(lambda: client.start(ten, 0).result() == 10)
