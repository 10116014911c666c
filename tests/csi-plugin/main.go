// Command csi-plugin is a CSI plugin for tests. Each volume is a sparse file that a node attaches
// as a loop device. The plugin rejects calls that arrive out of order, so that it also tests its
// caller.
//
// # Flags
//
//	-state DIR         the storage backend; all instances of one plugin must share it (required)
//	-mode MODE         monolith (default), controller or node
//	-endpoint ADDRESS  unix://PATH or a path; defaults to $CSI_ENDPOINT
//	-name NAME         plugin name; defaults to test.csi.stead
//	-node-id ID        the node's ID in the backend; defaults to the host name
//	-topology K=V,K=V  the node's topology segments; turns on accessibility constraints
//	-secret K=V        a secret that every request with a secrets field must carry, except NodeExpandVolume
//	-max-volumes N     the number of volumes that can be attached to this node; 0 is unlimited
//	-volumes ID,ID     volumes of the default size to create at startup, for `volume register`
//	-without CAP,CAP   capabilities to omit, as the specification spells them, such as
//	                   PUBLISH_UNPUBLISH_VOLUME, STAGE_UNSTAGE_VOLUME or EXPAND_VOLUME
//
// # Files in the state directory
//
//	state.json   volumes, snapshots and nodes; see the type backend
//	images/      the data of volumes and snapshots
//	calls.log    one JSON object per call: node, method, code, message and request. The code is a
//	             gRPC code such as OK or NotFound, or `hang` or `crash`. Secret values are redacted.
//	control/     faults; see below
//
// # Faults
//
// The file control/METHOD, such as control/NodeStageVolume, applies to that call on all instances,
// and control/METHOD@NODE_ID on one. It contains `[once] [after] ACTION`:
//
//	hang                   blocks until the file is removed, or the caller cancels the call
//	fail [CODE [MESSAGE]]  returns an error; CODE is spelled as in the log and defaults to Internal
//	crash                  exits with status 70
//
// With `after`, the call takes effect first, as if the response were lost. With `once`, the file
// is removed when it is used, so `once hang` blocks until the caller cancels the call.
//
// # Requirements
//
// A node needs root, /dev/loop-control, /sys, and mke2fs, e2fsck and resize2fs in PATH; for the
// file system type xfs, mkfs.xfs and xfs_growfs. A controller needs only the state directory.
//
// Volumes have 16 MiB by default; xfs needs 300 MiB. The kernel grows a mounted ext4 only for a
// process with CAP_SYS_RESOURCE. Without it, NodeExpandVolume grows the device, and the file
// system follows when it is next staged. Snapshots and clones contain only synced data.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

const version = "1.0.0"

// plugin implements the identity, controller and node services.
type plugin struct {
	csi.UnimplementedIdentityServer
	csi.UnimplementedControllerServer
	csi.UnimplementedNodeServer

	dir        string
	mode       string
	name       string
	nodeID     string
	topology   map[string]string
	secret     map[string]string
	maxVolumes int64
	without    []string
}

func main() {
	p := &plugin{}
	host, _ := os.Hostname()
	flag.StringVar(&p.dir, "state", "", "state directory")
	flag.StringVar(&p.mode, "mode", "monolith", "monolith, controller or node")
	flag.StringVar(&p.name, "name", "test.csi.stead", "plugin name")
	flag.StringVar(&p.nodeID, "node-id", host, "node ID")
	flag.Int64Var(&p.maxVolumes, "max-volumes", 0, "attachment limit of the node")
	flag.Func("topology", "topology segments as K=V,K=V", pairsInto(&p.topology))
	flag.Func("secret", "required secret as K=V", pairsInto(&p.secret))
	endpoint := flag.String("endpoint", os.Getenv("CSI_ENDPOINT"), "socket to listen on")
	volumes := flag.String("volumes", "", "IDs of volumes to create at startup")
	without := flag.String("without", "", "capabilities to omit")
	flag.Parse()
	p.without = split(*without)
	if err := p.serve(*endpoint, split(*volumes)); err != nil {
		log.Fatal(err)
	}
}

func split(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

func pairsInto(pairs *map[string]string) func(string) error {
	return func(list string) error {
		*pairs = map[string]string{}
		for _, pair := range split(list) {
			key, value, ok := strings.Cut(pair, "=")
			if !ok {
				return errors.New("expected KEY=VALUE")
			}
			(*pairs)[key] = value
		}
		return nil
	}
}

func (p *plugin) serve(endpoint string, volumes []string) error {
	if p.dir == "" || endpoint == "" {
		return errors.New("-state and -endpoint (or CSI_ENDPOINT) are required")
	}
	if !slices.Contains([]string{"monolith", "controller", "node"}, p.mode) {
		return fmt.Errorf("invalid mode %q: expected monolith, controller or node", p.mode)
	}
	if err := p.initBackend(volumes); err != nil {
		return fmt.Errorf("failed to open the state directory: %w", err)
	}
	socket := strings.TrimPrefix(strings.TrimPrefix(endpoint, "unix:"), "//")
	if err := remove(socket); err != nil {
		return err
	}
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}
	server := grpc.NewServer(grpc.UnaryInterceptor(p.intercept))
	csi.RegisterIdentityServer(server, p)
	if p.mode != "node" {
		csi.RegisterControllerServer(server, p)
	}
	if p.mode != "controller" {
		csi.RegisterNodeServer(server, p)
	}
	stopping, cancel := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer cancel()
	context.AfterFunc(stopping, server.Stop)
	log.Printf("serving %s as %s on %s", p.name, p.mode, socket)
	return server.Serve(listener)
}

// has reports whether -without leaves the capability enabled.
func (p *plugin) has(capability fmt.Stringer) bool {
	return !slices.Contains(p.without, capability.String())
}

func (p *plugin) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: p.name, VendorVersion: version}, nil
}

func (p *plugin) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{Ready: wrapperspb.Bool(true)}, nil
}

// GetPluginCapabilities describes the plugin as a whole, so a node also reports the controller
// service, as the specification requires.
func (p *plugin) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	services := []csi.PluginCapability_Service_Type{csi.PluginCapability_Service_CONTROLLER_SERVICE}
	if len(p.topology) > 0 {
		services = append(services, csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS)
	}
	response := &csi.GetPluginCapabilitiesResponse{}
	for _, service := range services {
		if p.has(service) {
			response.Capabilities = append(response.Capabilities, &csi.PluginCapability{
				Type: &csi.PluginCapability_Service_{Service: &csi.PluginCapability_Service{Type: service}},
			})
		}
	}
	if p.has(csi.ControllerServiceCapability_RPC_EXPAND_VOLUME) {
		online := &csi.PluginCapability_VolumeExpansion{Type: csi.PluginCapability_VolumeExpansion_ONLINE}
		response.Capabilities = append(response.Capabilities, &csi.PluginCapability{
			Type: &csi.PluginCapability_VolumeExpansion_{VolumeExpansion: online},
		})
	}
	return response, nil
}
