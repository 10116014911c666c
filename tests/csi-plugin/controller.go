package main

// The controller service, except snapshots.

import (
	"cmp"
	"context"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Keys of the publish context and of the volume context.
const (
	imageKey = "image"
	nameKey  = "name"
)

// pageTokenPrefix precedes the first ID of the next page in a pagination token.
const pageTokenPrefix = "from:"

func (p *plugin) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	response := &csi.ControllerGetCapabilitiesResponse{}
	for _, capability := range []csi.ControllerServiceCapability_RPC_Type{
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME,
		csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME,
		csi.ControllerServiceCapability_RPC_PUBLISH_READONLY,
		csi.ControllerServiceCapability_RPC_LIST_VOLUMES,
		csi.ControllerServiceCapability_RPC_LIST_VOLUMES_PUBLISHED_NODES,
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT,
		csi.ControllerServiceCapability_RPC_LIST_SNAPSHOTS,
		csi.ControllerServiceCapability_RPC_CLONE_VOLUME,
		csi.ControllerServiceCapability_RPC_EXPAND_VOLUME,
	} {
		if p.has(capability) {
			rpc := &csi.ControllerServiceCapability_RPC{Type: capability}
			response.Capabilities = append(response.Capabilities, &csi.ControllerServiceCapability{
				Type: &csi.ControllerServiceCapability_Rpc{Rpc: rpc},
			})
		}
	}
	return response, nil
}

// updateIf is update for a call that needs a capability.
func (p *plugin) updateIf(capability csi.ControllerServiceCapability_RPC_Type, change func(*backend) error) error {
	if !p.has(capability) {
		return status.Errorf(codes.Unimplemented, "the plugin lacks the capability %s", capability)
	}
	return p.update(change)
}

func checkCapabilities(capabilities ...*csi.VolumeCapability) error {
	if len(capabilities) == 0 {
		return missing("a volume capability")
	}
	for _, c := range capabilities {
		if c.GetAccessType() == nil || c.GetAccessMode().GetMode() == csi.VolumeCapability_AccessMode_UNKNOWN {
			return missing("a volume capability with an access type and an access mode")
		}
		if name := c.GetMount().GetFsType(); !slices.Contains([]string{"", "ext4", "xfs"}, name) {
			return status.Errorf(codes.InvalidArgument, "invalid file system type %q: expected ext4 or xfs", name)
		}
	}
	return nil
}

// chooseSize returns a size in the range that is not below least.
func chooseSize(r *csi.CapacityRange, least int64) (int64, error) {
	limit := min(cmp.Or(r.GetLimitBytes(), maxBytes), maxBytes)
	bytes := max(cmp.Or(r.GetRequiredBytes(), least, min(defaultBytes, limit)), least)
	if bytes <= 0 || bytes > limit {
		return 0, status.Errorf(codes.OutOfRange, "%d bytes are outside the limit of %d", bytes, limit)
	}
	return bytes, nil
}

func (v *volume) describe(id string) *csi.Volume {
	described := &csi.Volume{VolumeId: id, CapacityBytes: v.Bytes, VolumeContext: map[string]string{nameKey: v.Name}}
	if len(v.Topology) > 0 {
		described.AccessibleTopology = []*csi.Topology{{Segments: v.Topology}}
	}
	return described
}

func (p *plugin) CreateVolume(_ context.Context, r *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	if r.Name == "" {
		return nil, missing("name")
	}
	if err := checkCapabilities(r.VolumeCapabilities...); err != nil {
		return nil, err
	}
	response := &csi.CreateVolumeResponse{}
	return response, p.updateIf(csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME, func(b *backend) error {
		id, err := p.findOrCreate(b, r)
		if err == nil {
			response.Volume = b.Volumes[id].describe(id)
			response.Volume.ContentSource = r.VolumeContentSource
		}
		return err
	})
}

func (p *plugin) findOrCreate(b *backend, r *csi.CreateVolumeRequest) (string, error) {
	snapshotID := r.VolumeContentSource.GetSnapshot().GetSnapshotId()
	cloneID := r.VolumeContentSource.GetVolume().GetVolumeId()
	for id, v := range b.Volumes {
		if v.Name != r.Name {
			continue
		}
		limit := cmp.Or(r.CapacityRange.GetLimitBytes(), maxBytes)
		if v.Bytes < r.CapacityRange.GetRequiredBytes() || v.Bytes > limit || v.Source != cmp.Or(snapshotID, cloneID) {
			return "", status.Errorf(codes.AlreadyExists, "volume %s exists with another size or source", r.Name)
		}
		return id, nil
	}
	source := &snapshot{}
	if snapshotID != "" {
		if source = b.Snapshots[snapshotID]; source == nil {
			return "", status.Errorf(codes.NotFound, "snapshot %s does not exist", snapshotID)
		}
	} else if cloneID != "" {
		original, err := b.volume(cloneID)
		if err != nil {
			return "", err
		}
		source = &snapshot{Image: original.Image, Bytes: original.Bytes, FileSystem: original.FileSystem}
	}
	bytes, err := chooseSize(r.CapacityRange, source.Bytes)
	if err != nil {
		return "", err
	}
	v := newVolume(r.Name, bytes)
	v.Source, v.Parameters, v.FileSystem = cmp.Or(snapshotID, cloneID), r.Parameters, source.FileSystem
	v.Topology = p.topology
	if wanted := slices.Concat(r.AccessibilityRequirements.GetPreferred(), r.AccessibilityRequirements.GetRequisite()); len(wanted) > 0 {
		v.Topology = wanted[0].Segments
	}
	if err := p.createImage(v.Image, source.Image, bytes); err != nil {
		return "", err
	}
	id := newID("vol-")
	b.Volumes[id] = v
	return id, nil
}

func (p *plugin) DeleteVolume(_ context.Context, r *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	if r.VolumeId == "" {
		return nil, missing("volume_id")
	}
	return &csi.DeleteVolumeResponse{}, p.updateIf(csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME, func(b *backend) error {
		v := b.Volumes[r.VolumeId]
		if v == nil {
			return nil
		}
		if len(v.Attached) > 0 {
			return status.Errorf(codes.FailedPrecondition, "volume %s is attached to %v", r.VolumeId, slices.Sorted(maps.Keys(v.Attached)))
		}
		delete(b.Volumes, r.VolumeId)
		return remove(p.imagePath(v.Image))
	})
}

func (p *plugin) ControllerPublishVolume(_ context.Context, r *csi.ControllerPublishVolumeRequest) (*csi.ControllerPublishVolumeResponse, error) {
	if r.VolumeId == "" || r.NodeId == "" {
		return nil, missing("each of volume_id and node_id")
	}
	if err := checkCapabilities(r.VolumeCapability); err != nil {
		return nil, err
	}
	mode := r.VolumeCapability.AccessMode.Mode.String()
	wanted := attachment{ReadOnly: r.Readonly, MultiNode: strings.HasPrefix(mode, "MULTI_NODE")}
	response := &csi.ControllerPublishVolumeResponse{}
	return response, p.updateIf(csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME, func(b *backend) error {
		v, err := b.volume(r.VolumeId)
		if err != nil {
			return err
		}
		if err := b.checkAttachment(v, r.NodeId, wanted); err != nil {
			return err
		}
		v.Attached[r.NodeId] = wanted
		response.PublishContext = map[string]string{imageKey: v.Image}
		return nil
	})
}

func (b *backend) checkAttachment(v *volume, nodeID string, wanted attachment) error {
	n := b.Nodes[nodeID]
	if n == nil {
		return status.Errorf(codes.NotFound, "node %s does not exist", nodeID)
	}
	if current, ok := v.Attached[nodeID]; ok {
		if current != wanted {
			return status.Errorf(codes.AlreadyExists, "volume %s is attached to node %s in another mode", v.Name, nodeID)
		}
		return nil
	}
	for other, current := range v.Attached {
		if !current.MultiNode || !wanted.MultiNode {
			return status.Errorf(codes.FailedPrecondition, "volume %s is attached to node %s", v.Name, other)
		}
	}
	for key, value := range v.Topology {
		if n.Topology[key] != value {
			return status.Errorf(codes.FailedPrecondition, "volume %s needs a node with %s=%s", v.Name, key, value)
		}
	}
	attached := int64(0)
	for _, other := range b.Volumes {
		if _, ok := other.Attached[nodeID]; ok {
			attached++
		}
	}
	if n.MaxVolumes > 0 && attached >= n.MaxVolumes {
		return status.Errorf(codes.ResourceExhausted, "node %s has reached its limit of %d volumes", nodeID, n.MaxVolumes)
	}
	return nil
}

// ControllerUnpublishVolume succeeds while the volume is staged, because the node may be lost.
func (p *plugin) ControllerUnpublishVolume(_ context.Context, r *csi.ControllerUnpublishVolumeRequest) (*csi.ControllerUnpublishVolumeResponse, error) {
	if r.VolumeId == "" {
		return nil, missing("volume_id")
	}
	return &csi.ControllerUnpublishVolumeResponse{}, p.updateIf(csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME, func(b *backend) error {
		if v := b.Volumes[r.VolumeId]; v != nil {
			maps.DeleteFunc(v.Attached, func(id string, _ attachment) bool { return r.NodeId == "" || r.NodeId == id })
		}
		return nil
	})
}

func (p *plugin) ValidateVolumeCapabilities(_ context.Context, r *csi.ValidateVolumeCapabilitiesRequest) (*csi.ValidateVolumeCapabilitiesResponse, error) {
	if r.VolumeId == "" || len(r.VolumeCapabilities) == 0 {
		return nil, missing("each of volume_id and volume_capabilities")
	}
	response := &csi.ValidateVolumeCapabilitiesResponse{}
	if err := checkCapabilities(r.VolumeCapabilities...); err != nil {
		response.Message = status.Convert(err).Message()
	} else {
		response.Confirmed = &csi.ValidateVolumeCapabilitiesResponse_Confirmed{
			VolumeContext: r.VolumeContext, VolumeCapabilities: r.VolumeCapabilities, Parameters: r.Parameters,
		}
	}
	return response, p.update(func(b *backend) error {
		_, err := b.volume(r.VolumeId)
		return err
	})
}

// page returns one page of the sorted IDs, and the token of the next page.
func page(ids []string, token string, size int32) ([]string, string, error) {
	first, ok := strings.CutPrefix(token, pageTokenPrefix)
	if token != "" && !ok {
		return nil, "", status.Errorf(codes.Aborted, "invalid starting_token %q", token)
	}
	start, _ := slices.BinarySearch(ids, first)
	if ids = ids[start:]; size > 0 && len(ids) > int(size) {
		return ids[:size], pageTokenPrefix + ids[size], nil
	}
	return ids, "", nil
}

func (p *plugin) ListVolumes(_ context.Context, r *csi.ListVolumesRequest) (*csi.ListVolumesResponse, error) {
	response := &csi.ListVolumesResponse{}
	return response, p.updateIf(csi.ControllerServiceCapability_RPC_LIST_VOLUMES, func(b *backend) error {
		ids, next, err := page(slices.Sorted(maps.Keys(b.Volumes)), r.StartingToken, r.MaxEntries)
		response.NextToken = next
		for _, id := range ids {
			v := b.Volumes[id]
			response.Entries = append(response.Entries, &csi.ListVolumesResponse_Entry{
				Volume: v.describe(id),
				Status: &csi.ListVolumesResponse_VolumeStatus{PublishedNodeIds: slices.Sorted(maps.Keys(v.Attached))},
			})
		}
		return err
	})
}

func (p *plugin) ControllerExpandVolume(_ context.Context, r *csi.ControllerExpandVolumeRequest) (*csi.ControllerExpandVolumeResponse, error) {
	if r.VolumeId == "" || r.CapacityRange == nil {
		return nil, missing("each of volume_id and capacity_range")
	}
	response := &csi.ControllerExpandVolumeResponse{NodeExpansionRequired: true}
	return response, p.updateIf(csi.ControllerServiceCapability_RPC_EXPAND_VOLUME, func(b *backend) error {
		v, err := b.volume(r.VolumeId)
		if err != nil {
			return err
		}
		if response.CapacityBytes, err = chooseSize(r.CapacityRange, v.Bytes); err != nil {
			return err
		}
		v.Bytes = response.CapacityBytes
		return os.Truncate(p.imagePath(v.Image), v.Bytes)
	})
}
