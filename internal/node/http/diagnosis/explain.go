package diagnosis

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/clusterapi"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/health"
	"chronik/internal/storage/space"
)

// leaderWait is how long a request waits for the explanation of a partition's leader.
const leaderWait = 3 * time.Second

// explainPartition returns this node's explanation of a partition or, with leader=true, the
// leader's if the leader responds: only the leader knows its followers.
func (a *API) explainPartition(r *web.Request) (any, error) {
	q := r.Query()
	atLeader := q.Flag("leader", false)
	if q.Err != nil {
		return nil, q.Err
	}
	own, err := a.explainHere(r)
	if err != nil || !atLeader || r.Forwarded() || own.Leader == a.NodeID || own.Leader == kafka.NoLeader {
		return own, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), leaderWait)
	defer cancel()
	var theirs api.Explanation
	if r.Client.Get(ctx, own.Leader, r.URL.RequestURI(), &theirs) != nil {
		return own, nil // the response names this node, which shows that the leader has not responded
	}
	return theirs, nil
}

func (a *API) explainHere(r *web.Request) (*api.Explanation, error) {
	img := a.Metadata.Image()
	t, err := r.Topic(img, acl.Describe)
	if err != nil {
		return nil, a.withRefusals(r, err)
	}
	index, err := strconv.ParseInt(r.PathValue("partition"), 10, 32)
	if err != nil {
		return nil, web.Errorf(http.StatusBadRequest, "%q is not a partition number", r.PathValue("partition"))
	}
	p := t.Partitions.At(int32(index))
	if p == nil {
		return nil, web.Errorf(http.StatusNotFound, "topic %s has no partition %d, only 0 to %d", t.Name, index, t.Partitions.Len()-1)
	}
	local, transaction := a.replica(t.TopicPartition(p.Index))
	e := a.explain(img, t, p, local, transaction)
	symptoms := a.Symptoms(r)
	for _, id := range p.Replicas {
		if symptoms[id] != "" {
			e.Notes = append(e.Notes, fmt.Sprintf("broker %d: %s", id, r.ShownFailure(symptoms[id])))
		}
	}
	for _, text := range a.refusalsIn(r, t.Name) {
		e.Notes = append(e.Notes, "refused in this topic: "+text)
	}
	explainContinuation(r, &e, local)
	if local != nil && local.Leads {
		e.WaitsFor = append(e.WaitsFor, a.spaceWaits(t)...)
	}
	if a.Vitals().Hung() { // the rest could wait for the disk
		e.WaitsFor = append(e.WaitsFor, fmt.Sprintf("the disk of node %d hangs, so this explanation is incomplete", a.NodeID))
		return &e, nil
	}
	if local != nil && local.Leads && !local.KeepsAll {
		e.Notes = append(e.Notes, a.compactionNotes(t, p.Index)...)
	}
	for _, add := range a.Explainers {
		add(r, &e, img, t, p)
	}
	if p.Reassignment != nil && a.Balancer != nil {
		e.WaitsFor = append(e.WaitsFor, a.Balancer.Explain(r.Context(), t.TopicPartition(p.Index), p.Reassignment))
	}
	return &e, nil
}

// spaceWaits says whether this node's disk refuses new records of a topic.
func (a *API) spaceWaits(t *metadata.Topic) []string {
	switch {
	case a.Store.Refuses(space.Commits):
		return []string{fmt.Sprintf("the disk of node %d is full: it refuses all records, also commits and transaction markers", a.NodeID)}
	case a.Store.Refuses(space.Producers) && !t.Internal:
		return []string{fmt.Sprintf("the disk of node %d is full: producers get KAFKA_STORAGE_ERROR, and consumers go on", a.NodeID)}
	}
	return nil
}

// replica returns the local replica's status and a sentence about its oldest open transaction; nil
// if the node has no replica.
func (a *API) replica(tp kafka.TopicPartition) (s *replica.Status, transaction string) {
	if a.Replicas == nil {
		return nil, ""
	}
	p, err := a.Replicas.Partition(tp)
	if err != nil {
		return nil, ""
	}
	status := p.Status()
	transaction, err = fromDisk(a.Vitals(), func() (string, error) { return p.OpenTransaction(), nil })
	if err != nil {
		transaction = "open transactions are unknown: " + err.Error()
	}
	return &status, transaction
}

// explainContinuation adds why the local replica cannot take new records yet, if it must first
// continue from the last record in the bucket.
func explainContinuation(r *web.Request, e *api.Explanation, local *replica.Status) {
	if local == nil || local.Continues == "" {
		return
	}
	waits := local.Continues
	if local.ContinueFailure != "" {
		waits += ": " + r.ShownFailure(local.ContinueFailure)
	}
	e.WaitsFor = append(e.WaitsFor, waits)
}

// explain explains a partition. local is nil if the node has no replica of the partition;
// transaction is a sentence about the partition's oldest open transaction.
func (a *API) explain(img *metadata.Image, t *metadata.Topic, p *metadata.Partition, local *replica.Status, transaction string) api.Explanation {
	e := api.Explanation{
		Topic: t.Name, TopicID: t.ID.String(), Node: a.NodeID, Offset: int64(img.Offset()), PartitionView: clusterapi.PartitionView(p),
		MinInsync: img.MinInsyncReplicas(t, len(p.Settled(p.Replicas))), OutOfSync: []api.Absent{},
		WaitsFor: []string{}, Notes: []string{}, History: []api.ChangeView{}, Stale: a.Stale(),
	}
	for _, h := range p.History {
		e.History = append(e.History, api.ChangeView{
			Offset: int64(h.Offset), Time: h.Time, Cause: h.Reason,
			Leader: h.Leader, LeaderEpoch: h.LeaderEpoch, ISR: api.OrEmpty(h.ISR),
		})
	}
	for _, d := range p.Deletions {
		e.Deletions = append(e.Deletions, api.DeletionView(d))
	}
	complete := p.Creation() != nil
	e.LeaderSince = since(e.History, complete, func(a, b api.ChangeView) bool { return a.Leader == b.Leader && a.LeaderEpoch == b.LeaderEpoch })
	e.ISRSince = since(e.History, complete, func(a, b api.ChangeView) bool { return slices.Equal(a.ISR, b.ISR) })
	x := explainer{img: img, p: p, minInsync: e.MinInsync, stale: e.Stale, uploads: img.Uploads(img.Topic(e.Topic))}
	if local != nil {
		e.Live = liveView(local)
		e.Notes = append(e.Notes, notes(a.NodeID, t, local, transaction)...)
		if local.Leads {
			x.leader = local
		}
	}
	for _, id := range p.Replicas {
		if !slices.Contains(p.ISR, id) {
			e.OutOfSync = append(e.OutOfSync, api.Absent{Broker: id, Eligible: slices.Contains(p.ELR, id), Why: x.whyAbsent(id)})
		}
	}
	e.WaitsFor = append(e.WaitsFor, x.waits()...)
	if local != nil && len(local.Damaged) > 0 {
		e.WaitsFor = append(e.WaitsFor,
			fmt.Sprintf("%d ranges of offsets are corrupt on node %d and not served: "+
				"they are restored from another replica, if there is one; the node's log names them",
				len(local.Damaged), a.NodeID))
	}
	if x.leader != nil {
		e.WaitsFor = append(e.WaitsFor, leaderWaits(x.leader)...)
		e.Notes = append(e.Notes, deletionNotes(p.Deletions, x.leader)...)
	}
	if p.Placed() {
		e.Notes = append(e.Notes, placedNote(t, p))
	}
	if img.Mirrors(t) {
		e.Notes = append(e.Notes,
			fmt.Sprintf("its records come from cluster %s, which this cluster follows: "+
				"clients cannot write them here; see chronik region status", img.Follows()))
	}
	if e.Stale {
		voters, _ := web.Quorum(img, a.NodeID)
		e.WaitsFor = slices.Insert(e.WaitsFor, 0, health.StaleText(&api.ClusterView{Node: a.NodeID, Voters: voters}))
	}
	return e
}

// notes returns sentences about conditions that are unusual for a replica but do not block it.
func notes(node kafka.BrokerID, t *metadata.Topic, local *replica.Status, transaction string) []string {
	var all []string
	if local.KeepsAll {
		unknown := "the brokers' dynamic configuration"
		if _, err := config.Default().ResolveTopic(t.Config); err != nil {
			unknown = "the topic's configuration (" + strings.ReplaceAll(err.Error(), "\n", "; ") + ")"
		}
		all = append(all,
			fmt.Sprintf("retention and compaction are off on node %d, because its release does not support all of %s: "+
				"install the release of the other nodes, or remove the unknown keys",
				node, unknown))
	}
	return append(all, lists.Without([]string{local.Expired.String(), transaction}, []string{""})...)
}

// deletionNotes says where a leader's log does not begin as the recorded deletions suggest.
func deletionNotes(all metadata.Deletions, leader *replica.Status) []string {
	if len(all) == 0 {
		return nil
	}
	switch end := all.End(); {
	case leader.LogStart < min(end, leader.LogEnd):
		return []string{fmt.Sprintf("the offsets below %d were deleted, but the log begins at %d: deleted records "+
			"have come back, unless their offsets were used again after a loss", end, leader.LogStart)}
	case leader.LogStart > end:
		return []string{fmt.Sprintf("no cause is recorded for the deletion of offsets %d to %d",
			end, leader.LogStart-1)}
	}
	return nil
}

// since returns the change that began the current state, that is, the earliest change from which on
// same is always true. complete means that the history begins with the partition's creation.
func since(history []api.ChangeView, complete bool, same func(a, b api.ChangeView) bool) *api.ChangeView {
	if len(history) == 0 {
		return nil
	}
	i := len(history) - 1
	for i > 0 && same(history[i-1], history[i]) {
		i--
	}
	c := history[i]
	c.OrBefore = i == 0 && !complete
	return &c
}

func liveView(s *replica.Status) *api.LiveView {
	v := &api.LiveView{
		Role: "follower", LeaderEpoch: s.LeaderEpoch, LogStart: s.LogStart, LogEnd: s.LogEnd, Durable: s.Durable, HighWatermark: s.HighWatermark,
		Damaged: len(s.Damaged), Lease: s.LeaseValid,
	}
	if s.Leads {
		v.Role = "leader"
	}
	if s.Proposal != nil {
		v.Proposed = s.Proposal.ISR
	}
	for i := range s.Followers {
		f := &s.Followers[i]
		v.Followers = append(v.Followers, api.FollowerView{
			Broker: f.Broker, Connected: f.Connected, Since: f.Since,
			Durable: f.Durable, Lag: clusterapi.FollowerLag(s, f), Lagging: f.Lagging,
		})
	}
	return v
}

// explainer writes the sentences about one partition.
type explainer struct {
	img       *metadata.Image
	p         *metadata.Partition
	minInsync int
	stale     bool
	uploads   bool            // the topic is tiered or backed up
	leader    *replica.Status // nil unless the local replica leads
}

// broker describes a broker: "broker 2 is fenced since 2026-12-21T12:00:01Z (its lease has
// expired)". live is false for a demoted broker, too.
func (x *explainer) broker(id kafka.BrokerID) (sentence string, live bool) {
	b := x.img.Broker(id)
	if b == nil {
		return fmt.Sprintf("broker %d is not registered", id), false
	}
	state := "fenced"
	switch {
	case b.Fenced:
	case b.Demoted:
		state = "demoted"
	case x.stale:
		return fmt.Sprintf("broker %d was last known as live", id), true
	default:
		return fmt.Sprintf("broker %d is live", id), true
	}
	why := ""
	if b.Reason != "" {
		why = " (" + b.Reason + ")"
	}
	return fmt.Sprintf("broker %d is %s since %s%s", id, state, b.Since.UTC().Format(time.RFC3339), why), false
}

func (x *explainer) brokers(ids []kafka.BrokerID) string {
	var all []string
	for _, id := range ids {
		sentence, _ := x.broker(id)
		all = append(all, sentence)
	}
	return strings.Join(all, ", ")
}

// whyAbsent says why a replica is not in the in-sync set. Only the leader has the progress of its
// followers.
func (x *explainer) whyAbsent(id kafka.BrokerID) string {
	sentence, live := x.broker(id)
	if !live {
		return sentence
	}
	if x.p.Leader == kafka.NoLeader {
		return sentence + x.reportedEnd(id)
	}
	if x.leader == nil {
		return sentence + "; only the leader knows its progress"
	}
	i := slices.IndexFunc(x.leader.Followers, func(f replica.FollowerStatus) bool { return f.Broker == id })
	if i < 0 {
		return sentence + ", but the leader does not know this replica yet"
	}
	f := &x.leader.Followers[i]
	switch lag := clusterapi.FollowerLag(x.leader, f); {
	case !f.Connected:
		return fmt.Sprintf("%s, but has not been replicating since %s", sentence, f.Since.UTC().Format(time.RFC3339))
	case lag < 0:
		return sentence + " and replicating, but has not acknowledged any offset"
	case f.Lagging != "":
		return f.Lagging
	case lag > 0:
		return fmt.Sprintf("%s and replicating, with a lag of %d records", sentence, lag)
	}
	return sentence + " and has caught up; the leader proposes to add it to the in-sync set"
}

// reportedEnd returns a clause on the log of an offline partition's replica, or "" if the replica
// has not reported it. It shows what an unclean election has to choose from.
func (x *explainer) reportedEnd(id kafka.BrokerID) string {
	end, ok := x.img.ReportedEnd(x.p, id)
	switch {
	case !ok:
		return ""
	case end.Epoch == kafka.NoLeaderEpoch:
		return fmt.Sprintf("; its log ends at offset %d", end.Offset)
	}
	return fmt.Sprintf("; its log ends at offset %d, in leader epoch %d", end.Offset, end.Epoch)
}

// whyOffline says what a partition without a leader waits for, and how to end the wait.
func (x *explainer) whyOffline() string {
	const force = "chronik cluster elect --unclean elects the most complete live replica, and the records that it lacks are lost"
	const otherwise = "; if that is permanent, " + force
	p := x.p
	if candidates := p.Candidates(); len(candidates) > 0 {
		reported := x.img.Reported(p, p.Replicas)
		if missing := lists.Without(p.Replicas, reported); len(missing) > 0 && len(x.img.Reported(p, candidates)) > 0 {
			return fmt.Sprintf("the replicas that were in sync have crashed or are damaged, and the election waits briefly to compare the log of %s; %s",
				brokers(missing), x.brokers(missing)) + otherwise
		}
		return fmt.Sprintf("only %s can be elected without losing acknowledged records; %s", brokers(candidates), x.brokers(candidates)) + otherwise
	}
	if !p.Recovering() {
		return "no replica is known to have all acknowledged records; " + force
	}
	if awaited := x.img.AwaitedReports(p); len(awaited) > 0 {
		return fmt.Sprintf("all in-sync replicas have crashed, and the election waits to compare the log of %s; %s",
			brokers(awaited), x.brokers(awaited)) + otherwise
	}
	best := x.img.MostComplete(p, p.Replicas)
	return fmt.Sprintf("all in-sync replicas have crashed, and the most complete log, on %s, is offline or damaged; %s",
		brokers(best), x.brokers(best)) + otherwise
}

// waits returns sentences about a missing leader or missing replicas, according to the metadata.
func (x *explainer) waits() []string {
	var w []string
	add := func(format string, args ...any) { w = append(w, fmt.Sprintf(format, args...)) }
	p := x.p
	if p.Leader == kafka.NoLeader {
		add("no leader: %s", x.whyOffline())
		if x.uploads {
			add("the topic is in the bucket; %s", metadata.ElectionAdvice(x.img.KeepsCutOffs()))
		}
		return w
	}
	outOfSync := lists.Without(p.Settled(p.Replicas), p.ISR)
	if len(p.Settled(p.ISR)) < x.minInsync {
		add("acks=all fails with NOT_ENOUGH_REPLICAS and the high watermark does not advance: %d in sync, min.insync.replicas is %d; %s",
			len(p.Settled(p.ISR)), x.minInsync, x.brokers(outOfSync))
	} else if len(outOfSync) > 0 {
		add("not all replicas are in sync: %s", x.brokers(outOfSync))
	}
	for _, id := range p.ISR {
		if b := x.img.Broker(id); b != nil && b.Demoted {
			sentence, _ := x.broker(id)
			add("%s, but the in-sync set still needs it", sentence)
		}
	}
	if len(p.Replicas) == 0 || p.Leader == p.Replicas[0] {
		return w
	}
	preferred := p.Replicas[0]
	switch sentence, live := x.broker(preferred); {
	case !live:
		add("the preferred leader does not lead: %s", sentence)
	case slices.Contains(p.ISR, preferred):
		add("the preferred leader %d is in sync again: it is elected at the next check (auto.leader.rebalance.enable), or by chronik cluster elect", preferred)
	}
	return w
}

// leaderWaits returns sentences about what a partition waits for, as far as only its leader knows
// it.
func leaderWaits(s *replica.Status) []string {
	var w []string
	if s.Proposal != nil {
		w = append(w, fmt.Sprintf("the controller has not yet responded to the proposed in-sync set %s (%s)", brokers(s.Proposal.ISR), s.Proposal.Reason))
	}
	const noLease = "the controller has not responded to the leader's heartbeats for broker.lease.ms"
	if !s.LeaseValid && s.Vouched {
		w = append(w, "acks=1 waits: "+noLease)
	} else if !s.LeaseValid {
		w = append(w, "reads and acks=1 wait: "+noLease)
	}
	if s.Waiting != "" {
		w = append(w, fmt.Sprintf("offsets %d to %d are not committed: %s", s.HighWatermark, s.LogEnd-1, s.Waiting))
	}
	return w
}

// brokers formats IDs: "1, 2 and 3".
func brokers(ids []kafka.BrokerID) string {
	s := lists.Map(ids, func(id kafka.BrokerID) string { return fmt.Sprint(id) })
	if len(s) > 1 {
		return strings.Join(s[:len(s)-1], ", ") + " and " + s[len(s)-1]
	}
	return strings.Join(s, "")
}

// placedNote explains why the cluster does not move a partition whose replicas an operator has
// chosen.
func placedNote(t *metadata.Topic, p *metadata.Partition) string {
	return fmt.Sprintf("an operator has placed its replicas: they and the preferred leader change only if a node drains or is lost; "+
		"'chronik cluster release %s/%d' ends that", t.Name, p.Index)
}
