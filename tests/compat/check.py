#!/usr/bin/env python3
"""Checks that a binary reads the data of a release, and still has its commands. Needs root.

    check.py BINARY DIRECTORY

The release wrote the files in DIRECTORY. They never change, and every secret in them is made up.

    data.tar.gz     A data directory with one object of each kind
    backup.snap     A snapshot of that state
    answers.json    API responses for that state. A response may gain fields, but may not lose or change one.
    cli.txt         Every command with its flags
    apps.tar.gz     Since 0.2.0: a data directory, a backup repository and a Compose project
    apps.json       Command output for that state
    panel.tar.gz    Since 0.3.0: a stored project with versions and a backup, a git repository, a user and a trash entry
    panel.json      Command output for that state
    changes.tar.xz  Since 0.4.0: apps with a history, which changes.py describes
    changes.json    Command output for that state
"""

import fcntl
import json
import os
import platform
import re
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import changes
from agent import PHOTO, SECRET, Agent, CheckError, can_log_in, running_agent, until
from origins import serving_origins

# The fixtures contain these paths. Backups skip volumes below /run, so the apps are elsewhere.
DATA_TOP = Path("/run/compat")
APPS_TOP = Path("/media")

PASSWORD = "a made-up pässword"
IMAGE_JOB = """job "later" {
  type = "batch"
  group "g" {
    task "t" {
      driver = "container"
      config { image = "compat:1" }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}"""


def differences(old: Any, new: Any, at: str) -> Iterator[str]:
    """Yields what `new` has lost or changed. Lists keep their length, and lists of keys may be in any order."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key, value in old.items():
            yield from differences(value, new[key], f"{at}.{key}") if key in new else [f"{at}.{key} is missing"]
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        if old and isinstance(old[0], dict) and (name := next((key for key in ("kid", "KeyID") if key in old[0]), None)):
            old, new = (sorted(side, key=lambda item: str(item.get(name))) for side in (old, new))
        for index, (before, after) in enumerate(zip(old, new, strict=True)):
            yield from differences(before, after, f"{at}[{index}]")
    elif old != new:
        yield f"{at} was {old!r:.200}, is {new!r:.200}"


def without(value: Any, keys: set[str]) -> Any:
    if isinstance(value, dict):
        return {key: without(inner, keys) for key, inner in value.items() if key not in keys}
    return [without(inner, keys) for inner in value] if isinstance(value, list) else value


def changing_fields(fixture: Any) -> dict[str, set[str]]:
    """Returns the fields that change when a deployment that was running in the fixture ends, by the path without its query."""
    fields = {}
    for entry in fixture["answers"]:
        if entry["path"].startswith("deployment/") and entry["answer"]["Status"] == "running":
            job = f"job/{entry['answer']['JobID']}"
            fields[entry["path"]] = {"Status", "StatusDescription", "PlacedAllocs", "HealthyAllocs", "RequireProgressBy"}
            fields[job] = fields[f"{job}/versions"] = {"Stable"}
    return fields


def compare_responses(agent: Agent, fixture: Any, *, has_node_data: bool) -> Iterator[str]:
    changing = changing_fields(fixture)
    for entry in fixture["answers"]:
        if entry["where"] == "both" or has_node_data:
            status, response = agent.request(entry["path"], token=entry["token"])
            yield from differences(entry["status"], status, f"the status of {entry['path']}")
            if status == entry["status"] == 200:
                expected = without(entry["answer"], changing.get(entry["path"].partition("?")[0], set()))
                yield from differences(expected, response, entry["path"])
    # Running the same job file after an upgrade must replace nothing.
    for namespace, name, text in fixture["jobs"]:
        if name != "stopped":
            job = json.loads(agent.cli("job", "run", "-output", "-", stdin=text))["Job"]
            plan = agent.api(f"job/{name}/plan?namespace={namespace}", {"Job": job, "Diff": True})
            yield from differences("None", plan["Diff"]["Type"], f"the plan of job {name}")


def can_run_images(fixture: Any) -> bool:
    return bool(fixture["machine"] == platform.machine())


def check_data(binary: Path, directory: Path, fixture: Any) -> Iterator[str]:
    with running_agent(binary, DATA_TOP, directory / "data.tar.gz") as agent:

        def has_restarted() -> bool:
            task = agent.api(f"allocation/{fixture['web']}")["TaskStates"]["t"]
            return bool(task["State"] == "running" and task["StartedAt"] != fixture["web_started"])

        until("web runs again in its allocation", has_restarted)
        yield from differences(SECRET, agent.api(f"client/fs/cat/{fixture['web']}?path=t/local/secret"), "the template of web")
        until("web is registered", lambda: agent.api("service/web"))
        yield from compare_responses(agent, fixture, has_node_data=True)
        if can_run_images(fixture):
            agent.cli("job", "run", "-detach", "-", stdin=IMAGE_JOB)
            until("the stored image has run", lambda: agent.api("job/later/allocations")[0]["ClientStatus"] == "complete")
            output = agent.cli("alloc", "logs", agent.api("job/later/allocations")[0]["ID"])
            yield from differences("compat\n", output, "the output of the stored image")


def check_snapshot(binary: Path, directory: Path, fixture: Any) -> Iterator[str]:
    with running_agent(binary, DATA_TOP) as agent:
        passphrase = agent.top / "passphrase"
        passphrase.write_text(fixture["passphrase"] + "\n", encoding="utf-8")
        agent.cli("operator", "snapshot", "restore", "-passphrase-file", str(passphrase), str(directory / "backup.snap"))
        agent.wait_until_ready()
        yield from compare_responses(agent, fixture, has_node_data=False)


def check_commands(binary: Path, directory: Path, _: Any) -> Iterator[str]:
    for line in (directory / "cli.txt").read_text(encoding="utf-8").splitlines():
        command, released = line.split(":")
        words = [*command.split()[1:], "--help"]
        done = subprocess.run([binary, *words], input="", capture_output=True, text=True, check=False)
        if done.returncode != 0:
            yield f"`{command}` is missing"
            continue
        # A flag that takes a value ends with `=`.
        options = re.findall(r"^ {2,6}(--?\w[\w-]*(?:, --?\w[\w-]*)*)( <)?", done.stdout + done.stderr, re.MULTILINE)
        flags = {"-" + name.lstrip("-") + ("=" if value else "") for names, value in options for name in names.split(", ")}
        yield from (f"`{command} {flag}` is missing" for flag in released.split() if flag not in flags)


def served_certificate() -> bytes | None:
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with socket.create_connection(("127.0.0.1", 443), 10) as plain, context.wrap_socket(plain, server_hostname="album.home.arpa") as tls:
        return tls.getpeercert(binary_form=True)


def check_apps(binary: Path, directory: Path, fixture: Any) -> Iterator[str]:
    if not (directory / "apps.json").exists() or not can_run_images(fixture):
        return
    apps = json.loads((directory / "apps.json").read_text(encoding="utf-8"))
    with running_agent(binary, APPS_TOP, directory / "apps.tar.gz") as agent:

        def is_running() -> bool:
            states = [(alloc["ClientStatus"], alloc["DesiredStatus"]) for alloc in agent.api("job/album/allocations")]
            return states.count(("running", "run")) == 2

        def photo() -> Path:
            until("both services run", is_running)
            return Path(agent.api(f"volume/host/{apps['volume']}")["HostPath"], PHOTO)

        yield from differences(SECRET, photo().read_text(encoding="utf-8"), "the file in the volume")
        until("the route has a certificate", served_certificate)
        yield from differences(apps["local_ca"], agent.cli("ingress", "ca"), "the local CA")

        project = APPS_TOP / "project"
        agent.cli("compose", "-project-directory", str(project), "-f", str(project / "compose.yaml"), "up", "-no-wait")
        yield from differences(SECRET, photo().read_text(encoding="utf-8"), "the file after `compose up`")

        photo().unlink()
        agent.cli("backup", "restore", "-yes", "-beside", "-volume", "album_photos")
        restored = until("the file is restored", lambda: next((APPS_TOP / "data/host_volumes").rglob(PHOTO), None))
        yield from differences(SECRET, restored.read_text(encoding="utf-8"), "the restored file")

        for words, output in apps["text"]:
            yield from differences(output, agent.cli(*words), " ".join(words))
        for words, output in apps["json"]:
            yield from differences(output, json.loads(agent.cli(*words)), " ".join(words))


def check_panel(binary: Path, directory: Path, fixture: Any) -> Iterator[str]:
    if not (directory / "panel.json").exists() or not can_run_images(fixture):
        return
    panel = json.loads((directory / "panel.json").read_text(encoding="utf-8"))
    with running_agent(binary, APPS_TOP, directory / "panel.tar.gz") as agent:

        def is_running(job: str) -> bool:
            return any(alloc["ClientStatus"] == "running" for alloc in agent.api(f"job/{job}/allocations"))

        def compare_file(prefix: str) -> Iterator[str]:
            return differences(SECRET, agent.photo(prefix).read_text(encoding="utf-8"), f"the file in {prefix}")

        until("both projects run", lambda: is_running("notes") and is_running("site"))
        yield from compare_file("notes_files")
        for words, output in panel["json"]:
            yield from differences(output, json.loads(agent.cli(*words)), " ".join(words))
        until("the route has a certificate", served_certificate)
        yield from differences([True, False], [can_log_in("anna", text) for text in (PASSWORD, "a wrong password")], "the logins")

        agent.cli("trash", "restore", "-yes", panel["trash"])
        yield from compare_file("gone_files")
        agent.cli("backup", "restore", "-yes", "-beside", "-volume", "notes_files")
        yield from compare_file("notes_files-restored")


def check_changes(binary: Path, directory: Path, fixture: Any) -> Iterator[str]:
    if not (directory / "changes.json").exists() or not can_run_images(fixture):
        return
    recorded = json.loads((directory / "changes.json").read_text(encoding="utf-8"))
    with serving_origins(APPS_TOP), running_agent(binary, APPS_TOP, directory / "changes.tar.xz") as agent:
        for app in ("diary", "vpn", "held"):
            changes.process_of(app)
        for words, output in recorded["json"]:
            yield from differences(output, json.loads(agent.cli(*words)), " ".join(words))
        yield from (f"expected that {claim}" for claim, holds in changes.claims(agent, recorded["before_loss"]) if not holds)


def isolate() -> None:
    """Runs this program again in a network with only loopback, and with an empty /run."""
    if os.environ.get("STEAD_COMPAT_PID") != str(os.getpid()):
        os.environ["STEAD_COMPAT_PID"] = str(os.getpid())
        os.execvp("unshare", ["unshare", "--net", "--mount", sys.executable, *sys.argv])
    # The fixtures contain the name of their cgroup, so only one check runs at a time.
    fcntl.flock(os.open(__file__, os.O_RDONLY), fcntl.LOCK_EX)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/run"], check=True)


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    binary, directory = (Path(argument).absolute() for argument in sys.argv[1:])
    fixture = json.loads((directory / "answers.json").read_text(encoding="utf-8"))
    isolate()
    faults = []
    for check in (check_data, check_snapshot, check_commands, check_apps, check_panel, check_changes):
        try:
            for fault in check(binary, directory, fixture):
                faults.append(f"{check.__name__}: {fault}")
        except (CheckError, OSError, subprocess.SubprocessError) as error:
            faults.append(f"{check.__name__}: {error}")
    if faults:
        sys.exit("\n".join(faults))
    print(f"the binary reads the data of {fixture['version']}")


if __name__ == "__main__":
    main()
