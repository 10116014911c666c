#!/usr/bin/python3
"""Stand-in for the Hetzner Cloud API: api.py OPENAPI_FILE TOKEN. Runs on a simulated host, on port 8080.

A server with the image `debian-12` boots as a simulated host; any other never does. The type `sold-out` is unavailable.
The description lacks the routes in UNDESCRIBED, so those are not validated. TOKEN-read-only is a second token. Besides
the API, and Cloudflare's under /cloudflare, it serves under /fake:

  report             the created and deleted servers, and every violation of the description
  stead              a script that stands for the download of the binary
  lose               the next creation gets no response, and its server is missing from the next lookup by name
  fail/COMMAND       the actions with this command fail, and no others
  remaining/COUNT    sets the requests that the rate limit has left
  unplug/NAME        disconnects a server
  adopt/NAME/NUMBER  lists the existing host 10.0.0.NUMBER as a server
  alert              a webhook, whose bodies are in the report
  shutdown           destroys the hosts
"""

import json
import re
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

from actions import Actions, RateLimit, Response, error, invalid
from machine import HOME, Machine, configure, create_bridge
from spec import Spec
from zones import CloudflareZone, HetznerZone

SPEC = Spec(Path(sys.argv[1]))
# hcloud-go sends the IDs of keys as numbers.
SPEC.document["components"]["schemas"]["create_server_request"]["properties"]["ssh_keys"]["items"] = {}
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
    "ssh_keys": [{"id": 14, "name": "laptop"}, {"id": 15, "name": "desktop"}],
    "floating_ips": [
        {"id": id_, "name": kind, "type": kind, "ip": ip, "server": None, "blocked": False, "home_location": LOCATION}
        for id_, kind, ip in [(16, "ipv4", "203.0.113.7"), (17, "ipv6", "2001:db8:f::/64")]
    ],
}
UNDESCRIBED = re.compile(rf"/({'|'.join(COLLECTIONS)}|floating_ips/.*|zones/.*/(rrsets|change_ttl))")


def find(kind: str, key: Any) -> dict[str, Any] | None:
    return next((item for item in COLLECTIONS[kind] if str(key) in (str(item["id"]), item["name"])), None)


def page(kind: str, items: list[Any], query: dict[str, list[str]]) -> Response:
    items = [item for item in items if item["name"] in query.get("name", [item["name"]])]
    number = max(int(query.get("page", ["1"])[0]), 1)
    following = number + 1 if number * PAGE_SIZE < len(items) else None
    pagination = SPEC.sample("pagination", page=number, per_page=PAGE_SIZE, next_page=following)
    pagination.update(last_page=max(-(-len(items) // PAGE_SIZE), 1), total_entries=len(items))
    return 200, {kind: items[(number - 1) * PAGE_SIZE : number * PAGE_SIZE], "meta": {"pagination": pagination}}


def is_label(key: str, value: str) -> bool:
    word = r"[a-zA-Z0-9]([-_.a-zA-Z0-9]{0,61}[a-zA-Z0-9])?"
    return bool(re.fullmatch(rf"(?!hetzner\.cloud/)([-.a-z0-9]+/)?{word}=({word})?", f"{key}={value}"))


def invalid_field(request: dict[str, Any]) -> str | None:
    # A string is the name of a key, and a number its ID.
    keys = [value for key in COLLECTIONS["ssh_keys"] for value in (key["id"], key["name"])]
    checks = {
        "name": re.fullmatch(r"[a-zA-Z0-9]([-a-zA-Z0-9]{0,61}[a-zA-Z0-9])?", request["name"]),
        "server_type": find("server_types", request["server_type"]),
        "image": find("images", request["image"]),
        "location": find("locations", request.get("location", "fsn1")),
        "datacenter": "datacenter" not in request,
        "placement_group": find("placement_groups", request.get("placement_group", "spread")),
        "networks": all(find("networks", id_) for id_ in request.get("networks", [])),
        "firewalls": all(find("firewalls", one["firewall"]) for one in request.get("firewalls", [])),
        "ssh_keys": all(key in keys for key in request.get("ssh_keys", [])),
        "labels": all(is_label(*label) for label in request.get("labels", {}).items()),
        "user_data": len(request.get("user_data", "").encode()) <= MAX_USER_DATA_BYTES,
    }
    return next((field for field, is_valid in checks.items() if not is_valid), None)


class Project:
    def __init__(self) -> None:
        self.actions, self.limit = Actions(SPEC), RateLimit()
        self.zone, self.cloudflare = HetznerZone(self.actions), CloudflareZone()
        self.alerts: list[str] = []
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
                return 200, {"actions": [self.actions.all[int(id_)] for id_ in query["id"]]}
            case "GET", ["actions", id_] if int(id_) in self.actions.all:
                return 200, {"action": self.actions.all[int(id_)]}
            case "GET", ["servers"]:
                return self.list_servers(query)
            case "POST", ["servers"]:
                return self.create(body)
            case "GET", ["servers", id_] if int(id_) in self.servers:
                return 200, {"server": self.servers[int(id_)]}
            case "DELETE", ["servers", id_] if int(id_) in self.servers:
                return self.delete(self.servers[int(id_)])
        return self.route_addresses(method, path, query, body)

    def route_addresses(self, method: str, path: str, query: dict[str, list[str]], body: Any) -> Response:
        match method, path.split("/")[1:]:
            case "PUT", ["floating_ips", id_] if ip := find("floating_ips", id_):
                ip["name"] = body["name"]
                return 200, {"floating_ip": ip}
            case "POST", ["floating_ips", id_, "actions", "assign"] if ip := find("floating_ips", id_):
                return self.assign(ip, body)
            case "GET", ["zones", "example.org", "rrsets"]:
                return page("rrsets", list(self.zone.sets.values()), query)
            case "POST", ["zones", "example.org", "rrsets", name, kind, "actions", verb]:
                return self.zone.change(name, kind, verb, body)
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
        if field := invalid_field(request):
            return invalid(field, "is not valid")
        if any(server["name"] == name for server in self.servers.values()):
            self.duplicates += 1
            return error(409, "uniqueness_error", "server name is already used")
        if kind["name"] == "sold-out":
            return error(412, "resource_unavailable", "the server type is unavailable")
        id_ = 100 + len(self.created)
        self.created.append(request)
        server = self.add(id_, name, status="initializing", labels=request.get("labels", {}), image=image)

        def boot() -> None:
            server["status"] = "running"
            if image["name"] == "debian-12":
                self.machines[id_] = Machine(name, f"10.0.0.{id_}", user_data)

        _, started = self.actions.start("create_server", name, boot, lambda: self.servers.pop(id_))
        if self.loses_next:
            self.loses_next, self.hidden = False, name
            return None
        return 201, {**started, "server": server, "next_actions": [], "root_password": "ROOT-PASSWORD"}

    def add(self, id_: int, name: str, **values: Any) -> dict[str, Any]:
        ipv4, ipv6 = SPEC.sample("ipv4", ip=f"10.0.0.{id_}"), SPEC.sample("ipv6", ip=f"2001:db8:{id_}::/64")
        values["public_net"] = SPEC.sample("server_public_net", ipv4=ipv4, ipv6=ipv6)
        values["server_type"] = find("server_types", "cx23")
        self.servers[id_] = SPEC.sample("server", id=id_, name=name, location=LOCATION, **values)
        return self.servers[id_]

    def delete(self, server: dict[str, Any]) -> Response:
        if server["name"] in self.actions.locked:
            return error(423, "locked", "the server is locked")
        server["status"] = "deleting"
        ends = (lambda: self.destroy(server["id"]), lambda: server.update(status="running"))
        return 200, self.actions.start("delete_server", server["name"], *ends)[1]

    def destroy(self, id_: int) -> None:
        self.deleted.append(self.servers.pop(id_)["name"])
        if machine := self.machines.pop(id_, None):
            machine.disconnect()
            self.deletions.append(threading.Thread(target=machine.destroy))
            self.deletions[-1].start()

    def assign(self, ip: dict[str, Any], body: dict[str, Any]) -> Response:
        if list(body) != ["server"] or body["server"] not in self.servers:
            return invalid("server", "is not valid")

        def apply() -> None:
            ip["server"] = body["server"]
            if ip["type"] == "ipv4":
                configure(f"ip route replace {ip['ip']} via 10.0.0.{ip['server']}")

        return self.actions.start("assign_floating_ip", ip["ip"], apply)

    def control(self, path: str, body: str) -> Any:
        match path.split("/"):
            case ["lose"]:
                self.loses_next = True
            case ["fail", command]:
                self.actions.failing = {command}
            case ["remaining", count]:
                self.limit.set_remaining(int(count))
            case ["unplug", name]:
                next(one for one in self.machines.values() if one.directory.name == name).disconnect()
            case ["adopt", name, number]:
                self.add(int(number), name, status="running")
            case ["alert"]:
                self.alerts.append(body)
            case ["shutdown"]:
                self.shut_down()
        report = {key: getattr(self, key) for key in ("created", "deleted", "duplicates", "violations", "alerts")}
        return {**report, "refused": self.limit.refused}

    def shut_down(self) -> None:
        self.actions.failing = {"create_server"}
        for timer in list(self.actions.timers):
            timer.join()
        while self.machines:
            self.machines.popitem()[1].destroy()
        for deletion in self.deletions:
            deletion.join()


PROJECT = Project()


class Handler(BaseHTTPRequestHandler):
    def serve(self) -> None:
        url = urlsplit(self.path)
        text = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if url.path == "/fake/stead":
            self.send(200, (HOME / "download").read_bytes())
        elif url.path.startswith("/fake/"):
            self.send(200, json.dumps(PROJECT.control(url.path.removeprefix("/fake/"), text.decode())).encode())
        elif response := self.call(url.path.removeprefix("/v1"), parse_qs(url.query), json.loads(text or "null")):
            self.send(response[0], json.dumps(response[1]).encode())
        else:
            # Returns when the client has disconnected.
            self.rfile.read()

    def refusal(self) -> Response | None:
        token = self.headers.get("Authorization", "")
        if token.removesuffix("-read-only") != f"Bearer {TOKEN}":
            return error(401, "unauthorized", "unable to authenticate")
        if token.endswith("-read-only") and self.command != "GET":
            return error(401, "token_readonly", "the token is only allowed to perform GET requests")
        return None if PROJECT.limit.take() else error(429, "rate_limit_exceeded", "limit of requests reached")

    def call(self, path: str, query: dict[str, list[str]], body: Any) -> Response | None:
        with PROJECT.actions.lock:
            if refusal := self.refusal():
                return refusal
            if path.startswith("/cloudflare/"):
                return PROJECT.cloudflare.route(self.command, path, query, body)
        if "hcloud-cli" in self.headers.get("User-Agent", ""):
            # Hetzner's own client departs from the description in two ways.
            if path == "/actions":
                query.pop("page", None)
            if body and "image" in body:
                body["image"] = str(body["image"])
        operation = SPEC.operation(self.command, path)
        if operation:
            problems = SPEC.request_errors(operation, query, body)
        else:
            problems = [] if UNDESCRIBED.fullmatch(path) else ["unknown operation"]
        with PROJECT.actions.lock:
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
        for name, value in PROJECT.limit.headers().items():
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *arguments: Any) -> None:
        if not self.path.startswith("/fake/"):
            super().log_message(*arguments)

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = serve  # noqa: N815


if __name__ == "__main__":
    create_bridge()
    ThreadingHTTPServer(("", 8080), Handler).serve_forever()
