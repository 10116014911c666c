"""Checks requests and responses against Hetzner's OpenAPI description."""

import json
import re
from pathlib import Path
from typing import Any

from jsonschema import Draft4Validator


class Spec:
    def __init__(self, path: Path) -> None:
        self.document = json.loads(path.read_text())

    def schema(self, node: Any) -> Any:
        """Converts to JSON Schema: inlines references, and rejects properties that the description lacks."""
        if not isinstance(node, dict):
            return node
        if "$ref" in node:
            return self.schema(self.document["components"]["schemas"][node["$ref"].rsplit("/", 1)[1]])
        result = {**node, **(self.schema(node["allOf"][0]) if "allOf" in node else {})}
        result.pop("allOf", None)
        if "properties" in node:
            result["properties"] = {name: self.schema(part) for name, part in node["properties"].items()}
            result["additionalProperties"] = False
        if "items" in node:
            result["items"] = self.schema(node["items"])
        if node.get("nullable"):
            result["type"] = [result["type"], "null"]
        return result

    def sample(self, name: str, /, **values: Any) -> dict[str, Any]:
        """Returns the smallest valid object of a component, with `values`."""
        return {**smallest(self.schema({"$ref": f"/{name}"})), **values}

    def operation(self, method: str, path: str) -> dict[str, Any] | None:
        for template, operations in self.document["paths"].items():
            if re.fullmatch(re.sub(r"\{\w+\}", "[^/]+", template.replace("{id}", r"\d+")), path):
                return operations.get(method.lower())
        return None

    def errors(self, schema: Any, value: Any) -> list[str]:
        found = Draft4Validator(self.schema(schema)).iter_errors(value)
        return [f"{'/'.join(map(str, error.path))}: {error.message}" for error in found]

    def request_errors(self, operation: dict[str, Any], query: dict[str, list[str]], body: Any) -> list[str]:
        known = {one["name"]: one for one in operation.get("parameters", []) if one["in"] == "query"}
        errors = [f"unknown parameter {name}" for name in query if name not in known]
        for name, parameter in known.items():
            schema = parameter["schema"]
            if name in query:
                is_integer = schema.get("items", schema)["type"] == "integer"
                values = [int(text) if is_integer and text.isdigit() else text for text in query[name]]
                errors += self.errors(schema, values if schema["type"] == "array" else values[0])
            elif parameter["required"]:
                errors.append(f"missing parameter {name}")
        if "requestBody" in operation:
            return errors + self.errors(operation["requestBody"]["content"]["application/json"]["schema"], body)
        return errors + ([] if body is None else ["unexpected body"])

    def response_errors(self, operation: dict[str, Any], status: int, body: Any) -> list[str]:
        response = operation["responses"].get(str(status)) or operation["responses"][f"{status // 100}xx"]
        return self.errors(response["content"]["application/json"]["schema"], body)


def smallest(schema: dict[str, Any]) -> Any:
    if isinstance(schema["type"], list):
        return None
    if "enum" in schema:
        return schema["enum"][0]
    if schema["type"] == "object":
        return {name: smallest(schema["properties"][name]) for name in schema.get("required", [])}
    if schema.get("format") == "date-time":
        return "2026-01-01T00:00:00Z"
    return {"array": [], "boolean": False, "string": "1"}.get(schema["type"], 1)
