package survivors

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
)

// The calls of the leading survivor to the others.
var (
	surveyRPC  = peer.RPC[peer.None, *survey]{Method: peer.RecoverySurvey, Request: peer.Empty, Response: packed[survey]()}
	installRPC = peer.RPC[*decision, peer.None]{Method: peer.RecoveryInstall, Request: packed[decision](), Response: peer.Empty}
	endRPC     = peer.RPC[*outcome, peer.None]{Method: peer.RecoveryEnd, Request: packed[outcome](), Response: peer.Empty}
)

const (
	// gatherPause is the time between two attempts to reach a survivor.
	gatherPause = 500 * time.Millisecond
	// endTimeout limits the last message to the other survivors.
	endTimeout = 10 * time.Second
	// unpackedMax limits a message after decompression, in bytes.
	unpackedMax = 1 << 30
)

// outcome is the result of the leader's command, with which the others end, too.
type outcome struct {
	Report *Report
	Error  string
}

// serve registers the handlers of the leader's calls.
func (r *recovery) serve() {
	surveyRPC.Handle(r.Peers, func(ctx context.Context, _ peer.Identity, _ peer.None) (*survey, error) {
		return r.survey(ctx)
	})
	installRPC.Handle(r.Peers, func(ctx context.Context, from peer.Identity, d *decision) (peer.None, error) {
		if from.Broker != r.ids[0] || r.DryRun {
			return peer.None{}, errors.New("its command was started with other flags")
		}
		if err := r.install(ctx, d); err != nil {
			return peer.None{}, err
		}
		return peer.None{}, r.forgetDecision()
	})
	endRPC.Handle(r.Peers, func(_ context.Context, _ peer.Identity, o *outcome) (peer.None, error) {
		select {
		case r.ended <- o:
		default:
		}
		return peer.None{}, nil
	})
}

// follow waits until the leader has finished.
func (r *recovery) follow(ctx context.Context) (*Report, error) {
	r.Waiting(fmt.Sprintf("the same command on node %d, which shows the plan", r.ids[0]))
	select {
	case o := <-r.ended:
		if o.Error != "" {
			return o.Report, fmt.Errorf("the command on node %d failed: %s", r.ids[0], o.Error)
		}
		return o.Report, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for node %d: %w", r.ids[0], ctx.Err())
	}
}

// end tells the other survivors the result.
func (r *recovery) end(ctx context.Context, own *survey, report *Report, failure error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endTimeout)
	defer cancel()
	o := &outcome{Report: report}
	if failure != nil {
		o.Error = failure.Error()
	}
	for _, id := range r.ids[1:] {
		// The survivor may exit before it responds. One that misses the message only keeps waiting.
		_, _, _ = endRPC.CallAddress(ctx, r.Peers, r.address(own, id), o)
	}
}

// address returns the address of another survivor; "" if it is unknown.
func (r *recovery) address(own *survey, id kafka.BrokerID) string {
	known := ""
	if b := own.Image.Broker(id); b != nil {
		known = b.ClusterAddress
	}
	for _, v := range r.Config.ClusterVoters {
		if kafka.BrokerID(v.ID) == id {
			known = v.Addr
		}
	}
	return cmp.Or(r.Survivors[id], known)
}

// gather waits until the command runs on all survivors, and returns their surveys.
func (r *recovery) gather(ctx context.Context, own *survey) (surveys, error) {
	all := surveys{own}
	for _, id := range r.ids[1:] {
		s, err := r.await(ctx, id, r.address(own, id))
		switch {
		case err != nil:
			return nil, err
		case !slices.Equal(s.Survivors, r.ids) || s.DryRun != r.DryRun:
			return nil, fmt.Errorf("the commands on nodes %d and %d differ in --survivors or --dry-run: give all the same flags", r.id, id)
		case s.Release.Highest != own.Release.Highest:
			return nil, fmt.Errorf("node %d runs %s and node %d %s: install the same on both", r.id, own.Release, id, s.Release)
		}
		all = append(all, s)
	}
	return all, nil
}

func (r *recovery) await(ctx context.Context, id kafka.BrokerID, address string) (*survey, error) {
	if address == "" {
		return nil, fmt.Errorf("the address of node %d is not known: give it in --survivors as %[1]d@HOST:PORT", id)
	}
	for attempt := 0; ; attempt++ {
		from, s, err := surveyRPC.CallAddress(ctx, r.Peers, address, peer.None{})
		switch {
		case identified(from) && from.Broker != id:
			return nil, fmt.Errorf("the node at %s is node %d: give the address of node %d in --survivors as %[3]d@HOST:PORT", address, from.Broker, id)
		case err == nil:
			return s, nil
		case from.ClusterID != "":
			return nil, fmt.Errorf("node %d at %s is running: stop it, and run this command there, too", id, address)
		case refusal(err) || errors.As(err, new(*peer.RemoteError)):
			return nil, fmt.Errorf("node %d: %w", id, err)
		case attempt == 0:
			r.Waiting(fmt.Sprintf("the same command on node %d at %s (%s)", id, address, cause(err)))
		}
		if !clock.Sleep(ctx, r.Clock, gatherPause) {
			return nil, fmt.Errorf("wait for node %d: %w", id, ctx.Err())
		}
	}
}

// packed returns the encoding of a T as JSON in gzip, which also gives it a checksum.
func packed[T any]() peer.Codec[*T] {
	return peer.Codec[*T]{
		Encode: func(v *T) ([]byte, error) {
			var b bytes.Buffer
			w := gzip.NewWriter(&b)
			err := errors.Join(json.NewEncoder(w).Encode(v), w.Close())
			return b.Bytes(), err
		},
		Decode: func(b []byte) (*T, error) {
			in, err := gzip.NewReader(bytes.NewReader(b))
			if err != nil {
				return nil, err
			}
			text, err := io.ReadAll(io.LimitReader(in, unpackedMax))
			if err != nil {
				return nil, err
			}
			v := new(T)
			return v, json.Unmarshal(text, v)
		},
	}
}

// image is a metadata image that JSON holds as a snapshot.
type image struct{ *metadata.Image }

func (i image) MarshalJSON() ([]byte, error) { return json.Marshal(i.EncodeSnapshot()) }

func (i *image) UnmarshalJSON(text []byte) (err error) {
	var snapshot []byte
	if err := json.Unmarshal(text, &snapshot); err != nil {
		return err
	}
	i.Image, err = metadata.DecodeSnapshot(snapshot)
	return err
}
