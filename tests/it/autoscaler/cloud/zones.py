"""Address records in the APIs of Hetzner (example.org) and Cloudflare (example.net). Changes go to Knot."""

import subprocess
from typing import Any

from actions import Actions, Response, error, invalid

MIN_TTL = 60
ZONE_TTL = 3600
AUTOMATIC_TTL = 1


def publish(name: str, kind: str, ttl: int, values: list[str]) -> None:
    changes = [f"delete {name}. {kind}", *(f"add {name}. {ttl} {kind} {value}" for value in values)]
    subprocess.run(["/root/dns.sh", "update", name[name.index("example") :], *changes], check=True)


class HetznerZone:
    def __init__(self, actions: Actions) -> None:
        self.actions = actions
        self.sets = {("@", "A"): {"name": "@", "type": "A", "ttl": ZONE_TTL, "records": [{"value": "10.0.0.1"}]}}

    def change(self, name: str, kind: str, verb: str, body: dict[str, Any]) -> Response:
        old = self.sets.get((name, kind))
        if not old and verb != "add_records":
            return error(404, "not_found", "RRSet not found")
        new = dict(old or {"name": name, "type": kind, "ttl": body.get("ttl"), "records": []})
        present = [record in new["records"] for record in body.get("records", [])]
        if verb == "add_records" and not any(present) and body.get("ttl", new["ttl"]) == new["ttl"]:
            new["records"] = new["records"] + body["records"]
        elif verb == "remove_records" and all(present):
            new["records"] = [record for record in new["records"] if record not in body["records"]]
        elif verb == "change_ttl" and body["ttl"] >= MIN_TTL:
            new["ttl"] = body["ttl"]
        else:
            return invalid("records", "conflicts with the RRSet")

        def apply() -> None:
            self.sets[name, kind] = new
            if not new["records"]:
                del self.sets[name, kind]
            values = [record["value"] for record in new["records"]]
            publish(f"{name}.example.org".removeprefix("@."), kind, new["ttl"] or ZONE_TTL, values)

        return self.actions.start(verb, f"{name}/{kind}", apply)


class CloudflareZone:
    def __init__(self) -> None:
        proxied = {"type": "A", "name": "app.example.net", "content": "10.0.0.1", "proxied": True}
        self.records = {"r0": {"id": "r0", "ttl": AUTOMATIC_TTL, **proxied}}

    def route(self, method: str, path: str, query: dict[str, list[str]], body: Any) -> Response:
        match method, path.split("/")[2:]:
            case "GET", ["zones"] if query == {"name": ["example.net"]}:
                result = [{"id": "z1"}]
            case "GET", ["zones", "z1", "dns_records"]:
                result = [record for record in self.records.values() if record["name"] in query["name"]]
            case "POST", ["zones", "z1", "dns_records"]:
                result = self.save({"id": f"r{len(self.records)}", "ttl": AUTOMATIC_TTL, **body})
            case "PATCH", ["zones", "z1", "dns_records", id_] if id_ in self.records:
                result = self.save({**self.records[id_], **body})
            case _:
                result = None
        if result is None:
            return 400, {"success": False, "errors": [{"code": 1004, "message": "DNS Validation Error"}]}
        return 200, {"success": True, "errors": [], "result": result}

    def save(self, record: dict[str, Any]) -> dict[str, Any] | None:
        if record["ttl"] != AUTOMATIC_TTL and (record["proxied"] or record["ttl"] < MIN_TTL):
            return None
        self.records[record["id"]] = record
        key = record["name"], record["type"]
        values = [one["content"] for one in self.records.values() if (one["name"], one["type"]) == key]
        publish(*key, record["ttl"], values)
        return record
