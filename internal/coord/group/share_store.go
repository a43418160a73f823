package group

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kbin"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/peer"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/share"
)

// The messages are described in docs/internals/format/share-state.md.
var (
	loadShareRPC = peer.RPC[share.Load, share.Loaded]{
		Method: peer.LoadShare, Malformed: kafka.ErrInvalidRequest,
		Request: peer.Binary(encodeLoad, decodeLoad), Response: peer.Binary(encodeLoaded, decodeLoaded),
	}
	writeSharesRPC = peer.RPC[[]byte, []int16]{
		Method: peer.WriteShares, Request: peer.Raw, Response: peer.Binary(encodeCodes, decodeCodes),
	}
)

// Shares returns the store of the states of all share groups of the cluster.
func (s *Service) Shares() share.Coordinators { return shareStore{s} }

type shareStore struct{ *Service }

func (s shareStore) serve() {
	loadShareRPC.Handle(s.opts.Peers, s.loadHere)
	writeSharesRPC.Handle(s.opts.Peers, s.writeHere)
	shareStartsRPC.Handle(s.opts.Peers, s.startsHere)
}

// callCoordinator calls the coordinator of a group; here is the handler of the call.
func callCoordinator[Req, Resp any](
	ctx context.Context, s *Service, group string, rpc peer.RPC[Req, Resp], req Req,
	here func(context.Context, peer.Identity, Req) (Resp, error),
) (none Resp, err error) {
	switch to := s.LeaderOf(group); {
	case to == s.opts.NodeID:
		return here(ctx, peer.Identity{}, req)
	case to == kafka.NoLeader || s.opts.Peers == nil:
		return none, kafka.ErrCoordinatorNotAvailable.With("group %s has no coordinator", group)
	default:
		ctx, cancel := context.WithCancel(ctx) // time out: a silent coordinator may have been replaced
		defer cancel()
		defer s.opts.Clock.AfterFunc(s.opts.Config.Load().OffsetsCommitTimeout, cancel).Stop()
		return rpc.Call(ctx, s.opts.Peers, to, req)
	}
}

func (s shareStore) Load(ctx context.Context, l share.Load) (share.Loaded, error) {
	noGroups := func() bool { return s.opts.Store.Image().Topic(kafka.OffsetsTopic) == nil }
	if noGroups() {
		if err := s.opts.Store.Barrier(ctx); err != nil {
			return share.Loaded{}, err
		}
	}
	if noGroups() || len(l.Group) > coordinator.NameMax {
		return share.Loaded{}, kafka.ErrGroupIDNotFound.With("Group %s not found.", l.Group)
	}
	return callCoordinator(ctx, s.Service, l.Group, loadShareRPC, l, s.loadHere)
}

func (s shareStore) loadHere(ctx context.Context, _ peer.Identity, l share.Load) (share.Loaded, error) {
	load := func(m *Machine, tx *coordinator.Tx) (share.Loaded, error) { return m.LoadShare(tx, l) }
	loaded, err := listing(s.Service, l.Group, load).Wait(ctx)
	if !errors.Is(err, kafka.ErrUnknownTopicID) {
		return loaded, err
	}
	if err := s.opts.Store.Barrier(ctx); err != nil { // the leader may have newer metadata
		return loaded, err
	}
	return listing(s.Service, l.Group, load).Wait(ctx)
}

// Write encodes the writes even for a local shard, which may still read them after ctx has ended.
func (s shareStore) Write(ctx context.Context, group string, writes []share.Write) []error {
	codes, err := callCoordinator(ctx, s.Service, group, writeSharesRPC, encodeWrites(group, writes), s.writeHere)
	if err == nil && len(codes) != len(writes) {
		err = fmt.Errorf("the coordinator of group %s returned %d results for %d states", group, len(codes), len(writes))
	}
	errs := make([]error, len(writes))
	for i := range errs {
		if errs[i] = err; err == nil {
			errs[i] = kafka.ByCode(codes[i])
		}
	}
	return errs
}

func (s shareStore) writeHere(ctx context.Context, _ peer.Identity, body []byte) ([]int16, error) {
	r, err := decodeWrites(body)
	if err != nil {
		return nil, kafka.ErrInvalidRequest.With("write states of a share group: %v", err)
	}
	return answering(s.Service, r.group, func(m *Machine, tx *coordinator.Tx) ([]int16, error) { return m.writeShares(tx, r) }).Wait(ctx)
}

func encodeLoad(l share.Load) []byte {
	b := appendPartition(kbin.AppendCompactString(nil, l.Group), l.Partition)
	b = kbin.AppendInt64(kbin.AppendInt32(b, int32(l.LeaderEpoch)), int64(l.Initial))
	return kbin.AppendInt64(b, int64(l.Attempt))
}

func decodeLoad(b []byte) (l share.Load, err error) {
	f := fieldsOf(b)
	l.Group, l.Partition, l.LeaderEpoch, l.Initial = f.CompactString(), f.partition(), kafka.LeaderEpoch(f.Int32()), kafka.Offset(f.Int64())
	l.Attempt = uint64(f.Int64())
	return l, f.done()
}

func encodeLoaded(l share.Loaded) []byte { return l.State.AppendTo(kbin.AppendInt64(nil, int64(l.ID))) }

func decodeLoaded(b []byte) (l share.Loaded, err error) {
	f := fieldsOf(b)
	if l.ID = uint64(f.Int64()); !f.Ok() {
		return l, errShort
	}
	l.State, err = share.DecodeState(f.Src)
	return l, err
}

func encodeWrites(group string, writes []share.Write) []byte {
	size := 8 + len(group) // an estimate
	for i := range writes {
		size += 48 + 6*len(writes[i].State.Runs)
	}
	b := kbin.AppendCompactArrayLen(kbin.AppendCompactString(make([]byte, 0, size), group), len(writes))
	state := make([]byte, 0, 256)
	for _, w := range writes {
		b = kbin.AppendInt64(kbin.AppendInt64(appendPartition(b, w.Partition), int64(w.ID)), int64(w.Sequence))
		state = w.State.AppendTo(state[:0])
		b = kbin.AppendCompactBytes(b, state)
	}
	return b
}

// decodeWrites keeps slices of b. It checks the states, because an invalid one in the log would
// keep the shard from loading.
func decodeWrites(b []byte) (r shareWrites, err error) {
	f := fieldsOf(b)
	r.group = f.CompactString()
	f.items(func() {
		r.writes = append(r.writes, shareWrite{f.partition(), uint64(f.Int64()), uint64(f.Int64()), f.encodedState()})
	})
	return r, f.done()
}

func encodeCodes(codes []int16) (b []byte) {
	for _, code := range codes {
		b = kbin.AppendInt16(b, code)
	}
	return b
}

func decodeCodes(b []byte) ([]int16, error) {
	f, codes := fieldsOf(b), make([]int16, len(b)/2)
	for i := range codes {
		codes[i] = f.Int16()
	}
	return codes, f.done()
}
