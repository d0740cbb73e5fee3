"""Serves moto on a port of loopback. It handles one request at a time, because moto's queues are not safe for threads."""

import sys
import threading
from wsgiref.types import StartResponse, WSGIEnvironment

from moto.moto_server.werkzeug_app import DomainDispatcherApplication, create_backend_app
from werkzeug.serving import run_simple

moto = DomainDispatcherApplication(create_backend_app)
lock = threading.Lock()


def serve(environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
    with lock:
        return list(moto(environ, start_response))


run_simple("127.0.0.1", int(sys.argv[1]), serve, threaded=True)
