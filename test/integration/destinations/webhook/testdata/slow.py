"""A WSGI receiver that needs 1.2 s for each event, and then prints the time and its webhook-id."""

import os
import time
from collections.abc import Callable


def app(environ: dict[str, object], start_response: Callable[[str, list[tuple[str, str]]], object]) -> list[bytes]:
    time.sleep(1.2)
    os.write(1, f"handled {time.time()} {environ['HTTP_WEBHOOK_ID']}\n".encode())
    start_response("204 No Content", [])
    return []
