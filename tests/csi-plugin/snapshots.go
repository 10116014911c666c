package main

// The snapshot calls of the controller service.

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
)

func (s *snapshot) describe(id string) *csi.Snapshot {
	return &csi.Snapshot{
		SnapshotId: id, SourceVolumeId: s.Source, SizeBytes: s.Bytes, CreationTime: timestamppb.New(s.Created), ReadyToUse: true,
	}
}

func (p *plugin) CreateSnapshot(_ context.Context, r *csi.CreateSnapshotRequest) (*csi.CreateSnapshotResponse, error) {
	if r.Name == "" || r.SourceVolumeId == "" {
		return nil, missing("each of name and source_volume_id")
	}
	response := &csi.CreateSnapshotResponse{}
	return response, p.updateIf(csi.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT, func(b *backend) error {
		for id, s := range b.Snapshots {
			if s.Name != r.Name {
				continue
			}
			if s.Source != r.SourceVolumeId {
				return status.Errorf(codes.AlreadyExists, "snapshot %s exists for volume %s", r.Name, s.Source)
			}
			response.Snapshot = s.describe(id)
			return nil
		}
		v, err := b.volume(r.SourceVolumeId)
		if err != nil {
			return err
		}
		id := newID("snap-")
		s := &snapshot{Name: r.Name, Image: id, Bytes: v.Bytes, Source: r.SourceVolumeId, FileSystem: v.FileSystem, Created: time.Now()}
		if err := p.createImage(s.Image, v.Image, s.Bytes); err != nil {
			return err
		}
		b.Snapshots[id] = s
		response.Snapshot = s.describe(id)
		return nil
	})
}

func (p *plugin) DeleteSnapshot(_ context.Context, r *csi.DeleteSnapshotRequest) (*csi.DeleteSnapshotResponse, error) {
	if r.SnapshotId == "" {
		return nil, missing("snapshot_id")
	}
	return &csi.DeleteSnapshotResponse{}, p.updateIf(csi.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT, func(b *backend) error {
		s := b.Snapshots[r.SnapshotId]
		if s == nil {
			return nil
		}
		delete(b.Snapshots, r.SnapshotId)
		return remove(p.imagePath(s.Image))
	})
}

func (p *plugin) ListSnapshots(_ context.Context, r *csi.ListSnapshotsRequest) (*csi.ListSnapshotsResponse, error) {
	response := &csi.ListSnapshotsResponse{}
	return response, p.updateIf(csi.ControllerServiceCapability_RPC_LIST_SNAPSHOTS, func(b *backend) error {
		matching := slices.DeleteFunc(slices.Sorted(maps.Keys(b.Snapshots)), func(id string) bool {
			return r.SnapshotId != "" && r.SnapshotId != id || r.SourceVolumeId != "" && r.SourceVolumeId != b.Snapshots[id].Source
		})
		ids, next, err := page(matching, r.StartingToken, r.MaxEntries)
		response.NextToken = next
		for _, id := range ids {
			response.Entries = append(response.Entries, &csi.ListSnapshotsResponse_Entry{Snapshot: b.Snapshots[id].describe(id)})
		}
		return err
	})
}
