package main

// Loop devices, file systems and mounts.

import (
	"cmp"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"unsafe"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
)

const (
	// Another process can take a free loop device before it is configured.
	attachAttempts = 20
	// _IOW('f', 16, __u64), EXT4_IOC_RESIZE_FS.
	ext4ResizeRequest = 0x40086610
)

var mountFlags = map[string]uintptr{
	"rw": 0, "defaults": 0, "ro": unix.MS_RDONLY, "noatime": unix.MS_NOATIME, "relatime": unix.MS_RELATIME,
	"nodev": unix.MS_NODEV, "noexec": unix.MS_NOEXEC, "nosuid": unix.MS_NOSUID, "sync": unix.MS_SYNCHRONOUS,
}

// openLoop opens a loop device by name. A container's /dev can lack devices that are newer than it.
func openLoop(name string) (*os.File, error) {
	path := "/dev/" + name
	if !exists(path) {
		number, err := os.ReadFile("/sys/block/" + name + "/dev")
		if err != nil {
			return nil, err
		}
		var major, minor uint32
		if _, err := fmt.Sscanf(string(number), "%d:%d", &major, &minor); err != nil {
			return nil, err
		}
		if err := unix.Mknod(path, unix.S_IFBLK|0o600, int(unix.Mkdev(major, minor))); err != nil && err != unix.EEXIST {
			return nil, fmt.Errorf("failed to create %s: %w", path, err)
		}
	}
	return os.OpenFile(path, os.O_RDWR, 0)
}

// findDevice opens the volume's loop device, or returns nil. Nodes on one host share the device.
func findDevice(v *volume) *os.File {
	backs := func(file string) bool {
		backing, _ := os.ReadFile(file)
		return strings.Contains(string(backing), v.Image)
	}
	files, _ := filepath.Glob("/sys/block/loop*/loop/backing_file")
	for _, file := range files {
		if !backs(file) {
			continue
		}
		device, err := openLoop(strings.Split(file, "/")[3])
		// The device may have been detached before it was opened.
		if err == nil && backs(file) {
			return device
		} else if err == nil {
			device.Close()
		}
	}
	return nil
}

// openDevice opens the volume's loop device at the volume's current size, and attaches it if
// necessary. The kernel detaches a new device once it is neither open nor mounted.
func (p *plugin) openDevice(v *volume) (*os.File, error) {
	if device := findDevice(v); device != nil {
		if err := unix.IoctlSetInt(int(device.Fd()), unix.LOOP_SET_CAPACITY, 0); err != nil {
			device.Close()
			return nil, fmt.Errorf("failed to resize %s: %w", device.Name(), err)
		}
		return device, nil
	}
	image, err := os.OpenFile(p.imagePath(v.Image), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer image.Close()
	control, err := os.Open("/dev/loop-control")
	if err != nil {
		return nil, err
	}
	defer control.Close()
	config := unix.LoopConfig{Fd: uint32(image.Fd()), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}}
	for range attachAttempts {
		number, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
		if err != nil {
			return nil, fmt.Errorf("failed to find a free loop device: %w", err)
		}
		device, err := openLoop(fmt.Sprint("loop", number))
		if err != nil {
			return nil, err
		}
		if err = unix.IoctlLoopConfigure(int(device.Fd()), &config); err == nil {
			return device, nil
		}
		device.Close()
		if err != unix.EBUSY {
			return nil, fmt.Errorf("failed to attach %s: %w", device.Name(), err)
		}
	}
	return nil, errors.New("failed to attach a loop device: every free device was taken")
}

// releaseDevice detaches the loop device of a volume that no node uses.
func (p *plugin) releaseDevice(v *volume) error {
	if len(v.Staged) > 0 || len(v.Published) > 0 {
		return nil
	}
	device := findDevice(v)
	if device == nil {
		return nil
	}
	defer device.Close()
	return unix.IoctlSetInt(int(device.Fd()), unix.LOOP_CLR_FD, 0)
}

// bindDevice makes target the volume's block device.
func (p *plugin) bindDevice(v *volume, target string, readOnly bool) error {
	device, err := p.openDevice(v)
	if err != nil {
		return err
	}
	defer device.Close()
	if err := os.WriteFile(target, nil, 0o600); err != nil {
		return err
	}
	if err := bind(device.Name(), target, readOnly); err != nil {
		return err
	}
	// A bind mount does not hold the device open, so it must stay attached until releaseDevice.
	return unix.IoctlLoopSetStatus64(int(device.Fd()), &unix.LoopInfo64{})
}

// mountFileSystem mounts the volume at path. It creates or grows the file system first.
func (p *plugin) mountFileSystem(v *volume, mount *csi.VolumeCapability_MountVolume, path string) error {
	device, err := p.openDevice(v)
	if err != nil {
		return err
	}
	defer device.Close()
	if err := prepareFileSystem(v, cmp.Or(mount.FsType, "ext4"), device.Name()); err != nil {
		return err
	}
	var flags uintptr
	var options []string
	if v.FileSystem == "xfs" {
		// A clone has the UUID of its source.
		options = append(options, "nouuid")
	}
	for _, option := range mount.MountFlags {
		if flag, ok := mountFlags[option]; ok {
			flags |= flag
		} else {
			options = append(options, option)
		}
	}
	if err := unix.Mount(device.Name(), path, v.FileSystem, flags, strings.Join(options, ",")); err != nil {
		return fmt.Errorf("failed to mount %s at %s: %w", device.Name(), path, err)
	}
	if flags&unix.MS_RDONLY != 0 {
		return nil
	}
	return growMounted(v, path)
}

func prepareFileSystem(v *volume, fileSystem, device string) error {
	if v.FileSystem == "" {
		command := []string{"mke2fs", "-q", "-F", "-t", "ext4", "-m", "0", device}
		if fileSystem == "xfs" {
			command = []string{"mkfs.xfs", "-q", "-f", device}
		}
		if err := run(command...); err != nil {
			return err
		}
		v.FileSystem, v.FileSystemBytes = fileSystem, v.Bytes
	}
	if v.FileSystem != "ext4" || v.FileSystemBytes == v.Bytes {
		return nil
	}
	// An exclusive open fails while the device is mounted elsewhere.
	exclusive, err := os.OpenFile(device, os.O_RDONLY|unix.O_EXCL, 0)
	if err != nil {
		return nil
	}
	exclusive.Close()
	// Status 1 means that e2fsck corrected errors, as it does in the clone of a mounted volume.
	var exit *exec.ExitError
	if err := run("e2fsck", "-f", "-p", device); err != nil && !(errors.As(err, &exit) && exit.ExitCode() == 1) {
		return err
	}
	if err := run("resize2fs", device); err != nil {
		return err
	}
	v.FileSystemBytes = v.Bytes
	return nil
}

// growMounted grows the file system at path to the volume's size.
func growMounted(v *volume, path string) error {
	if v.FileSystemBytes == v.Bytes {
		return nil
	}
	var err error
	if v.FileSystem == "xfs" {
		err = run("xfs_growfs", path)
	} else if err = growExt4(path, v.Bytes); errors.Is(err, unix.EPERM) {
		log.Printf("volume %s grows when it is next staged: CAP_SYS_RESOURCE is missing", v.Name)
		return nil
	}
	if err == nil {
		v.FileSystemBytes = v.Bytes
	}
	return err
}

func growExt4(path string, bytes int64) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	var s unix.Statfs_t
	if err := unix.Fstatfs(int(dir.Fd()), &s); err != nil {
		return err
	}
	blocks := uint64(bytes / s.Bsize)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, dir.Fd(), ext4ResizeRequest, uintptr(unsafe.Pointer(&blocks))); errno != 0 {
		return fmt.Errorf("failed to grow the file system at %s: %w", path, errno)
	}
	return nil
}

func run(command ...string) error {
	if output, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("failed to run %s: %w: %s", command[0], err, output)
	}
	return nil
}

// bind mounts source at target. The mount is read-only before it is attached, because a later
// change would not propagate to other mount namespaces.
func bind(source, target string, readOnly bool) error {
	tree, err := unix.OpenTree(unix.AT_FDCWD, source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return fmt.Errorf("failed to clone the mount at %s: %w", source, err)
	}
	defer unix.Close(tree)
	if readOnly {
		if err := unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}); err != nil {
			return fmt.Errorf("failed to make %s read-only: %w", source, err)
		}
	}
	if err := unix.MoveMount(tree, "", unix.AT_FDCWD, target, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
		return fmt.Errorf("failed to mount %s at %s: %w", source, target, err)
	}
	return nil
}

func isMountPoint(path string) bool {
	var s unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW, 0, &s)
	return err == nil && s.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}

func unmount(path string) error {
	if !isMountPoint(path) {
		return nil
	}
	if err := unix.Unmount(path, 0); err != nil {
		return fmt.Errorf("failed to unmount %s: %w", path, err)
	}
	return nil
}
