"""A participant of a saga, as saga/PROTOCOL.md describes it.

It needs Python 3.11, psycopg 3, an outbox, and the tables of that page. It works with the client of any broker:

    def charge(conn: Connection, saga_id: str, order: Data) -> None:
        paid = conn.execute("UPDATE accounts SET cents = cents - %(Cents)s WHERE id = %(User)s AND cents >= %(Cents)s", order)
        if paid.rowcount == 0:
            raise Reject("not enough money")

    step = Participant("purchase", "charge", do=charge, undo=refund)
    conn = psycopg.connect(dsn, autocommit=True, target_session_attrs="read-write")

For each message of the step's topic, call step.handle(conn, key, headers, value), and then acknowledge the message. After a
PermanentError, make the message a dead letter. After any other exception, try it again. If you make it a dead letter
after its last attempt, first call step.give_up(conn, headers, value, reason).

Call step.tick(conn) every second, and delete_old_barriers(conn) every hour. Each thread needs a connection of its own.
"""

import json
import logging
from collections.abc import Callable, Mapping
from copy import deepcopy
from dataclasses import dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Any

import psycopg
from psycopg.rows import class_row

Connection = psycopg.Connection[Any]

Data = dict[str, Any]
"""A JSON object. A number with a fraction is a Decimal, so it keeps its digits."""

Work = Callable[[Connection, str, Data], None]
"""A function of a step. It gets the saga's ID and data, and must change nothing outside of the transaction."""

MAX_ID_BYTES = 255
MAX_DATA_BYTES = 256 * 1024
MAX_REASON_CHARACTERS = 1000
REPLAY_HEADERS = ("walferry-replay-id", "consume-group")
PAUSE_AFTER_FAILURE = timedelta(seconds=10)

log = logging.getLogger(__name__)


class Reject(Exception):
    """The action refuses its step. Its work is rolled back, and the saga is compensated."""


class NotYet(Exception):
    """The action waits for another system. Its work is rolled back, and it runs again later."""

    def __init__(self, after: timedelta) -> None:
        super().__init__()
        self.after = after


class PermanentError(Exception):
    """The command cannot be handled, and the saga becomes stuck. The text must not quote data."""


@dataclass(frozen=True)
class Command:
    id: str
    started: datetime
    action: str
    kind: str
    data: Data
    ran: bool
    deadline: datetime | None
    accepts: list[str]
    copied: Data
    """The optional members that a reply repeats."""


@dataclass(frozen=True)
class Barrier:
    id: str
    version: int
    state: str
    reason: str
    data_text: str
    started_at: datetime | None
    due_at: datetime | None
    failures: int
    now: datetime

    @property
    def data(self) -> Data:
        data: Data = decode(self.data_text)
        return data

    @property
    def is_new(self) -> bool:
        return self.state == "pending" and self.due_at is None

    @property
    def has_expired(self) -> bool:
        overdue = self.due_at is not None and self.due_at <= self.now
        return self.state == "held" and (overdue or self.failures > 0)


BARRIER_COLUMNS = "id, version, state, reason, data::text AS data_text, started_at, due_at, failures, clock_timestamp() AS now"


@dataclass(frozen=True)
class Hold:
    """Makes a step TCC: its action only reserves, for this duration.

    Choose more than the longest outage, for example a day.
    Unless the saga has a pivot, the participant also needs `undo`, which reverses `confirm`.
    """

    duration: timedelta
    confirm: Work
    release: Work


@dataclass(frozen=True)
class Participant:
    """One step of a saga. Its action `do` may edit the data in place, and may raise Reject or NotYet."""

    saga: str
    step: str
    do: Work
    undo: Work | None = None
    hold: Hold | None = None

    def handle(self, conn: Connection, key: str, headers: Mapping[str, str], value: bytes) -> None:
        """Runs a command and writes its reply. It skips the messages of other steps."""
        action = self._action(headers)
        if action is None:
            return
        command = None
        try:
            command = self._read(action, value)
            with conn.transaction():
                self._answer(conn, command)
        except PermanentError as error:
            saga_id = command.id if command else key
            started = command.started if command else None
            if is_id(saga_id):
                with conn.transaction():
                    self._send(conn, saga_id, started, {"action": action, "result": "failed", "reason": clip(error)})
            raise

    def give_up(self, conn: Connection, headers: Mapping[str, str], value: bytes, reason: Exception) -> None:
        """Tells the coordinator that a command has used up its attempts, so that it is repeated soon. The reason must not quote data."""
        action = self._action(headers)
        if action is None:
            return
        command = self._read(action, value)
        if "given_up" in command.accepts:
            self._send(
                conn, command.id, command.started, {"action": action, "result": "given_up", "reason": clip(reason), **command.copied}
            )

    def wake(self, conn: Connection, saga_id: str) -> None:
        """Lets the next tick run a waiting action. Call it first in the transaction that stores the other system's answer."""
        key = (self.saga, saga_id, self.step)
        conn.execute(
            """INSERT INTO saga_barriers AS b (saga, id, step, headers) VALUES (%s, %s, %s, '{}')
            ON CONFLICT (saga, id, step) DO UPDATE SET due_at = now() WHERE b.state = 'pending' AND b.due_at IS NOT NULL""",
            key,
        )
        conn.execute("DELETE FROM saga_barriers WHERE (saga, id, step) = (%s, %s, %s) AND state = 'pending' AND started_at IS NULL", key)

    def tick(self, conn: Connection) -> None:
        """Releases the holds that have expired, and runs the waiting actions that are due."""
        began = conn.execute("SELECT clock_timestamp()").fetchall()[0][0]
        while True:
            with conn.transaction(), conn.cursor(row_factory=class_row(Barrier)) as cursor:
                barrier = cursor.execute(
                    f"""SELECT {BARRIER_COLUMNS} FROM saga_barriers
                    WHERE saga = %s AND step = %s AND version = 1 AND due_at <= %s
                    ORDER BY due_at LIMIT 1 FOR UPDATE SKIP LOCKED""",
                    (self.saga, self.step, began),
                ).fetchone()
                if barrier is None:
                    return
                try:
                    with conn.transaction():
                        self._fire(conn, barrier)
                except Exception as error:  # whatever one barrier raises, the others must get their turn
                    self._postpone(conn, barrier, error)

    def _action(self, headers: Mapping[str, str]) -> str | None:
        """Returns the action of a command for this step, or None if the message is to be skipped."""
        step, _, action = headers.get("eventType", "").rpartition(".")
        is_command = step == f"{self.saga}.{self.step}" and action in ("do", "confirm", "undo")
        is_replay = any(name in headers for name in REPLAY_HEADERS)
        return action if is_command and not is_replay else None

    def _read(self, action: str, value: bytes) -> Command:
        try:
            message = decode(value)
            deadline = message.get("deadline")
            command = Command(
                id=message["id"],
                started=parse_time(message["started"]),
                action=message["action"],
                kind=message["kind"],
                data=message["data"] if action == "do" else {},
                ran=message.get("ran") is True,
                deadline=None if deadline is None else parse_time(deadline),
                accepts=list(message.get("accepts") or []),
                copied={name: message[name] for name in ("to", "asked") if message.get(name)},
            )
        except (AttributeError, KeyError, TypeError, ValueError):
            raise PermanentError("the command is no JSON object, lacks a member, or has an invalid time") from None
        if message.get("version") != 1:
            raise PermanentError("the command has another version than 1")
        if (message.get("saga"), message.get("step"), command.action) != (self.saga, self.step, action):
            raise PermanentError("saga, step and action of the command differ from the type of its message")
        if command.kind not in ("compensable", "pivot", "retriable"):
            raise PermanentError("the kind of the command is none of compensable, pivot and retriable")
        if not is_id(command.id):
            raise PermanentError("the ID must be 1 to 255 bytes of UTF-8, without a zero byte")
        if not isinstance(command.data, dict):
            raise PermanentError("the data is no JSON object")
        return command

    def _answer(self, conn: Connection, command: Command) -> None:
        barrier = self._lock(conn, command)
        self._check(conn, command, barrier)
        is_late = command.action == "do" and command.deadline is not None and command.deadline < barrier.now
        if barrier.is_new and is_late:
            raise psycopg.Rollback()
        barrier = self._apply(conn, command, barrier)
        if barrier.state == "pending" and "waiting" in command.accepts:
            self._send(conn, command.id, command.started, {"action": command.action, "result": "waiting", **command.copied})
        else:
            self._reply(conn, barrier, command.started, command.action, command.data, command.copied)

    def _lock(self, conn: Connection, command: Command) -> Barrier:
        with conn.cursor(row_factory=class_row(Barrier)) as cursor:
            return cursor.execute(
                f"""INSERT INTO saga_barriers (saga, id, step, headers, started_at) VALUES (%s, %s, %s, '{{}}', %s)
                ON CONFLICT (saga, id, step) DO UPDATE SET updated_at = now() RETURNING {BARRIER_COLUMNS}""",
                (self.saga, command.id, self.step, command.started),
            ).fetchall()[0]

    def _check(self, conn: Connection, command: Command, barrier: Barrier) -> None:
        horizons = conn.execute("SELECT FROM saga_horizons WHERE saga = %s AND started_at >= %s", (self.saga, command.started))
        if barrier.is_new and horizons.rowcount > 0:
            raise PermanentError("the saga is older than the barriers that are kept, so it is unknown whether this step has run")
        if barrier.started_at not in (None, command.started):
            raise PermanentError("another saga has used the same ID")
        if barrier.version != 1:
            raise RuntimeError(f"the barrier has version {barrier.version}, and this program knows only 1")

    def _apply(self, conn: Connection, command: Command, barrier: Barrier) -> Barrier:
        may_run = barrier.state == "pending" or (barrier.state == "rejected" and command.kind == "retriable")
        if command.action == "undo":
            return self._undo(conn, command, barrier)
        if barrier.has_expired:
            return self._finish(conn, barrier, self._hold().release, "expired")
        if command.action == "do" and may_run:
            if command.kind == "compensable" and self.undo is None and self.hold is None:
                raise PermanentError("the saga may have to undo this step, and it has neither an undo nor a hold")
            return self._run(conn, barrier, command.data)
        if command.action == "confirm" and barrier.state == "held":
            return self._finish(conn, barrier, self._hold().confirm, "confirmed")
        if command.action == "confirm" and barrier.state == "pending":
            raise PermanentError("there is no hold to confirm")
        return barrier

    def _undo(self, conn: Connection, command: Command, barrier: Barrier) -> Barrier:
        if barrier.state == "pending" and command.ran:
            raise PermanentError("the step has run, but its barrier is gone: the database was restored or replaced")
        if barrier.state == "held":
            return self._finish(conn, barrier, self._hold().release, "undone")
        if barrier.state not in ("done", "confirmed"):
            return self._store(conn, barrier, "undone")
        if self.undo is None:
            raise PermanentError(f"the step is {barrier.state}, and it has no undo")
        return self._finish(conn, barrier, self.undo, "undone")

    def _hold(self) -> Hold:
        if self.hold is None:
            raise PermanentError("the step is held, and the participant has no hold")
        return self.hold

    def _run(self, conn: Connection, barrier: Barrier, sent: Data) -> Barrier:
        data = deepcopy(sent)
        try:
            with conn.transaction():  # a savepoint
                self.do(conn, barrier.id, data)
        except Reject as rejection:
            return self._store(conn, barrier, "rejected", reason=clip(rejection))
        except NotYet as wait:
            return self._store(conn, barrier, "pending", data=sent, due_in=wait.after)
        if len(encode(data).encode()) > MAX_DATA_BYTES:
            raise PermanentError(f"the changed data has more than {MAX_DATA_BYTES} bytes")
        if self.hold:
            return self._store(conn, barrier, "held", data=data, due_in=self.hold.duration)
        return self._store(conn, barrier, "done", data=data)

    def _finish(self, conn: Connection, barrier: Barrier, work: Work, state: str) -> Barrier:
        try:
            work(conn, barrier.id, barrier.data)
        except (Reject, NotYet):
            raise PermanentError("only the action may raise Reject or NotYet") from None
        return self._store(conn, barrier, state)

    def _fire(self, conn: Connection, barrier: Barrier) -> None:
        if barrier.state == "held":
            expired = self._finish(conn, barrier, self._hold().release, "expired")
            self._reply(conn, expired, barrier.started_at, None, barrier.data)
            return
        try:
            with conn.transaction():
                result = self._run(conn, barrier, barrier.data)
        except PermanentError as error:
            self._store(conn, barrier, "pending")
            self._send(conn, barrier.id, barrier.started_at, {"action": "do", "result": "failed", "reason": clip(error)})
        else:
            self._reply(conn, result, barrier.started_at, "do", barrier.data)

    def _postpone(self, conn: Connection, barrier: Barrier, error: Exception) -> None:
        log.warning("%s.%s: work that is due has failed with %s", self.saga, self.step, type(error).__name__)
        conn.execute(
            """UPDATE saga_barriers SET failures = failures + 1, due_at = clock_timestamp() + %s
            WHERE (saga, id, step) = (%s, %s, %s)""",
            (PAUSE_AFTER_FAILURE, self.saga, barrier.id, self.step),
        )

    def _store(
        self,
        conn: Connection,
        barrier: Barrier,
        state: str,
        *,
        reason: str = "",
        data: Data | None = None,
        due_in: timedelta | None = None,
    ) -> Barrier:
        data_text = barrier.data_text if data is None else encode(data)
        with conn.cursor(row_factory=class_row(Barrier)) as cursor:
            return cursor.execute(
                f"""UPDATE saga_barriers
                SET state = %s, reason = %s, data = %s, due_at = clock_timestamp() + %s::interval, failures = 0,
                    updated_at = CASE WHEN %s THEN updated_at ELSE now() END
                WHERE (saga, id, step) = (%s, %s, %s) RETURNING {BARRIER_COLUMNS}""",
                (state, reason, data_text, due_in, state == "pending", self.saga, barrier.id, self.step),
            ).fetchall()[0]

    def _reply(
        self, conn: Connection, barrier: Barrier, started: datetime | None, action: str | None, sent: Data, copied: Data | None = None
    ) -> None:
        if barrier.state == "pending":
            return
        reply: Data = {"result": barrier.state, **(copied or {})}
        if action:
            reply["action"] = action
        if barrier.reason:
            reply["reason"] = barrier.reason
        in_effect = action == "do" and barrier.state in ("done", "held")
        if in_effect and (changes := merge_patch(sent, barrier.data)):
            reply["changes"] = changes
            reply["lossless"] = True  # the action has edited the parsed JSON itself
        self._send(conn, barrier.id, started, reply)

    def _send(self, conn: Connection, saga_id: str, started: datetime | None, members: Data) -> None:
        reply = {"version": 1, "saga": self.saga, "id": saga_id, "step": self.step, **members}
        if started:
            reply["started"] = started.isoformat()
        conn.execute(
            "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES (%s, %s, %s, %s)",
            (self.saga, saga_id, f"{self.saga}.reply", encode(reply)),
        )


def delete_old_barriers(conn: Connection, keep: timedelta = timedelta(days=90)) -> None:
    """Deletes old barriers, and raises the horizons in the same statement. keep must be longer than the longest saga."""
    conn.execute(
        """WITH gone AS (
            DELETE FROM saga_barriers WHERE state <> 'held' AND started_at < now() - %(keep)s AND updated_at < now() - %(keep)s
            RETURNING saga, started_at)
        INSERT INTO saga_horizons AS h (saga, started_at) SELECT saga, max(started_at) FROM gone GROUP BY saga ORDER BY saga
        ON CONFLICT (saga) DO UPDATE SET started_at = greatest(h.started_at, excluded.started_at)""",
        {"keep": keep},
    )


def merge_patch(before: Data, after: Data) -> Data:
    """Returns the JSON merge patch (RFC 7396) that turns one object into another."""
    patch: Data = {name: None for name in before if name not in after}
    for name, value in after.items():
        old = before.get(name)
        if encode(old) == encode(value):  # for ==, True is 1
            continue
        both_objects = isinstance(old, dict) and isinstance(value, dict)
        patch[name] = merge_patch(before[name], value) if both_objects else value
    return patch


def decode(text: str | bytes) -> Any:
    return json.loads(text, parse_float=Decimal)


def encode(value: object) -> str:
    """Returns JSON with sorted names. json.dumps cannot write a Decimal as a number."""
    if isinstance(value, dict):
        members = sorted(f"{encode(str(name))}:{encode(inner)}" for name, inner in value.items())
        return "{" + ",".join(members) + "}"
    if isinstance(value, list | tuple):
        return "[" + ",".join(map(encode, value)) + "]"
    if isinstance(value, Decimal) and value.is_finite():
        return str(value)
    return json.dumps(value, ensure_ascii=False, allow_nan=False)


def parse_time(text: str) -> datetime:
    time = datetime.fromisoformat(text)
    if time.tzinfo is None:
        raise ValueError("the time has no zone")
    return time


def is_id(value: object) -> bool:
    if not isinstance(value, str) or "\0" in value:
        return False
    try:
        return 0 < len(value.encode()) <= MAX_ID_BYTES
    except UnicodeEncodeError:
        return False


def clip(reason: Exception) -> str:
    """Returns a text that Postgres can store."""
    return str(reason)[:MAX_REASON_CHARACTERS].replace("\0", "?").encode(errors="replace").decode()
