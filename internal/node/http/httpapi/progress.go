package httpapi

import (
	"context"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/node/http/api"
)

// progressInterval is the time between two reports on the moves. One query of the nodes serves all
// streams.
const progressInterval = time.Second

// endID is the id of the last event of a progress stream. Browsers reconnect with this id, and the
// response 204 stops them.
const endID = "end"

// The types of events of GET /v1/rebalance/progress. The last two end the stream.
const (
	progressMoves     = "progress"
	progressDone      = "done"
	progressCancelled = "cancelled"
)

// progress is the last computed plan, which all streams share.
type progress struct {
	turn    chan struct{} // has an element while no stream computes a plan
	at      time.Time
	cluster rebalance.Cluster
	view    api.BalanceView
}

func newProgress() progress {
	p := progress{turn: make(chan struct{}, 1)}
	p.turn <- struct{}{}
	return p
}

// balance returns a plan that is at most half a progressInterval old and based on metadata at or
// after the offset from.
func (s *Server) balance(ctx context.Context, c *Components, from metadata.Offset) (rebalance.Cluster, api.BalanceView, error) {
	p := &s.progress
	select {
	case <-p.turn:
		defer func() { p.turn <- struct{}{} }()
	case <-ctx.Done():
		return rebalance.Cluster{}, api.BalanceView{}, ctx.Err()
	}
	if time.Since(p.at) < progressInterval/2 && p.view.Offset >= int64(from) {
		return p.cluster, p.view, nil
	}
	cluster, err := c.Balancer.Cluster(ctx)
	if err != nil {
		return cluster, api.BalanceView{}, err
	}
	p.at, p.cluster, p.view = time.Now(), cluster, balanceView(c.Balancer, cluster, rebalance.Make(cluster))
	return p.cluster, p.view, nil
}

// getProgress streams the state of the moves until no move is left or, with the parameter node,
// until that node is empty.
func (s *Server) getProgress(w http.ResponseWriter, r *http.Request) {
	c := s.runs(w)
	if c == nil {
		return
	}
	if c.Balancer == nil {
		fail(w, http.StatusNotFound, "this node is not part of a cluster: there are no brokers to balance")
		return
	}
	if r.Header.Get("Last-Event-ID") == endID {
		w.WriteHeader(http.StatusNoContent)
		return
	}
	// The client may have started a drain through another node.
	barrier, cancel := context.WithTimeout(r.Context(), 5*time.Second)
	_ = c.API.Store.Barrier(barrier) // without a controller, the state of this node is still useful
	cancel()
	node := kafka.NoLeader
	if given := r.URL.Query().Get("node"); given != "" {
		id, err := strconv.ParseInt(given, 10, 32)
		node = kafka.BrokerID(id)
		if err != nil || node < 0 {
			fail(w, http.StatusBadRequest, "node=%s is not a node ID", given)
			return
		}
		if img := c.Metadata.Image(); !leaves(img, node) {
			fail(w, http.StatusConflict, "node %d does not drain", node)
			return
		}
	}
	ctx, out, end := s.stream(w, r)
	if out == nil {
		return
	}
	defer end()
	s.followMoves(ctx, c, node, out)
}

// leaves reports whether all replicas are to leave the node.
func leaves(img *metadata.Image, node kafka.BrokerID) bool {
	return img.Broker(node) == nil || img.Draining(node)
}

func (s *Server) followMoves(ctx context.Context, c *Components, node kafka.BrokerID, out *eventWriter) {
	var last api.ProgressView
	var sent time.Time
	from := c.Metadata.Image().Offset()
	for {
		cluster, balance, err := s.balance(ctx, c, from)
		kind := progressMoves
		switch {
		case ctx.Err() != nil:
			return
		case err != nil: // a node has failed and will soon be fenced
			err = out.comment("waiting: " + strings.ReplaceAll(err.Error(), "\n", "; "))
		default:
			v := progressView(cluster.Image, balance, node)
			kind = progressKind(cluster.Image, balance, node, v)
			id := strconv.FormatInt(v.Offset, 10)
			if kind != progressMoves {
				id = endID
			}
			if kind != progressMoves || !sameProgress(last, v) {
				out.event(id, kind, v)
				last, sent, err = v, time.Now(), out.flush()
			} else if time.Since(sent) > keepAlive {
				sent, err = time.Now(), out.comment("alive")
			}
		}
		if err != nil || kind != progressMoves || !clock.Sleep(ctx, clock.System{}, progressInterval) {
			return
		}
	}
}

// sameProgress compares two views but ignores the offset, which unrelated metadata changes also
// raise.
func sameProgress(a, b api.ProgressView) bool {
	a.Offset = b.Offset
	return reflect.DeepEqual(a, b)
}

func progressView(img *metadata.Image, balance api.BalanceView, node kafka.BrokerID) api.ProgressView {
	v := api.ProgressView{Offset: int64(img.Offset()), Moving: balance.Moving, Planned: len(balance.Planned), Unmet: balance.Unmet}
	for _, m := range balance.Moving {
		v.Bytes, v.Copied = v.Bytes+m.Bytes, v.Copied+m.Copied
	}
	for _, m := range balance.Planned {
		v.PlannedBytes += m.Bytes
	}
	if node == kafka.NoLeader {
		return v
	}
	v.Replicas = new(int)
	for topic := range img.Topics() {
		for p := range topic.Partitions.All() {
			if slices.Contains(p.Replicas, node) {
				*v.Replicas++
			}
		}
	}
	return v
}

// progressKind returns the type of the event. While the balancer is off, only drains start moves.
func progressKind(img *metadata.Image, balance api.BalanceView, node kafka.BrokerID, v api.ProgressView) string {
	waits := func(m api.MoveView) bool { return m.Postponed != rebalance.Disabled }
	switch {
	case v.Replicas != nil && *v.Replicas == 0:
		return progressDone
	case v.Replicas != nil && !leaves(img, node):
		return progressCancelled
	case v.Replicas == nil && len(balance.Moving) == 0 && !slices.ContainsFunc(balance.Planned, waits):
		return progressDone
	}
	return progressMoves
}
