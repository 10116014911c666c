"""A cloud server: a simulated host (tests/it/docs/host.sh) on the bridge `lan`, which runs its user data."""

import email
import os
import shutil
import subprocess
import threading
from pathlib import Path

HOME = Path("/root")


def scripts(user_data: str) -> list[str]:
    """Returns the shell scripts of the user data, in the order in which cloud-init runs them."""
    if not user_data.startswith("Content-Type:"):
        return [user_data] if user_data.startswith("#!") else []
    parts = [part for part in email.message_from_string(user_data).walk() if not part.is_multipart()]
    named = {
        part.get_filename(f"part-{number:03}"): part.get_payload(decode=True).decode()
        for number, part in enumerate(parts, 1)
    }
    return [text for _, text in sorted(named.items()) if text.startswith("#!")]


def configure(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


def create_bridge() -> None:
    """Extends the LAN of this host. A fixed MAC address keeps the bridge from taking that of a port."""
    configure(
        """ip link add lan address 02:00:00:00:00:02 type bridge; ip link set lan up
        ip address flush dev eth0; ip link set eth0 master lan; ip address add 10.0.0.2/24 dev lan"""
    )


class Machine:
    def __init__(self, name: str, address: str, user_data: str) -> None:
        self.directory = HOME / "machines" / name
        (self.directory / "bin").mkdir(parents=True)
        os.link(HOME / ".cargo/bin/stead", self.directory / "bin/stead")
        shutil.copy("/usr/local/bin/systemctl", self.directory / "bin")
        namespaces = ["--mount", "--net", "--uts", "--pid", "--kill-child", "--mount-proc"]
        self.host = subprocess.Popen(
            ["unshare", *namespaces, "bash", HOME / "host.sh", name, self.directory, HOME],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        if self.host.stdout.readline() != b"ready\n":
            raise RuntimeError(f"failed to start {name}")
        link, pid = f"to{self.host.pid}", self.host.pid
        configure(f"ip link add {link} type veth peer name eth0 netns {pid}; ip link set {link} master lan up")
        self.run(
            f"ip link set lo up; ip link set eth0 up; ip address add {address}/24 dev eth0\n"
            "ip route add default via 10.0.0.254"
        )
        self.boot = threading.Thread(target=self.run_user_data, args=(user_data,))
        self.boot.start()

    def run_user_data(self, user_data: str) -> None:
        for number, text in enumerate(scripts(user_data)):
            path = self.directory / f"script-{number}"
            path.write_text(text)
            path.chmod(0o700)
            self.run(str(path))

    def run(self, script: str) -> None:
        pid = self.host.pid
        enter = ["nsenter", f"--target={pid}", "--net", "--mount", "--uts", f"--pid=/proc/{pid}/ns/pid_for_children"]
        with (self.directory / "agent.log").open("a") as log:
            subprocess.run([*enter, "sh", "-ec", script], stdin=subprocess.DEVNULL, stdout=log, stderr=log, check=False)

    def disconnect(self) -> None:
        configure(f"ip link set to{self.host.pid} down")

    def destroy(self) -> None:
        self.boot.join()
        # Cgroups outlive the namespaces, so stop the tasks properly.
        self.run("stead setup -remove -yes")
        self.host.communicate()
