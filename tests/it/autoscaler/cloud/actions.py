"""The parts that all of Hetzner's routes share: errors, actions and the rate limit."""

import threading
import time
from collections.abc import Callable
from typing import Any

from spec import Spec

Response = tuple[int, Any]
ACTION_SECONDS = 0.7
REQUESTS_PER_HOUR = 3600


def error(status: int, code: str, message: str, **details: Any) -> Response:
    return status, {"error": {"code": code, "message": message, "details": details}}


def invalid(field: str, message: str) -> Response:
    return error(422, "invalid_input", "invalid input", fields=[{"name": field, "messages": [message]}])


class Actions:
    """A change takes effect when its action ends, and locks its resource until then."""

    def __init__(self, spec: Spec) -> None:
        self.spec = spec
        self.lock = threading.Lock()
        self.all: dict[int, dict[str, Any]] = {}
        self.locked: set[str] = set()
        self.failing: set[str] = set()
        self.timers: list[threading.Timer] = []

    def start(self, command: str, resource: str, apply: Callable[[], Any], undo: Callable[[], Any] = dict) -> Response:
        if resource in self.locked:
            return error(423, "locked", "there is already an action running for this resource")
        action = self.spec.sample("action", id=len(self.all) + 1, command=command, status="running", progress=0)
        self.all[action["id"]] = action
        self.locked.add(resource)
        fails = command in self.failing

        def end() -> None:
            with self.lock:
                (undo if fails else apply)()
                failure = {"code": "action_failed", "message": "Action failed"} if fails else None
                action.update(status="error" if fails else "success", progress=100, error=failure)
                self.locked.remove(resource)

        self.timers.append(threading.Timer(ACTION_SECONDS, end))
        self.timers[-1].start()
        return 201, {"action": dict(action)}


class RateLimit:
    """One request comes back each second."""

    def __init__(self) -> None:
        self.full_at = 0.0
        self.refused = 0

    def remaining(self) -> int:
        return int(REQUESTS_PER_HOUR - max(self.full_at - time.time(), 0))

    def set_remaining(self, count: int) -> None:
        self.full_at = time.time() + REQUESTS_PER_HOUR - count

    def take(self) -> bool:
        if self.remaining() < 1:
            self.refused += 1
            return False
        self.full_at = max(self.full_at, time.time()) + 1
        return True

    def headers(self) -> dict[str, int]:
        values = {"Limit": REQUESTS_PER_HOUR, "Remaining": max(self.remaining(), 0), "Reset": int(self.full_at)}
        return {f"RateLimit-{name}": value for name, value in values.items()}
