package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
)

// administer creates and deletes topics, changes a configuration, and records the acknowledged
// changes (invariant 21).
func (w *workload) administer(_ int, rng *rand.Rand) {
	client := w.client()
	defer client.Close()
	admin := kadm.NewClient(client)
	admin.SetTimeoutMillis(3000)
	var names []string
	for i := 0; w.ctx.Err() == nil; i++ {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		switch {
		case len(names) == 0 || rng.IntN(2) == 0:
			name := fmt.Sprintf("%s%d", extraPrefix, i)
			names = append(names, name)
			w.createTopic(ctx, admin, name)
		case rng.IntN(3) == 0:
			at := rng.IntN(len(names))
			w.deleteTopic(ctx, admin, names[at])
			names = slices.Delete(names, at, at+1)
		default:
			w.configure(ctx, admin, i)
		}
		cancel()
		w.sleep(between(rng, 50*time.Millisecond, 2*time.Second))
	}
}

func (w *workload) createTopic(ctx context.Context, admin *kadm.Client, name string) {
	w.unknown[name] = true
	_, err := admin.CreateTopic(ctx, 2, 3, nil, name)
	w.trace.note("administrator: create %s: %v", name, err)
	if err == nil || errors.Is(err, kerr.TopicAlreadyExists) { // the client retries under the same name
		delete(w.unknown, name)
		w.created[name] = true
	}
}

func (w *workload) deleteTopic(ctx context.Context, admin *kadm.Client, name string) {
	w.unknown[name] = true
	_, err := admin.DeleteTopic(ctx, name)
	w.trace.note("administrator: delete %s: %v", name, err)
	if err == nil {
		delete(w.unknown, name)
		delete(w.created, name)
		w.deleted[name] = true
	}
}

// extraPrefix is the prefix of topics that are created and deleted during the run.
const extraPrefix = "extra-"

// configKey is a key without effect on the run.
const configKey = "retention.ms"

func configValue(i int) string { return strconv.Itoa(1_000_000_000 + i) }

// configure sets increasing values. The final value must not be older than the last acknowledged
// value.
func (w *workload) configure(ctx context.Context, admin *kadm.Client, i int) {
	value := configValue(i)
	resp, err := admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Op: kadm.SetConfig, Name: configKey, Value: &value}}, topic)
	if err == nil && len(resp) == 1 {
		err = resp[0].Err
	}
	w.trace.note("administrator: %s=%s: %v", configKey, value, err)
	if err == nil {
		w.configAcked = i
	}
}

// commitOffsets commits increasing offsets of a group without members and fetches them. A fetched
// offset must be between the last acknowledged and the last sent offset (invariant 15).
func (w *workload) commitOffsets(_ int, rng *rand.Rand) {
	client := w.client()
	defer client.Close()
	admin := kadm.NewClient(client)
	acked := int64(-1)
	for i := int64(0); w.ctx.Err() == nil; i++ {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		var offsets kadm.Offsets
		offsets.Add(kadm.Offset{Topic: topic, Partition: 0, At: i, LeaderEpoch: -1})
		resp, err := admin.CommitOffsets(ctx, groupName, offsets)
		if err == nil {
			err = resp.Error()
		}
		if err == nil {
			acked = i
		}
		w.checkOffset(ctx, admin, acked, i)
		cancel()
		w.sleep(between(rng, 50*time.Millisecond, 500*time.Millisecond))
	}
	w.offsetAcked = acked
}

const groupName = "g"

func (w *workload) checkOffset(ctx context.Context, admin *kadm.Client, atLeast, atMost int64) (known bool) {
	fetched, err := admin.FetchOffsets(ctx, groupName)
	if err != nil {
		return false
	}
	at := int64(-1)
	if o, ok := fetched.Lookup(topic, 0); ok {
		if o.Err != nil {
			return false
		}
		at = o.At
	}
	if at < atLeast || at > atMost {
		w.fail("invariant 15: group %s fetched committed offset %d, want %d (last acknowledged) to %d (last sent)", groupName, at, atLeast, atMost)
	}
	return true
}

// moveReplicas moves partitions to random brokers, which also changes their replication factor,
// cancels moves, releases partitions, and drains brokers, some of them to a successor, until the
// faults end. Then it ends the drain, so that the cluster can converge.
func (w *workload) moveReplicas(_ int, rng *rand.Rand) {
	client := w.client()
	defer client.Close()
	admin := kadm.NewClient(client)
	admin.SetTimeoutMillis(3000)
	draining := int32(0)
	for !w.calmWithin(between(rng, 50*time.Millisecond, 3*time.Second)) {
		var moves kadm.AlterPartitionAssignmentsReq
		topic, partition := w.anyPartition(rng)
		switch rng.IntN(7) {
		case 6: // otherwise few partitions would be left for automatic moves
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			w.trace.note("mover: release of %s-%d: %v", topic, partition, releasePartition(ctx, client, topic, partition))
			cancel()
			continue
		case 0:
			if draining == 0 {
				draining = 1 + rng.Int32N(int32(w.plan.nodes))
				// The drain may be set even after an error.
				_ = w.drain(admin, draining, rng.Int32N(int32(w.plan.nodes)+1))
			} else if w.drain(admin, draining, -1) == nil {
				draining = 0
			}
			continue
		case 1:
			moves.CancelAssign(topic, partition)
		default:
			moves.Assign(topic, partition, w.anyBrokers(rng))
		}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		done, err := admin.AlterPartitionAssignments(ctx, moves)
		cancel()
		for _, r := range done.Sorted() {
			err = errors.Join(err, r.Err)
		}
		w.trace.note("mover: %s-%d: %v: %v", topic, partition, moves[topic][partition], err)
	}
	for draining != 0 && w.drain(admin, draining, -1) != nil && w.ctx.Err() == nil {
		w.sleep(100 * time.Millisecond)
	}
}

// calmWithin waits up to d for fault injection to end.
func (w *workload) calmWithin(d time.Duration) bool {
	select {
	case <-w.calm:
		return true
	case <-w.ctx.Done():
		return true
	case <-time.After(d):
		return false
	}
}

func (w *workload) anyPartition(rng *rand.Rand) (string, int32) {
	switch rng.IntN(6) {
	case 0:
		return "__consumer_offsets", rng.Int32N(3)
	case 1:
		return "__transaction_state", rng.Int32N(2)
	case 2:
		return compactedTopic, 0
	}
	return topic, rng.Int32N(int32(w.plan.partitions))
}

// anyBrokers returns two or more brokers: with a single replica, a lost disk would lose records.
func (w *workload) anyBrokers(rng *rand.Rand) []int32 {
	return lists.Map(rng.Perm(w.plan.nodes)[:2+rng.IntN(min(w.plan.nodes, 4)-1)], func(i int) int32 { return int32(i + 1) })
}

// drain drains broker id to broker to, or to any broker if to is 0 or id. A negative to ends the
// drain.
func (w *workload) drain(admin *kadm.Client, id, to int32) error {
	alter := []kadm.AlterConfig{{Op: kadm.DeleteConfig, Name: metadata.DrainKey}, {Op: kadm.DeleteConfig, Name: metadata.DrainToKey}}
	if to >= 0 {
		alter[0].Op, alter[0].Value = kadm.SetConfig, new("true")
	}
	if to > 0 && to != id {
		alter[1].Op, alter[1].Value = kadm.SetConfig, new(fmt.Sprint(to))
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	results, err := admin.AlterBrokerConfigs(ctx, alter, id)
	for _, r := range results {
		err = errors.Join(err, r.Err)
	}
	w.trace.note("mover: drain of broker %d to %d: %v", id, to, err)
	if err != nil {
		return fmt.Errorf("drain broker %d: %w", id, err)
	}
	return nil
}

const (
	grownTopic    = "grown"
	grownMax      = 12 // partitions
	latestGroup   = "latest"
	latestMember  = "latest-1"
	latestTimeout = 5 * time.Second
)

// addPartitions adds partitions to a topic that a group reads from "latest", with and without
// members. Every partition must then have a committed offset; otherwise the consumer would start at
// the end and skip earlier records (invariant 17).
func (w *workload) addPartitions(_ int, rng *rand.Rand) {
	client := w.client()
	defer client.Close()
	admin := kadm.NewClient(client)
	admin.SetTimeoutMillis(3000)
	g := latestReader{caller: newCaller(w.cluster, w.net.Host(clientIP(clientsMax)).Boot(), latestGroup)}
	defer g.close()
	for !w.createGrown(admin) || !g.subscribe() {
		if w.sleep(200 * time.Millisecond); w.ctx.Err() != nil {
			return
		}
	}
	for count := 1; count < grownMax && w.ctx.Err() == nil; {
		ctx, cancel := context.WithTimeout(context.Background(), latestTimeout)
		resp, err := admin.UpdatePartitions(ctx, count+1, grownTopic)
		cancel()
		if err == nil {
			err = resp.Error()
		}
		w.trace.note("%s gets %d partitions: %v", grownTopic, count+1, err)
		if err == nil || errors.Is(err, kerr.InvalidPartitions) { // the response to the last attempt was lost
			count++
		}
		if at := g.missing(int32(count)); at >= 0 {
			w.fail("invariant 17: group %s has no committed offset for %s-%d, "+
				"which was added after it subscribed, so it skips records", latestGroup, grownTopic, at)
		}
		if rng.IntN(2) == 0 {
			g.subscribe() // otherwise its session may expire
		}
		w.sleep(between(rng, 50*time.Millisecond, 3*time.Second))
	}
}

func (w *workload) createGrown(admin *kadm.Client) bool {
	ctx, cancel := context.WithTimeout(context.Background(), latestTimeout)
	defer cancel()
	_, err := admin.CreateTopic(ctx, 1, 3, nil, grownTopic)
	return err == nil || errors.Is(err, kerr.TopicAlreadyExists)
}

// latestReader is the only member of its group.
type latestReader struct {
	*caller
	next int // next node to query for the coordinator, from 0
}

// callCoordinator sends a request to the group's coordinator.
func (g *latestReader) callCoordinator(req kmsg.Request) (kmsg.Response, error) {
	g.next = (g.next + 1) % len(g.nodes)
	at, err := g.coordinator(g.next+1, latestGroup)
	if err != nil {
		return nil, err
	}
	return g.call(at, req, latestTimeout)
}

// subscribe rejoins the group and commits an offset of the topic's first partition. It returns
// false if the outcome is unknown.
func (g *latestReader) subscribe() bool {
	join := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	join.Version, join.Group, join.MemberID, join.RebalanceTimeoutMillis = 1, latestGroup, latestMember, 60_000
	join.SubscribedTopicNames, join.Topics = []string{grownTopic}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	resp, err := g.callCoordinator(join)
	if err != nil || resp.(*kmsg.ConsumerGroupHeartbeatResponse).ErrorCode != 0 {
		return false
	}
	commit := kmsg.NewPtrOffsetCommitRequest()
	commit.Version, commit.Group, commit.MemberID = 9, latestGroup, latestMember
	commit.Generation = resp.(*kmsg.ConsumerGroupHeartbeatResponse).MemberEpoch
	t := kmsg.NewOffsetCommitRequestTopic()
	t.Topic, t.Partitions = grownTopic, []kmsg.OffsetCommitRequestTopicPartition{kmsg.NewOffsetCommitRequestTopicPartition()}
	commit.Topics = append(commit.Topics, t)
	resp, err = g.callCoordinator(commit)
	return err == nil && resp.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode == 0
}

// missing returns the first partition without a committed offset, -1 if there is none or the
// request failed.
func (g *latestReader) missing(partitions int32) int32 {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version = 8
	group, t := kmsg.NewOffsetFetchRequestGroup(), kmsg.NewOffsetFetchRequestGroupTopic()
	group.Group, t.Topic = latestGroup, grownTopic
	for p := range partitions {
		t.Partitions = append(t.Partitions, p)
	}
	group.Topics = append(group.Topics, t)
	req.Groups = append(req.Groups, group)
	resp, err := g.callCoordinator(req)
	if err != nil {
		return -1
	}
	row := resp.(*kmsg.OffsetFetchResponse).Groups[0]
	if row.ErrorCode != 0 {
		return -1
	}
	for _, p := range row.Topics[0].Partitions {
		if p.ErrorCode == 0 && p.Offset < 0 {
			return p.Partition
		}
	}
	return -1
}
