"""The steps of saga_protocol_test.go in Python. Each line of the input is a request, and each line of the output its outcome."""

import json
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import psycopg

from participant import Connection, Data, Hold, NotYet, Participant, PermanentError, Reject, Work, delete_old_barriers

DSN = sys.argv[1]


def note(conn: Connection, saga_id: str, call: str) -> None:
    """Notes a call, and then behaves as the table script says."""
    conn.execute("INSERT INTO calls (id, call) VALUES (%s, %s)", (saga_id, call))
    match conn.execute("SELECT behaviour FROM script").fetchall()[0][0]:
        case "reject":
            raise Reject("sold out")
        case "wait":
            raise NotYet(timedelta(hours=1))
        case "error":
            raise RuntimeError("try again")
        case "fail":
            raise PermanentError("give up")


def do(conn: Connection, saga_id: str, data: Data) -> None:
    data["Receipt"] = "r"
    for line in data.get("Lines", []):
        line["Bin"] = "7"
        line.pop("Note", None)
    note(conn, saga_id, "do")


def later(name: str) -> Work:
    return lambda conn, saga_id, data: note(conn, saga_id, f"{name} {data['Receipt']}")


STEPS = {
    "take": Participant("trip", "take", do, later("undo")),
    "hold": Participant("trip", "hold", do, later("undo"), Hold(timedelta(hours=1), later("confirm"), later("release"))),
    "ship": Participant("trip", "ship", do),
}


def serve(request: Data) -> str:
    with psycopg.connect(DSN, autocommit=True) as conn:
        try:
            for step in STEPS.values():
                match request["Call"]:
                    case "handle":
                        step.handle(conn, request["Key"], request["Headers"], request["Value"].encode())
                    case "last attempt":
                        try:
                            step.handle(conn, request["Key"], request["Headers"], request["Value"].encode())
                        except RuntimeError as error:
                            step.give_up(conn, request["Headers"], request["Value"].encode(), error)
                            return "dead letter"
                    case "tick":
                        step.tick(conn)
                    case "wake":
                        with conn.transaction():
                            step.wake(conn, request["Key"])
                    case "maintain":
                        delete_old_barriers(conn)
        except PermanentError:
            return "dead letter"
        except RuntimeError:
            return "retry"
    return ""


for text in sys.stdin:
    requests = json.loads(text)
    with ThreadPoolExecutor(len(requests)) as threads:
        print("".join(threads.map(serve, requests)), flush=True)
