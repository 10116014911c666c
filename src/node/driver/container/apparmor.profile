# Default AppArmor profile of stead's containers.
#
# Namespaces, capabilities and seccomp do most of the isolation. This profile still protects the host's kernel
# interfaces when one of them fails. It includes no other file, so it loads on every distribution.
profile stead-default flags=(attach_disconnected,mediate_deleted) {
  file,
  capability,
  network,
  unix,
  dbus,
  umount,

  # Other containers are out of reach through their PID namespaces. The agent and the shim are unconfined.
  signal peer=stead-default,
  signal receive,
  ptrace peer=stead-default,
  ptrace (readby,tracedby),
  # With kernel.apparmor_restrict_unprivileged_unconfined, as on Ubuntu 26.04, the label is `stead-default//&unconfined`.
  signal peer="stead-default//&*",
  ptrace peer="stead-default//&*",

  # A new mount of procfs or sysfs would bypass the path rules below.
  deny mount,

  # The seccomp filter cannot inspect the socketcall(2) of 32-bit programs.
  deny network alg,
  deny network vsock,

  deny /proc/* w,
  deny /proc/{acpi,asound,bus,driver,fs,irq,scsi,sys}/** w,
  deny /proc/{kcore,sysrq-trigger} r,

  deny /sys/{block,bus,class,dev,devices,hypervisor,kernel,module,power}/** w,
  deny /sys/fs/{bpf,btrfs,ext4,fuse,pstore,xfs}/** w,
  deny /sys/{firmware,kernel/security,devices/virtual/powercap}/** rw,
}
