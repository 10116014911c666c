"""Runs an agent on a copy of a fixture. The caller provides private network and mount namespaces."""

import contextlib
import http.client
import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, TypeVar

# These are in agent.hcl, and the fixtures contain them.
PORT = 24646
CGROUP = "steadcompat.slice"

# The content and the name of the file in each volume.
SECRET = 'pässword "1"\nline two'
PHOTO = "naïve photo.txt"

WAIT_SECONDS = 90

T = TypeVar("T")


class CheckError(Exception):
    """The binary does not behave like the release."""


def until(what: str, probe: Callable[[], T | None]) -> T:
    """Polls until `probe` returns a true value. A refused connection or an absent item counts as false."""
    deadline = time.monotonic() + WAIT_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError, LookupError, TypeError):
            if found := probe():
                return found
        time.sleep(0.1)
    raise CheckError(f"timed out waiting until {what}")


class Agent:
    def __init__(self, binary: Path, top: Path, process: subprocess.Popen[bytes]) -> None:
        self.binary, self.top, self.process = binary, top, process

    def wait_until_ready(self) -> None:
        def is_ready() -> bool:
            if self.process.poll() is not None:
                raise CheckError(f"the agent exited with status {self.process.returncode}")
            return any(node["Status"] == "ready" for node in self.request("nodes")[1])

        until("the node is ready", is_ready)

    def request(self, path: str, body: object = None, token: str | None = None) -> tuple[int, Any]:
        """Returns the status and the decoded body. A relative path is below /v1. A request with a body is a PUT."""
        headers = {"X-Nomad-Token": token or (self.top / "data/server/management.token").read_text().strip()}
        url = path if path.startswith("/") else f"/v1/{path}"
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", PORT, timeout=WAIT_SECONDS)) as connection:
            if body is None:
                connection.request("GET", url, headers=headers)
            else:
                connection.request("PUT", url, json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode()
        try:
            return response.status, json.loads(text)
        except ValueError:
            return response.status, text

    def api(self, path: str, body: object = None) -> Any:
        status, response = self.request(path, body)
        if status != 200:
            raise CheckError(f"{path}: {status} {response}")
        return response

    def cli(self, *words: str, stdin: str = "", statuses: tuple[int, ...] = (0,)) -> str:
        env = {name: value for name, value in os.environ.items() if not name.startswith(("NOMAD_", "STEAD_"))}
        env["STEAD_ADDR"] = f"unix://{self.top}/data/api.sock"
        done = subprocess.run([self.binary, *words], input=stdin, capture_output=True, encoding="utf-8", env=env, check=False)
        if done.returncode not in statuses:
            raise CheckError(f"{' '.join(words)}: exit status {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout

    def photo(self, prefix: str) -> Path:
        """Returns the fixture's file in the volume whose name starts with `prefix`."""

        def host_path() -> Any:
            ids = [volume["ID"] for volume in self.api("volumes?type=host") if volume["Name"].startswith(prefix)]
            return self.api(f"volume/host/{ids[0]}")["HostPath"]

        return Path(until(f"{prefix} is ready", host_path), PHOTO)


def can_log_in(name: str, password: str) -> bool:
    """Submits the login form of the web UI as its script does."""
    base = f"http://127.0.0.1:{PORT}"
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())
    with browser.open(f"{base}/ui/login", timeout=WAIT_SECONDS) as page:
        token = re.findall(r'name="csrf-token" content="([^"]*)', page.read().decode())[0]
    form = urllib.parse.urlencode({"name": name, "password": password}).encode()
    request = urllib.request.Request(f"{base}/ui/login/password", form, {"x-stead-csrf": token, "Origin": base})
    try:
        with browser.open(request, timeout=WAIT_SECONDS) as response:
            return "location" in json.load(response)
    except urllib.error.HTTPError:
        return False


@contextlib.contextmanager
def running_agent(binary: Path, top: Path, archive: Path | None = None) -> Iterator[Agent]:
    """Starts an agent in a new directory that is mounted at `top` and has the contents of `archive`."""
    with contextlib.ExitStack() as undo:
        home = undo.enter_context(tempfile.TemporaryDirectory(prefix="compat-"))
        os.chmod(home, 0o755)
        top.mkdir(exist_ok=True)
        subprocess.run(["mount", "--bind", home, top], check=True)
        undo.callback(unmount, top)
        (top / "photos").mkdir()
        config = Path(__file__).with_name("agent.hcl").read_text(encoding="utf-8")
        (top / "agent.hcl").write_text(config.replace("TOP", str(top)), encoding="utf-8")
        if archive:
            subprocess.run(["tar", "--xattrs", "--xattrs-include=*", "--numeric-owner", "-C", top, "-xpf", archive], check=True)
            # Since 0.3.0, a node records the disk of its volumes, and this copy is on another one.
            (top / ".stead-new-disk").touch()
        undo.callback(kill_tasks)
        process = subprocess.Popen([binary, "agent", "-config", top / "agent.hcl"], stdin=subprocess.DEVNULL)
        undo.callback(stop, process)
        agent = Agent(binary, top, process)
        agent.wait_until_ready()
        yield agent


def stop(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    try:
        process.wait(WAIT_SECONDS)
    finally:
        process.kill()


def cgroups() -> list[Path]:
    """Returns the fixture's cgroups, children first."""
    root = Path("/sys/fs/cgroup")
    tops = [*root.glob(CGROUP), *root.glob(f"*/{CGROUP}")]
    return [Path(path) for top in tops for path, _, _ in os.walk(top, topdown=False)]


def task_pids() -> set[int]:
    pids: set[int] = set()
    for group in cgroups():
        with contextlib.suppress(OSError):
            pids.update(map(int, (group / "cgroup.procs").read_text().split()))
    return pids


def kill_tasks() -> None:
    """Kills the tasks and daemons in the fixture's cgroup, as a power cut would, and removes the cgroup."""
    groups, pids = cgroups(), task_pids()
    # Stopping all processes first keeps a shim from reacting to the exit of its task.
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)
    for group in groups:
        remove_cgroup(group)


def remove_cgroup(group: Path) -> None:
    def remove() -> bool:
        with contextlib.suppress(FileNotFoundError):
            group.rmdir()
        return True

    until(f"{group} is removed", remove)


def unmount(top: Path) -> None:
    """Detaches `top` with the mounts below it, and empties this namespace's runtime directories."""
    points = [line.split()[1] for line in Path("/proc/self/mounts").read_text().splitlines()]
    for point in sorted(points, reverse=True):
        if point.startswith("/run/stead"):
            subprocess.run(["umount", "--lazy", point], stderr=subprocess.DEVNULL, check=False)
    subprocess.run(["umount", "--lazy", top], check=True)
    for runtime in Path("/run").glob("stead*"):
        shutil.rmtree(runtime, ignore_errors=True)
