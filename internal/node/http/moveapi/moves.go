package moveapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/kafka/kafkaapi"
)

func (a *API) changeRebalance(ctx context.Context, r *web.Request, body *api.RebalanceChange) (v api.ResultView, err error) {
	switch {
	case body.Enabled == nil && body.Release == nil:
		return v, web.RefuseField("enabled", "required, unless there is release")
	case body.Enabled == nil:
		return a.release(ctx, r, body.Release)
	case body.Release != nil:
		return v, web.RefuseField("release", "want either this field or enabled")
	}
	if err := r.Admin().SetConfig(ctx, admin.Broker, "",
		map[string]*string{"rebalance.enable": new(strconv.FormatBool(*body.Enabled))}); err != nil || *body.Enabled {
		return v, err
	}
	img := a.Metadata.Image()
	removed := func(id kafka.BrokerID) bool { return img.Broker(id) == nil }
	var moves []metadata.Reassign
	for topic := range img.Topics() {
		for p := range topic.Partitions.All() {
			if r := p.Reassignment; r != nil && !slices.ContainsFunc(r.Original, removed) && !slices.ContainsFunc(r.Removing(), img.Draining) {
				moves = append(moves, metadata.Reassign{Partition: topic.TopicPartition(p.Index), Base: metadata.AnyPartitionEpoch})
			}
		}
	}
	v.Cancelled, err = a.reassign(ctx, r, img, moves)
	if refused := (*web.Refusal)(nil); len(moves) == 1 && errors.As(err, &refused) && refused.Problem.Code == kafka.ErrNoReassignmentInProgress.Name {
		err = nil // the only move has ended meanwhile
	}
	return v, err
}

// cluster returns the state from which moves are planned.
func (a *API) cluster(ctx context.Context) (rebalance.Cluster, error) {
	if a.Balancer == nil {
		return rebalance.Cluster{}, web.Conflict(
			"this node is not part of a cluster: there are no other nodes for replicas")
	}
	a.CatchUp(ctx)
	cluster, err := a.Balancer.Cluster(ctx)
	if err != nil {
		return cluster, web.Refuse(http.StatusServiceUnavailable, kafka.ErrBrokerNotAvailable.With("%v", err))
	}
	return cluster, nil
}

func (a *API) drain(ctx context.Context, r *web.Request, body *api.DrainTarget) (v api.ResultView, err error) {
	id, err := r.PathNode(acl.AlterConfigs)
	if err != nil {
		return v, err
	}
	cluster, err := a.cluster(ctx)
	if err != nil {
		return v, err
	}
	var to *string
	successor := kafka.NoLeader
	if body.To != nil {
		successor = *body.To
		if b := cluster.Image.Broker(successor); b == nil || b.Fenced || successor == id {
			return v, web.RefuseField("to", "want another node that is running")
		}
		if cluster.Image.Draining(successor) {
			return v, web.RefuseField("to", "node %d drains itself", successor)
		}
		if cluster.Image.Cordoned(successor) {
			return v, web.RefuseField("to", "want a node that takes new replicas%s", metadata.CordonAdvice(successor))
		}
		to = new(strconv.Itoa(int(successor)))
	}
	cluster = withDrain(cluster, id, true, successor)
	plan := balanceView(a.Balancer, cluster, rebalance.Make(cluster))
	if err := plan.CheckDrain(id); err != nil {
		return v, web.Refuse(http.StatusConflict, kafka.ErrInvalidReplicaAssignment.With("%v", err))
	}
	v.Moves = lists.Filter(plan.Planned, func(m api.MoveView) bool { return slices.Contains(m.From, id) })
	return v, a.setDrain(ctx, r, id, new("true"), to)
}

func (a *API) undrain(ctx context.Context, r *web.Request, _ *web.NoBody) (v api.ResultView, err error) {
	id, err := r.PathNode(acl.AlterConfigs)
	if err != nil {
		return v, err
	}
	img := a.Metadata.Image()
	switch {
	case img.Cordoned(id):
		v.Notes = []string{fmt.Sprintf("node %d gets no replicas back%s", id, metadata.CordonAdvice(id))}
	case img.Emptied(id):
		v.Notes = []string{fmt.Sprintf("node %d gets no replicas back%s", id, metadata.EmptiedAdvice(id))}
	case !a.Kafka.Config.Load().Rebalance:
		v.Notes = []string{fmt.Sprintf("rebalancing is stopped, so node %d gets no replicas back until you start it", id)}
	}
	return v, a.setDrain(ctx, r, id, nil, nil)
}

func (a *API) setDrain(ctx context.Context, r *web.Request, id kafka.BrokerID, drain, to *string) error {
	return r.Admin().SetConfig(ctx, admin.Broker, strconv.Itoa(int(id)), map[string]*string{metadata.DrainKey: drain, metadata.DrainToKey: to})
}

// Resize starts the moves that give the topic another replication factor.
func (a *API) Resize(ctx context.Context, r *web.Request, topic *metadata.Topic, replicas int) (v api.ResultView, err error) {
	if replicas < 1 {
		return v, web.RefuseField("replicas", "want at least 1")
	}
	cluster, err := a.cluster(ctx)
	if err != nil {
		return v, err
	}
	if topic = cluster.Image.TopicByID(topic.ID); topic == nil {
		return v, kafka.ErrUnknownTopicOrPartition.With("the topic was deleted")
	}
	plan, err := rebalance.Resize(cluster, topic, replicas)
	if err != nil {
		return v, web.Refuse(http.StatusConflict, kafka.ErrInvalidReplicationFactor.With("%v", err))
	}
	var moves []metadata.Reassign
	for _, m := range plan.Moves {
		v.Moves = append(v.Moves, moveView(cluster.Image, m, ""))
		moves = append(moves, metadata.Reassign{Partition: m.Partition, Replicas: m.To, Base: cluster.Image.Partition(m.Partition).PartitionEpoch})
	}
	_, err = a.reassign(ctx, r, cluster.Image, moves)
	return v, err
}

func (a *API) startMove(ctx context.Context, r *web.Request, body *api.MoveTarget) (v api.ResultView, err error) {
	if len(body.To) == 0 {
		return v, web.RefuseField("to", "want the IDs of the nodes")
	}
	return a.move(ctx, r, body.To)
}

func (a *API) cancelMove(ctx context.Context, r *web.Request, _ *web.NoBody) (api.ResultView, error) {
	return a.move(ctx, r, nil)
}

// move starts the move of the partition in the path, or cancels it if to is nil.
func (a *API) move(ctx context.Context, r *web.Request, to []kafka.BrokerID) (v api.ResultView, err error) {
	topic, err := web.FindTopic(a.Metadata.Image(), r.PathValue("topic"))
	if err != nil {
		return v, err
	}
	index, err := strconv.ParseInt(r.PathValue("partition"), 10, 32)
	if err != nil || topic.Partitions.At(int32(index)) == nil {
		return v, kafka.ErrUnknownTopicOrPartition.With("topic %s has no partition %s, only 0 to %d",
			topic.Name, r.PathValue("partition"), topic.Partitions.Len()-1)
	}
	move := metadata.Reassign{Partition: topic.TopicPartition(int32(index)), Replicas: to, Base: metadata.AnyPartitionEpoch, Placement: metadata.Place}
	img := a.Metadata.Image()
	if to != nil && a.Balancer != nil { // a single node has no other disk
		if v.Moves, err = a.planMove(ctx, move); err != nil {
			return v, err
		}
	}
	if p := topic.Partitions.At(int32(index)); to != nil {
		v.Notes = shrinkNotes(p, to)
	} else if p.Reassignment != nil {
		v.Notes = a.restartNotes(ctx, img, p.Reassignment)
	}
	v.Cancelled, err = a.reassign(ctx, r, img, []metadata.Reassign{move})
	return v, err
}

// shrinkNotes warns of a move that leaves a partition with fewer replicas.
func shrinkNotes(p *metadata.Partition, to []kafka.BrokerID) []string {
	before := len(p.Settled(p.Replicas))
	if len(to) >= before {
		return nil
	}
	risk := "it survives fewer failures"
	if len(to) == 1 {
		risk = fmt.Sprintf("it is offline whenever node %d is down, and its records are lost with that node's disk", to[0])
	}
	return []string{fmt.Sprintf("the partition gets %s instead of %d, and the other copies are deleted: %s. To keep %[2]d, name %[2]d nodes",
		human.Count(len(to), "replica"), before, risk)}
}

// restartNotes warns of a move that the cluster would begin again after its cancellation.
func (a *API) restartNotes(ctx context.Context, img *metadata.Image, move *metadata.Reassignment) []string {
	for _, id := range move.Removing() {
		switch b := img.Broker(id); {
		case b == nil:
			return []string{fmt.Sprintf("node %d was removed, so a cancelled move begins again", id)}
		case img.Draining(id):
			return []string{fmt.Sprintf("node %d drains, so a cancelled move begins again: undrain the node first", id)}
		case b.Fenced && a.Kafka.Config.Load().Rebalance:
			// An error must not prevent a cancellation.
			if cluster, err := a.cluster(ctx); err == nil && cluster.Lost[id] {
				return []string{fmt.Sprintf("node %d is lost, so a cancelled move begins again: stop rebalancing instead", id)}
			}
		}
	}
	return nil
}

// planMove returns the plan of a move, and refuses a move that would fill a disk. The controller
// cannot check that, because it does not know the sizes of replicas.
func (a *API) planMove(ctx context.Context, move metadata.Reassign) ([]api.MoveView, error) {
	cluster, err := a.cluster(ctx)
	if err != nil {
		return nil, err
	}
	plan, err := planReassign(cluster, move)
	if err != nil {
		return nil, err
	}
	view := balanceView(a.Balancer, cluster, plan)
	if err := view.CheckMove(); err != nil {
		return nil, web.Refuse(http.StatusConflict, kafka.ErrInvalidReplicaAssignment.With("%v", err))
	}
	return lists.Map(plan.Moves, func(m rebalance.Move) api.MoveView { return moveView(cluster.Image, m, "") }), nil
}

// reassign starts moves; a move without replicas cancels the move in progress. It returns the
// partitions whose moves were cancelled.
func (a *API) reassign(ctx context.Context, r *web.Request, img *metadata.Image, moves []metadata.Reassign) (cancelled []string, err error) {
	if len(moves) == 0 {
		return nil, nil
	}
	var errs []error
	if r.DryRun {
		// Kafka's request has no dry run, so apply the controller's checks to this node's metadata.
		if err := r.Needs(acl.Alter); err != nil {
			return nil, err
		}
		d, err := decide.State{Image: img}.Decide(metadata.ReassignPartitions{Partitions: moves})
		if err != nil {
			return nil, err
		}
		errs = d.Answer(img).([]error)
	} else if errs, err = a.requestMoves(ctx, r, img, moves); err != nil {
		return nil, err
	}
	return resultOf(img, moves, errs)
}

// resultOf returns the cancelled moves and the first error. Each partition succeeds or fails
// independently, so the error says how many changes were made anyway.
func resultOf(img *metadata.Image, moves []metadata.Reassign, errs []error) (cancelled []string, err error) {
	made, refused := 0, (*web.Refusal)(nil)
	for i, m := range moves {
		name := fmt.Sprintf("%s/%d", img.TopicByID(m.Partition.Topic).Name, m.Partition.Partition)
		switch {
		case errs[i] == nil:
			if made++; m.Replicas == nil {
				cancelled = append(cancelled, name)
			}
		case len(moves) > 1 && errors.Is(errs[i], kafka.ErrNoReassignmentInProgress):
			// The move has finished meanwhile, so there is nothing to cancel.
		case refused == nil:
			refused = web.RefusalOf(errs[i])
			refused.Problem.Error = name + ": " + refused.Problem.Error
		}
	}
	if refused == nil {
		return cancelled, nil
	}
	if made > 0 {
		refused.Problem.Error += fmt.Sprintf("; %d other partitions were changed", made)
	}
	return nil, refused
}

func (a *API) requestMoves(ctx context.Context, r *web.Request, img *metadata.Image, moves []metadata.Reassign) ([]error, error) {
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.TimeoutMillis, req.AllowReplicationFactorChange = int32(web.ChangeMax.Milliseconds()), true
	for _, m := range moves { // one topic entry per move, so that the results keep the order
		topic := kmsg.NewAlterPartitionAssignmentsRequestTopic()
		topic.Topic = img.TopicByID(m.Partition.Topic).Name
		p := kmsg.NewAlterPartitionAssignmentsRequestTopicPartition()
		p.Partition = m.Partition.Partition
		kafkaapi.SetBase(&p, m.Base)
		if m.Placement == metadata.Release {
			kafkaapi.SetRelease(&p)
		}
		for _, id := range m.Replicas {
			p.Replicas = append(p.Replicas, int32(id))
		}
		topic.Partitions = append(topic.Partitions, p)
		req.Topics = append(req.Topics, topic)
	}
	resp := r.CallHere(ctx, req).(*kmsg.AlterPartitionAssignmentsResponse)
	if err := admin.Err(resp.ErrorCode, resp.ErrorMessage); err != nil {
		return nil, err
	}
	errs := make([]error, len(moves))
	for i, t := range resp.Topics {
		errs[i] = admin.Err(t.Partitions[0].ErrorCode, t.Partitions[0].ErrorMessage)
	}
	return errs, nil
}

// progressInterval is the time between two reports on the moves. One query of the nodes serves all
// streams.
const progressInterval = time.Second

// endID is the id of the last event of a progress stream. A browser that reconnects with this id
// gets status 204, which stops it from reconnecting again.
const endID = "end"

// The types of events of GET /v1/rebalance/progress. The last two end the stream.
const (
	progressMoves     = "progress"
	progressDone      = "done"
	progressCancelled = "cancelled"
)

// progress is the last computed plan, which all streams share.
type progress struct {
	planning chans.Semaphore // held while a stream computes a plan
	at       time.Time
	cluster  rebalance.Cluster
	view     api.BalanceView
}

// balance returns a rebalancing plan that is at most half a progressInterval old, and is based on
// metadata at offset from or later.
func (a *API) balance(ctx context.Context, from metadata.Offset) (rebalance.Cluster, api.BalanceView, error) {
	p := &a.progress
	if err := p.planning.Acquire(ctx); err != nil {
		return rebalance.Cluster{}, api.BalanceView{}, err
	}
	defer p.planning.Release()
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
		return nil, errNoBalancer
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
			return nil, web.Errorf(http.StatusConflict, "node %d is not being drained", node)
		}
	}
	return nil, r.Stream(func(ctx context.Context, out *web.EventWriter) { a.followMoves(ctx, node, out) })
}

// leaves reports whether the node is to give up all its replicas.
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

// progressKind returns the type of the event. While automatic balancing is off, moves start only
// for nodes that are being drained.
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
