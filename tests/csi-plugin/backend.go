package main

// The storage backend: records and image files in the directory that all instances share.

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	defaultBytes = 16 << 20
	maxBytes     = 1 << 40
)

// backend is the content of state.json. Each map is keyed by ID.
type backend struct {
	Volumes   map[string]*volume   `json:"volumes"`
	Snapshots map[string]*snapshot `json:"snapshots"`
	Nodes     map[string]*node     `json:"nodes"`
}

type volume struct {
	Name string `json:"name"`
	// Image is a file name that is unique on the host, because it identifies the loop device.
	Image      string            `json:"image"`
	Bytes      int64             `json:"bytes"`
	Source     string            `json:"source"`
	Parameters map[string]string `json:"parameters"`
	Topology   map[string]string `json:"topology"`
	// FileSystem is empty until the volume is first mounted.
	FileSystem      string `json:"file_system"`
	FileSystemBytes int64  `json:"file_system_bytes"`
	// Attached holds the controller's attachments, by node ID.
	Attached map[string]attachment `json:"attached"`
	// Staged holds the staging path, and Published the target paths, by node ID.
	Staged    map[string]string   `json:"staged"`
	Published map[string][]string `json:"published"`
}

type attachment struct {
	ReadOnly  bool `json:"read_only"`
	MultiNode bool `json:"multi_node"`
}

type snapshot struct {
	Name       string    `json:"name"`
	Image      string    `json:"image"`
	Bytes      int64     `json:"bytes"`
	Source     string    `json:"source"`
	FileSystem string    `json:"file_system"`
	Created    time.Time `json:"created"`
}

type node struct {
	Topology   map[string]string `json:"topology"`
	MaxVolumes int64             `json:"max_volumes"`
}

func newID(prefix string) string {
	return prefix + strings.ToLower(rand.Text()[:16])
}

func newVolume(name string, bytes int64) *volume {
	return &volume{
		Name: name, Image: newID("stead-csi-"), Bytes: bytes,
		Attached: map[string]attachment{}, Staged: map[string]string{}, Published: map[string][]string{},
	}
}

func (b *backend) volume(id string) (*volume, error) {
	if v := b.Volumes[id]; v != nil {
		return v, nil
	}
	return nil, status.Errorf(codes.NotFound, "volume %s does not exist", id)
}

func (p *plugin) imagePath(image string) string {
	return filepath.Join(p.dir, "images", image)
}

// initBackend creates the directories and the given volumes, and registers this node.
func (p *plugin) initBackend(volumes []string) error {
	for _, name := range []string{"images", "control"} {
		if err := os.MkdirAll(filepath.Join(p.dir, name), 0o755); err != nil {
			return err
		}
	}
	return p.update(func(b *backend) error {
		if p.mode != "controller" {
			b.Nodes[p.nodeID] = &node{Topology: p.topology, MaxVolumes: p.maxVolumes}
		}
		for _, id := range volumes {
			if b.Volumes[id] == nil {
				b.Volumes[id] = newVolume(id, defaultBytes)
				if err := p.createImage(b.Volumes[id].Image, "", defaultBytes); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// update runs change under a lock that excludes all instances. It stores the records even if
// change fails, because earlier steps of change may have taken effect.
func (p *plugin) update(change func(*backend) error) (err error) {
	defer func() {
		if _, ok := status.FromError(err); !ok {
			err = status.Error(codes.Internal, err.Error())
		}
	}()
	lock, err := os.Open(p.dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		return err
	}
	file := filepath.Join(p.dir, "state.json")
	b := &backend{Volumes: map[string]*volume{}, Snapshots: map[string]*snapshot{}, Nodes: map[string]*node{}}
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, b)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	changeErr := change(b)
	if text, err = json.MarshalIndent(b, "", "  "); err != nil {
		return err
	}
	if err := os.WriteFile(file+".new", text, 0o644); err != nil {
		return err
	}
	if err := os.Rename(file+".new", file); err != nil {
		return err
	}
	return changeErr
}

// createImage creates a sparse file, with the data of the image source unless that is empty.
func (p *plugin) createImage(image, source string, bytes int64) error {
	to, err := os.Create(p.imagePath(image))
	if err != nil {
		return err
	}
	defer to.Close()
	if err := to.Truncate(bytes); err != nil || source == "" {
		return err
	}
	from, err := os.Open(p.imagePath(source))
	if err != nil {
		return err
	}
	defer from.Close()
	for end := int64(0); ; {
		start, err := from.Seek(end, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return nil
		} else if err != nil {
			return err
		}
		if end, err = from.Seek(start, unix.SEEK_HOLE); err != nil {
			return err
		}
		if _, err := io.Copy(io.NewOffsetWriter(to, start), io.NewSectionReader(from, start, end-start)); err != nil {
			return err
		}
	}
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// remove deletes a file or an empty directory, if it exists.
func remove(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func missing(field string) error {
	return status.Errorf(codes.InvalidArgument, "%s is required", field)
}
