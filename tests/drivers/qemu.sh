# shellcheck shell=bash source-path=SCRIPTDIR disable=SC2016
# The qemu driver is off by default, obeys its lists, and shuts a guest down, also after an agent restart.
# shellcheck source=functions.sh
. "$HARNESS/../drivers/functions.sh"

mkdir images
x86_64-linux-gnu-as -o guest.o "$HARNESS/../drivers/guest.s"
x86_64-linux-gnu-objcopy -O binary -j .text guest.o guest.img
truncate -s 1M guest.img
cp guest.img 'images/a, b.img'
ln -s ../guest.img images/link.img
busybox httpd -p 127.0.0.1:8000
disk="image_path = \"$PWD/images/a, b.img\""$'\n'
task_dir() { echo "$WORK/data/alloc/$(alloc "$1" .ID)/t"; }
monitor() (
  cd "$(task_dir "$1")"
  python3 -c 'import socket, sys
monitor = socket.socket(socket.AF_UNIX)
monitor.connect("qm.sock")
monitor.sendall(sys.argv[1].encode() + b"\n")
reply = b""
while reply.count(b"(qemu)") < 2:
    reply += monitor.recv(4096)
print(reply.decode())' "$2"
)

lists="image_paths = [\"$PWD/images\"]"$'\nargs_allowlist = ["-smp"]\n'
configure $'plugin "qemu" {\nconfig {\n'"$lists"$'}\n}'
shows 'plugin "qemu": enabled' checked qemu "$disk"
configure $'plugin "qemu" {\nconfig {\nenabled = true\n'"$lists"$'}\n}'
eventually prints 'driver.qemu.version += [0-9]+\.[0-9.]+$' attributes
checked qemu "$disk"
shows args_allowlist checked qemu "$disk"'args = ["-hdb", "other.img"]'
shows image_paths checked qemu "image_path = \"$PWD/guest.img\""
shows 'does not exist' checked qemu 'image_path = "local/a.img"'
shows 'between 128 and' checked qemu "$disk" 'resources { memory = 64 }'
submit link qemu "image_path = \"$PWD/images/link.img\""
eventually prints image_paths events link
stop link

printf 'name = "safe"\ncapabilities { disabled_task_drivers = ["raw_exec"] }\n' >namespace.hcl
stead namespace apply namespace.hcl
shows 'task driver "qemu"' stead job run -detach -namespace safe link.hcl

submit vm qemu "$disk"'graceful_shutdown = true
guest_agent = true
args = ["-smp", 2]
port_map { ssh = 22 }' 'kill_timeout = "30s"' $'network {\nport "ssh" { static = 2222 }\n}'
eventually prints 'guest booted' logs vm
shows 'TCP.* 2222 +10.0.2.15 +22 ' monitor vm 'info usernet'
shows org.qemu.guest_agent.0 monitor vm 'info qtree'
test -S "$(task_dir vm)/qa.sock"
pid=$(pgrep qemu-system)
restart_agent KILL
eventually inside vm true
[ "$(pgrep qemu-system)" = "$pid" ]
is_restored vm 'images/a, b.img'
shows 'power button' grep -rah power "$WORK"/data/alloc/*/alloc/logs
eventually prints 'guest booted' logs vm
stop vm
shows 'Exit Code: 0' events vm

submit bridged qemu 'image_path = "${NOMAD_TASK_DIR}/guest.img"
drive_interface = "virtio"
machine_type = "q35"
port_map { ssh = 22 }' 'artifact { source = "http://127.0.0.1:8000/guest.img" }
kill_timeout = "30s"' $'network {\nmode = "bridge"\nport "ssh" { static = 2223 }\n}'
eventually prints 'guest booted' logs bridged
bash -c ': </dev/tcp/192.168.77.2/2223'
stop bridged
shows 'terminating on signal 2' stead alloc logs -stderr "$(alloc bridged .ID)"
