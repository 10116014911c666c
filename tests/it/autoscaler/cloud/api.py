#!/usr/bin/python3
"""Stand-in for the Hetzner Cloud API: api.py OPENAPI_FILE TOKEN. Runs on a simulated host, on port 8080.

A server with the image `debian-12` boots as a simulated host; any other never does. The type `sold-out` is unavailable.
The description lacks the lookups in COLLECTIONS, so those are not validated. Besides the API, it serves:

  GET  /fake/report    the created and deleted servers, and every violation of the description
  GET  /fake/stead     a script that stands for the download of the binary
  POST /fake/lose      the next creation gets no response, and its server is missing from the next lookup by name
  POST /fake/shutdown  destroys the hosts
"""

import json
import re
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

from machine import HOME, Machine, create_bridge
from spec import Spec

SPEC = Spec(Path(sys.argv[1]))
TOKEN = sys.argv[2]
MAX_USER_DATA_BYTES = 32 * 1024
# Fewer than a client requests, so that it must follow the pages.
PAGE_SIZE = 1
LOCATION = SPEC.sample("location", name="fsn1")
COLLECTIONS = {
    "locations": [LOCATION],
    "server_types": [SPEC.sample("server_type", id=id_, name=name) for id_, name in [(1, "cx23"), (2, "sold-out")]],
    "images": [SPEC.sample("image", id=id_, name=name) for id_, name in [(1, "debian-12"), (2, "empty")]],
    "networks": [{"id": 11, "name": "lan"}],
    "firewalls": [{"id": 12, "name": "closed"}],
    "placement_groups": [{"id": 13, "name": "spread"}],
}

Response = tuple[int, Any]


def error(status: int, code: str, message: str) -> Response:
    return status, {"error": {"code": code, "message": message, "details": {}}}


def find(kind: str, key: Any) -> dict[str, Any] | None:
    return next((item for item in COLLECTIONS[kind] if str(key) in (str(item["id"]), item["name"])), None)


def page(kind: str, items: list[Any], query: dict[str, list[str]]) -> Response:
    items = [item for item in items if item["name"] in query.get("name", [item["name"]])]
    number = max(int(query.get("page", ["1"])[0]), 1)
    following = number + 1 if number * PAGE_SIZE < len(items) else None
    pagination = SPEC.sample("pagination", page=number, per_page=PAGE_SIZE, next_page=following)
    return 200, {kind: items[(number - 1) * PAGE_SIZE : number * PAGE_SIZE], "meta": {"pagination": pagination}}


def action(id_: int) -> dict[str, Any]:
    return SPEC.sample("action", id=id_, status="success", progress=100)


class Project:
    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.servers: dict[int, dict[str, Any]] = {}
        self.machines: dict[int, Machine] = {}
        self.deletions: list[threading.Thread] = []
        self.created: list[Any] = []
        self.deleted: list[str] = []
        self.violations: list[str] = []
        self.duplicates = 0
        self.loses_next = False
        self.hidden: str | None = None

    def route(self, method: str, path: str, query: dict[str, list[str]], body: Any) -> Response | None:
        match method, path.split("/")[1:]:
            case "GET", [kind] if kind in COLLECTIONS:
                return page(kind, COLLECTIONS[kind], query)
            case "GET", ["actions"]:
                return 200, {"actions": [action(int(id_)) for id_ in query["id"]]}
            case "GET", ["actions", id_]:
                return 200, {"action": action(int(id_))}
            case "GET", ["servers"]:
                return self.list_servers(query)
            case "POST", ["servers"]:
                return self.create(body)
            case "GET", ["servers", id_] if int(id_) in self.servers:
                return 200, {"server": self.servers[int(id_)]}
            case "DELETE", ["servers", id_] if int(id_) in self.servers:
                return self.delete(self.servers[int(id_)])
        return error(404, "not_found", "not found")

    def list_servers(self, query: dict[str, list[str]]) -> Response:
        servers = list(self.servers.values())
        if query.get("name") == [self.hidden]:
            self.hidden, servers = None, []
        for term in filter(None, query.get("label_selector", [""])[0].split(",")):
            key, _, value = term.partition("=")
            servers = [server for server in servers if server["labels"].get(key) == value]
        return page("servers", servers, query)

    def create(self, request: dict[str, Any]) -> Response | None:
        name, user_data = request["name"], request.get("user_data", "")
        kind, image = find("server_types", request["server_type"]), find("images", request["image"])
        references = [kind, image, find("locations", request.get("location", "fsn1"))]
        references += [find("networks", id_) for id_ in request.get("networks", [])]
        references += [find("firewalls", one["firewall"]) for one in request.get("firewalls", [])]
        is_host_name = re.fullmatch(r"[a-zA-Z0-9]([-a-zA-Z0-9]{0,61}[a-zA-Z0-9])?", name)
        if not (all(references) and is_host_name) or len(user_data.encode()) > MAX_USER_DATA_BYTES:
            return error(422, "invalid_input", "invalid input")
        if any(server["name"] == name for server in self.servers.values()):
            self.duplicates += 1
            return error(409, "uniqueness_error", "server name is already used")
        if kind["name"] == "sold-out":
            return error(412, "resource_unavailable", "the server type is unavailable")
        id_ = 100 + len(self.created)
        address = f"10.0.0.{id_}"
        self.created.append(request)
        self.servers[id_] = SPEC.sample(
            "server",
            id=id_,
            name=name,
            status="running",
            labels=request.get("labels", {}),
            location=LOCATION,
            server_type=kind,
            image=image,
            public_net=SPEC.sample("server_public_net", ipv4=SPEC.sample("ipv4", ip=address)),
        )
        if image["name"] == "debian-12":
            self.machines[id_] = Machine(name, address, user_data)
        if self.loses_next:
            self.loses_next, self.hidden = False, name
            return None
        created = {"server": self.servers[id_], "action": action(id_), "next_actions": []}
        return 201, {**created, "root_password": "ROOT-PASSWORD"}

    def delete(self, server: dict[str, Any]) -> Response:
        if server["status"] == "deleting":
            return error(423, "locked", "the server is locked")
        server["status"] = "deleting"
        self.deleted.append(server["name"])
        self.deletions.append(threading.Thread(target=self.destroy, args=(server["id"],)))
        self.deletions[-1].start()
        return 200, {"action": action(server["id"])}

    def destroy(self, id_: int) -> None:
        machine = self.machines.pop(id_, None)
        if machine:
            machine.disconnect()
        with self.lock:
            self.servers.pop(id_, None)
        if machine:
            machine.destroy()

    def control(self, name: str) -> Any:
        if name == "lose":
            self.loses_next = True
        elif name == "shutdown":
            while self.machines:
                self.machines.popitem()[1].destroy()
            for deletion in self.deletions:
                deletion.join()
        return {key: getattr(self, key) for key in ("created", "deleted", "duplicates", "violations")}


PROJECT = Project()


class Handler(BaseHTTPRequestHandler):
    def serve(self) -> None:
        url = urlsplit(self.path)
        text = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if url.path == "/fake/stead":
            self.send(200, (HOME / "download").read_bytes())
        elif url.path.startswith("/fake/"):
            self.send(200, json.dumps(PROJECT.control(url.path.removeprefix("/fake/"))).encode())
        elif response := self.call(url.path.removeprefix("/v1"), parse_qs(url.query), json.loads(text or "null")):
            self.send(response[0], json.dumps(response[1]).encode())
        else:
            # Returns when the client has disconnected.
            self.rfile.read()

    def call(self, path: str, query: dict[str, list[str]], body: Any) -> Response | None:
        if self.headers.get("Authorization") != f"Bearer {TOKEN}":
            return error(401, "unauthorized", "unable to authenticate")
        if "hcloud-cli" in self.headers.get("User-Agent", ""):
            # Hetzner's own client departs from the description in two ways.
            if path == "/actions":
                query.pop("page", None)
            if body:
                body["image"] = str(body["image"])
        operation = SPEC.operation(self.command, path)
        if operation:
            problems = SPEC.request_errors(operation, query, body)
        else:
            problems = [] if path[1:] in COLLECTIONS else ["unknown operation"]
        with PROJECT.lock:
            if problems:
                response = error(422, "invalid_input", "; ".join(problems))
            else:
                response = PROJECT.route(self.command, path, query, body)
            if operation and response:
                problems += SPEC.response_errors(operation, *response)
            PROJECT.violations += [f"{self.command} {self.path}: {problem}" for problem in problems]
        return response

    def send(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *arguments: Any) -> None:
        if not self.path.startswith("/fake/"):
            super().log_message(*arguments)

    do_GET = do_POST = do_PUT = do_DELETE = serve  # noqa: N815


if __name__ == "__main__":
    create_bridge()
    ThreadingHTTPServer(("", 8080), Handler).serve_forever()
