"""A Temporal worker for a workflow of ten activities, whose process also starts the workflows: temporal_load.py ADDRESS TASK_QUEUE."""

import asyncio
import sys
import uuid
from datetime import timedelta

import closed_load
from temporalio import activity, workflow
from temporalio.client import Client
from temporalio.worker import UnsandboxedWorkflowRunner, Worker


@activity.defn
async def step(count: int) -> int:
    return count + 1


@workflow.defn
class Ten:
    @workflow.run
    async def run(self, count: int) -> int:
        for _ in range(10):
            count = await workflow.execute_activity(step, count, start_to_close_timeout=timedelta(seconds=60))
        return count


async def main(address: str, queue: str) -> None:
    client, loop = await Client.connect(address), asyncio.get_running_loop()

    def execute() -> bool:
        execution = client.execute_workflow(Ten.run, 0, id=str(uuid.uuid4()), task_queue=queue)
        return asyncio.run_coroutine_threadsafe(execution, loop).result() == 10

    # The sandbox would import this file again for each workflow. The other libraries have none.
    async with Worker(client, task_queue=queue, workflows=[Ten], activities=[step], workflow_runner=UnsandboxedWorkflowRunner()):
        await asyncio.to_thread(closed_load.run, execute)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
