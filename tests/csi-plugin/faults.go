package main

// The interceptor of all calls: injected faults, the required secret and the call log.

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

const (
	crashStatus      = 70
	hangPollInterval = 20 * time.Millisecond
)

// fault is the parsed content of a control file.
type fault struct {
	file   string
	once   bool
	after  bool
	action string
	args   []string
}

type call struct {
	method  string
	request proto.Message
}

type withSecrets interface{ GetSecrets() map[string]string }

func (p *plugin) intercept(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (response any, err error) {
	c := call{method: path.Base(info.FullMethod), request: request.(proto.Message)}
	defer func() { p.logCall(c, status.Code(err).String(), status.Convert(err).Message()) }()

	f := p.takeFault(c.method)
	if f != nil && !f.after {
		if err := p.inject(ctx, f, c); err != nil {
			return nil, err
		}
	}
	if err := p.checkSecret(c); err != nil {
		return nil, err
	}
	response, err = handler(ctx, request)
	if f != nil && f.after {
		if err := p.inject(ctx, f, c); err != nil {
			return nil, err
		}
	}
	return response, err
}

func (p *plugin) checkSecret(c call) error {
	request, ok := c.request.(withSecrets)
	// The secrets of NodeExpandVolume are a late addition that callers may omit.
	if !ok || c.method == "NodeExpandVolume" {
		return nil
	}
	for key, value := range p.secret {
		if request.GetSecrets()[key] != value {
			return status.Errorf(codes.InvalidArgument, "secret %q is missing or wrong", key)
		}
	}
	return nil
}

// takeFault returns the fault for a method, or nil.
func (p *plugin) takeFault(method string) *fault {
	for _, name := range []string{method + "@" + p.nodeID, method} {
		f := &fault{file: filepath.Join(p.dir, "control", name)}
		text, _ := os.ReadFile(f.file)
		for _, word := range strings.Fields(string(text)) {
			switch {
			case f.action != "":
				f.args = append(f.args, word)
			case word == "once":
				f.once = true
			case word == "after":
				f.after = true
			default:
				f.action = word
			}
		}
		// Of concurrent calls, only the one that removes the file gets a single-use fault.
		if f.action != "" && (!f.once || os.Remove(f.file) == nil) {
			return f
		}
	}
	return nil
}

func (p *plugin) inject(ctx context.Context, f *fault, c call) error {
	switch f.action {
	case "hang":
		p.logCall(c, "hang", "")
		for f.once || exists(f.file) {
			select {
			case <-ctx.Done():
				return status.FromContextError(ctx.Err()).Err()
			case <-time.After(hangPollInterval):
			}
		}
		return nil
	case "crash":
		p.logCall(c, "crash", "")
		os.Exit(crashStatus)
	case "fail":
		return failure(f.args)
	}
	return status.Errorf(codes.Unknown, "invalid action %q in %s: expected hang, fail or crash", f.action, f.file)
}

func failure(args []string) error {
	name, message := codes.Internal.String(), "injected failure"
	if len(args) > 0 {
		name = args[0]
	}
	if len(args) > 1 {
		message = strings.Join(args[1:], " ")
	}
	for code := codes.Canceled; code <= codes.Unauthenticated; code++ {
		if code.String() == name {
			return status.Error(code, message)
		}
	}
	return status.Errorf(codes.Unknown, "invalid code %q in a control file", name)
}

func (p *plugin) logCall(c call, code, message string) {
	if err := p.appendCall(c, code, message); err != nil {
		log.Printf("failed to log %s: %v", c.method, err)
	}
}

func (p *plugin) appendCall(c call, code, message string) error {
	redacted := proto.Clone(c.request)
	if request, ok := redacted.(withSecrets); ok {
		for key := range request.GetSecrets() {
			request.GetSecrets()[key] = "redacted"
		}
	}
	request, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(redacted)
	if err != nil {
		return err
	}
	line, err := json.Marshal(map[string]any{
		"node": p.nodeID, "method": c.method, "code": code, "message": message, "request": json.RawMessage(request),
	})
	if err != nil {
		return err
	}
	file, err := os.OpenFile(filepath.Join(p.dir, "calls.log"), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	defer file.Close()
	// One write per line, so that the lines of several instances do not interleave.
	_, err = file.Write(append(line, '\n'))
	return err
}
