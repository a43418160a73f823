package moveapi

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
	"chronik/internal/node/http/web"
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
	planning chan struct{} // has an element while a stream computes a plan
	at       time.Time
	cluster  rebalance.Cluster
	view     api.BalanceView
}

// balance returns a plan that is at most half a progressInterval old and based on metadata at or
// after the offset from.
func (a *API) balance(ctx context.Context, from metadata.Offset) (rebalance.Cluster, api.BalanceView, error) {
	p := &a.progress
	select {
	case p.planning <- struct{}{}:
		defer func() { <-p.planning }()
	case <-ctx.Done():
		return rebalance.Cluster{}, api.BalanceView{}, ctx.Err()
	}
	if time.Since(p.at) < progressInterval/2 && p.view.Offset >= int64(from) {
		return p.cluster, p.view, nil
	}
	cluster, err := a.Balancer.Cluster(ctx)
	if err != nil {
		return cluster, api.BalanceView{}, err
	}
	p.at, p.cluster, p.view = time.Now(), cluster, balanceView(a.Balancer, cluster, rebalance.Make(cluster))
	return p.cluster, p.view, nil
}

// getProgress streams the state of the moves until no move is left or, with the parameter node,
// until that node is empty.
func (a *API) getProgress(r *web.Request) (any, error) {
	if a.Balancer == nil {
		return nil, web.Errorf(http.StatusNotFound, "this node is not part of a cluster: there are no brokers to balance")
	}
	if r.Header.Get("Last-Event-ID") == endID {
		r.W.WriteHeader(http.StatusNoContent)
		return nil, nil
	}
	// The client may have started a drain through another node.
	barrier, cancel := context.WithTimeout(r.Context(), 5*time.Second)
	_ = a.Kafka.Store.Barrier(barrier) // without a controller, the state of this node is still useful
	cancel()
	node := kafka.NoLeader
	if given := r.URL.Query().Get("node"); given != "" {
		id, err := strconv.ParseInt(given, 10, 32)
		node = kafka.BrokerID(id)
		if err != nil || node < 0 {
			return nil, web.Errorf(http.StatusBadRequest, "node=%s is not a node ID", given)
		}
		if img := a.Metadata.Image(); !leaves(img, node) {
			return nil, web.Errorf(http.StatusConflict, "node %d does not drain", node)
		}
	}
	return nil, r.Stream(func(ctx context.Context, out *web.EventWriter) { a.followMoves(ctx, node, out) })
}

// leaves reports whether all replicas are to leave the node.
func leaves(img *metadata.Image, node kafka.BrokerID) bool {
	return img.Broker(node) == nil || img.Draining(node)
}

func (a *API) followMoves(ctx context.Context, node kafka.BrokerID, out *web.EventWriter) {
	var last api.ProgressView
	var sent time.Time
	from := a.Metadata.Image().Offset()
	for {
		cluster, balance, err := a.balance(ctx, from)
		kind := progressMoves
		switch {
		case ctx.Err() != nil:
			return
		case err != nil: // a node has failed and will soon be fenced
			err = out.Comment("waiting: " + strings.ReplaceAll(err.Error(), "\n", "; "))
		default:
			v := progressView(cluster.Image, balance, node)
			kind = progressKind(cluster.Image, balance, node, v)
			id := strconv.FormatInt(v.Offset, 10)
			if kind != progressMoves {
				id = endID
			}
			if kind != progressMoves || !sameProgress(last, v) {
				out.Event(id, kind, v)
				last, sent, err = v, time.Now(), out.Flush()
			} else if time.Since(sent) > web.KeepAlive {
				sent, err = time.Now(), out.Comment("alive")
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
