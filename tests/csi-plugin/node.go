package main

// The node service.

import (
	"context"
	"os"
	"path/filepath"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const staging = csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME

func (p *plugin) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	response := &csi.NodeGetCapabilitiesResponse{}
	for _, capability := range []csi.NodeServiceCapability_RPC_Type{
		staging, csi.NodeServiceCapability_RPC_GET_VOLUME_STATS, csi.NodeServiceCapability_RPC_EXPAND_VOLUME,
	} {
		if p.has(capability) {
			rpc := &csi.NodeServiceCapability_RPC{Type: capability}
			response.Capabilities = append(response.Capabilities, &csi.NodeServiceCapability{
				Type: &csi.NodeServiceCapability_Rpc{Rpc: rpc},
			})
		}
	}
	return response, nil
}

func (p *plugin) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	response := &csi.NodeGetInfoResponse{NodeId: p.nodeID, MaxVolumesPerNode: p.maxVolumes}
	if len(p.topology) > 0 {
		response.AccessibleTopology = &csi.Topology{Segments: p.topology}
	}
	return response, nil
}

func (p *plugin) updateVolume(id string, change func(*volume) error) error {
	return p.update(func(b *backend) error {
		v, err := b.volume(id)
		if err != nil {
			return err
		}
		return change(v)
	})
}

// checkAttached checks that the controller has attached the volume, and that the caller passed
// on the controller's publish context.
func (p *plugin) checkAttached(v *volume, publishContext map[string]string) error {
	if !p.has(csi.PluginCapability_Service_CONTROLLER_SERVICE) || !p.has(csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME) {
		return nil
	}
	if _, ok := v.Attached[p.nodeID]; !ok {
		return status.Errorf(codes.FailedPrecondition, "volume %s is not attached to node %s", v.Name, p.nodeID)
	}
	if publishContext[imageKey] != v.Image {
		return missing("the publish context of ControllerPublishVolume")
	}
	return nil
}

func (p *plugin) NodeStageVolume(_ context.Context, r *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	if !p.has(staging) {
		return nil, status.Errorf(codes.Unimplemented, "the plugin lacks the capability %s", staging)
	}
	if r.VolumeId == "" || r.StagingTargetPath == "" {
		return nil, missing("each of volume_id and staging_target_path")
	}
	if err := checkCapabilities(r.VolumeCapability); err != nil {
		return nil, err
	}
	return &csi.NodeStageVolumeResponse{}, p.updateVolume(r.VolumeId, func(v *volume) error {
		if err := p.checkAttached(v, r.PublishContext); err != nil {
			return err
		}
		if !exists(r.StagingTargetPath) {
			return status.Errorf(codes.FailedPrecondition, "staging path %s does not exist", r.StagingTargetPath)
		}
		if mount := r.VolumeCapability.GetMount(); mount != nil && !isMountPoint(r.StagingTargetPath) {
			if err := p.mountFileSystem(v, mount, r.StagingTargetPath); err != nil {
				return err
			}
		}
		v.Staged[p.nodeID] = r.StagingTargetPath
		return nil
	})
}

func (p *plugin) NodeUnstageVolume(_ context.Context, r *csi.NodeUnstageVolumeRequest) (*csi.NodeUnstageVolumeResponse, error) {
	if r.VolumeId == "" || r.StagingTargetPath == "" {
		return nil, missing("each of volume_id and staging_target_path")
	}
	return &csi.NodeUnstageVolumeResponse{}, p.updateVolume(r.VolumeId, func(v *volume) error {
		if i := slices.IndexFunc(v.Published[p.nodeID], isMountPoint); i >= 0 {
			return status.Errorf(codes.FailedPrecondition, "volume %s is still published at %s", v.Name, v.Published[p.nodeID][i])
		}
		if err := unmount(r.StagingTargetPath); err != nil {
			return err
		}
		delete(v.Staged, p.nodeID)
		delete(v.Published, p.nodeID)
		return p.releaseDevice(v)
	})
}

func (p *plugin) NodePublishVolume(_ context.Context, r *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	if r.VolumeId == "" || r.TargetPath == "" {
		return nil, missing("each of volume_id and target_path")
	}
	if err := checkCapabilities(r.VolumeCapability); err != nil {
		return nil, err
	}
	return &csi.NodePublishVolumeResponse{}, p.updateVolume(r.VolumeId, func(v *volume) error {
		if err := p.checkAttached(v, r.PublishContext); err != nil {
			return err
		}
		isBlock := r.VolumeCapability.GetBlock() != nil
		staged, ok := v.Staged[p.nodeID]
		if p.has(staging) && !(ok && staged == r.StagingTargetPath && (isBlock || isMountPoint(staged))) {
			return status.Errorf(codes.FailedPrecondition, "volume %s is not staged at %q", v.Name, r.StagingTargetPath)
		}
		if !exists(filepath.Dir(r.TargetPath)) {
			return status.Errorf(codes.FailedPrecondition, "the parent of target path %s does not exist", r.TargetPath)
		}
		if !isMountPoint(r.TargetPath) {
			if err := p.publish(v, r); err != nil {
				return err
			}
		}
		if !slices.Contains(v.Published[p.nodeID], r.TargetPath) {
			v.Published[p.nodeID] = append(v.Published[p.nodeID], r.TargetPath)
		}
		return nil
	})
}

func (p *plugin) publish(v *volume, r *csi.NodePublishVolumeRequest) error {
	mount := r.VolumeCapability.GetMount()
	if mount == nil {
		return p.bindDevice(v, r.TargetPath, r.Readonly)
	}
	if err := os.MkdirAll(r.TargetPath, 0o755); err != nil {
		return err
	}
	source := r.StagingTargetPath
	if !p.has(staging) {
		temporary, err := os.MkdirTemp(p.dir, "mount-")
		if err != nil {
			return err
		}
		defer os.Remove(temporary)
		if err := p.mountFileSystem(v, mount, temporary); err != nil {
			return err
		}
		defer unix.Unmount(temporary, unix.MNT_DETACH)
		source = temporary
	}
	return bind(source, r.TargetPath, r.Readonly)
}

func (p *plugin) NodeUnpublishVolume(_ context.Context, r *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	if r.VolumeId == "" || r.TargetPath == "" {
		return nil, missing("each of volume_id and target_path")
	}
	return &csi.NodeUnpublishVolumeResponse{}, p.updateVolume(r.VolumeId, func(v *volume) error {
		if err := unmount(r.TargetPath); err != nil {
			return err
		}
		if err := remove(r.TargetPath); err != nil {
			return err
		}
		v.Published[p.nodeID] = slices.DeleteFunc(v.Published[p.nodeID], func(path string) bool { return path == r.TargetPath })
		if len(v.Published[p.nodeID]) == 0 {
			delete(v.Published, p.nodeID)
		}
		return p.releaseDevice(v)
	})
}

// statVolumePath returns the file at which the volume is staged or published on this node.
func (p *plugin) statVolumePath(v *volume, path string) (os.FileInfo, error) {
	if v.Staged[p.nodeID] != path && !slices.Contains(v.Published[p.nodeID], path) || !isMountPoint(path) {
		return nil, status.Errorf(codes.NotFound, "volume %s is not mounted at %s", v.Name, path)
	}
	return os.Stat(path)
}

func (p *plugin) NodeGetVolumeStats(_ context.Context, r *csi.NodeGetVolumeStatsRequest) (*csi.NodeGetVolumeStatsResponse, error) {
	if r.VolumeId == "" || r.VolumePath == "" {
		return nil, missing("each of volume_id and volume_path")
	}
	bytes := &csi.VolumeUsage{Unit: csi.VolumeUsage_BYTES}
	return &csi.NodeGetVolumeStatsResponse{Usage: []*csi.VolumeUsage{bytes}}, p.updateVolume(r.VolumeId, func(v *volume) error {
		file, err := p.statVolumePath(v, r.VolumePath)
		if err != nil || !file.IsDir() {
			bytes.Total = v.Bytes
			return err
		}
		var s unix.Statfs_t
		err = unix.Statfs(r.VolumePath, &s)
		bytes.Total, bytes.Available, bytes.Used = int64(s.Blocks)*s.Bsize, int64(s.Bavail)*s.Bsize, int64(s.Blocks-s.Bfree)*s.Bsize
		return err
	})
}

func (p *plugin) NodeExpandVolume(_ context.Context, r *csi.NodeExpandVolumeRequest) (*csi.NodeExpandVolumeResponse, error) {
	if r.VolumeId == "" || r.VolumePath == "" {
		return nil, missing("each of volume_id and volume_path")
	}
	response := &csi.NodeExpandVolumeResponse{}
	return response, p.updateVolume(r.VolumeId, func(v *volume) error {
		file, err := p.statVolumePath(v, r.VolumePath)
		if err != nil {
			return err
		}
		if r.CapacityRange.GetRequiredBytes() > v.Bytes {
			return status.Errorf(codes.OutOfRange, "the controller has not expanded volume %s", v.Name)
		}
		response.CapacityBytes = v.Bytes
		device, err := p.openDevice(v)
		if err != nil {
			return err
		}
		defer device.Close()
		if !file.IsDir() {
			return nil
		}
		if staged, ok := v.Staged[p.nodeID]; ok {
			// The target path may be read-only.
			return growMounted(v, staged)
		}
		return growMounted(v, r.VolumePath)
	})
}
