"""Continues the work that a release has left in changes.tar.xz.

diary   Updated from 1.0 to 1.1 with a snapshot, from a registry that needs the stored login
vpn     Has a grant, an encrypted literal password, and a fixed address in a created network
held    Has a commit that waits for its confirmation
films   Restored by replacing only its changed files
sticky  Has a sticky disk in the backup
shelf   Is down, and has lost most of its files since a backup that is therefore kept
"""

import json
import re
from collections.abc import Iterator
from pathlib import Path

from agent import SECRET, Agent, task_pids, until
from origins import REGISTRY_PORT

PASSWORD = "made-up-literal-password"
CAP_NET_ADMIN = 1 << 12

# Statements, each with whether it holds.
Claims = Iterator[tuple[str, bool]]


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace")


def process_of(app: str) -> Path:
    """Waits for the container that has APP=`app`, and returns its directory in /proc."""

    def is_app(process: Path) -> bool:
        return read(process / "cmdline") == "/say\0" and f"APP={app}" in read(process / "environ").split("\0")

    return until(f"{app} runs", lambda: next(filter(is_app, (Path(f"/proc/{pid}") for pid in task_pids())), None))


def diary(agent: Agent) -> Claims:
    def is_at(tag: str) -> bool:
        return read(process_of("diary") / "root/say").endswith(tag) and read(agent.photo("diary_files")) == f"written by {tag}"

    registry = f"127.0.0.1:{REGISTRY_PORT}"
    yield "the registry login is listed", registry in agent.cli("image", "login")
    agent.cli("image", "pull", f"{registry}/diary:unpulled")
    yield "diary runs its update", is_at("1.1")
    agent.cli("app", "undo", "-yes", "diary")
    yield "the undo returns the code and the data of diary", is_at("1.0")


def vpn(agent: Agent) -> Claims:
    process = process_of("vpn")
    capabilities = int(re.findall(r"CapEff:\s*(\w+)", read(process / "status"))[0], 16)
    yield "vpn has its capability", bool(capabilities & CAP_NET_ADMIN)
    yield "vpn has its password", f"DB_PASSWORD={PASSWORD}\0" in read(process / "environ")
    yield "the job of vpn hides the password", PASSWORD not in json.dumps(agent.api("job/vpn"))
    yield "the network is listed", "10.77.0.0/24" in agent.cli("compose", "network", "ls")
    yield "vpn has its address", "10.77.0.9" in read(process / "net/fib_trie")
    agent.cli("compose", "-f", f"{agent.top}/apps/vpn/compose.yaml", "up")
    yield "the same file does not replace vpn", process_of("vpn") == process


def held(agent: Agent) -> Claims:
    process = process_of("held")
    agent.cli("git", "deploy", "held", statuses=(1, 2))
    yield "the commit is still held", process_of("held") == process
    agent.cli("git", "deploy", "-yes", "held")
    process_of("confirmed")


def films(agent: Agent) -> Claims:
    agent.cli("app", "undo", "-yes", "films")
    photo = agent.photo("films_files")
    yield "the undo of the restore returns the changed file", read(photo) == "before the restore"
    yield "the undo of the restore keeps the other file", read(Path(f"{photo}.film")) == "film\n" * (2 << 20)


def sticky(agent: Agent) -> Claims:
    def note() -> Path | None:
        for alloc in agent.api("job/sticky/allocations"):
            if (alloc["ClientStatus"], alloc["DesiredStatus"]) == ("running", "run"):
                return agent.top / f"data/alloc/{alloc['ID']}/alloc/data/note"
        return None

    until("sticky runs", note).write_text("changed", encoding="utf-8")
    agent.cli("job", "stop", "sticky")
    agent.cli("backup", "restore", "-yes", "-job", "sticky")
    yield "the sticky disk is restored", read(until("sticky runs again", note)) == SECRET


def shelf(agent: Agent, before_loss: str) -> Claims:
    books = agent.top / "apps/shelf/books"
    agent.cli("backup", "prune", "-now")
    yield "the backup from before the loss is kept", "29" in agent.cli("backup", "ls", "-backup", before_loss, str(books)).split()
    (books / "later").write_text("a book", encoding="utf-8")
    agent.cli("backup", "run")
    yield "the folder of shelf is saved while it is down", "later" in agent.cli("backup", "ls", str(books)).split()
    agent.cli("compose", "-f", str(books.with_name("compose.yaml")), "up", "-no-wait")
    yield "shelf has kept its domain", "album.home.arpa" in agent.cli("app", "domain", "shelf")


def claims(agent: Agent, before_loss: str) -> Claims:
    """`before_loss` is the ID of the backup that has all files of shelf."""
    for app in (vpn, diary, held, films, sticky):
        yield from app(agent)
    yield from shelf(agent, before_loss)
