"""A Celery worker for the queue q. Its argument is the URL of RabbitMQ."""

import sys

from celery import Celery, Task

app = Celery(broker=sys.argv[1], backend="rpc://")
app.conf.update(task_default_queue="q", worker_enable_remote_control=False)


@app.task(name="shop.add", bind=True)
def add(task: Task, a: int, b: int, unit: str) -> str:
    if task.request.retries == 0:
        raise task.retry(countdown=0)
    return f"{a + b} {unit} after {task.request.retries} retry"


app.worker_main(["worker", "--pool=solo", "--loglevel=INFO", "--without-gossip", "--without-mingle", "--without-heartbeat"])
