package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/kafka/kafkaapi"
)

// placer is an operator who empties a node with Kafka's requests while automatic moves are on.
type placer struct {
	*nemesis
	rng     *rand.Rand
	client  *kgo.Client
	emptied kafka.BrokerID
	want    map[int32][]kafka.BrokerID // the replicas of the placed partitions
}

// RunPlaced checks that an operator's placement of replicas survives time, new topics and power
// losses, that the loss of a node changes only that node's replicas, and that a release ends the
// placement (invariant 32). It must be called in a bubble of testing/synctest.
func RunPlaced(seed uint64) Report {
	p := &plan{seed: seed, nodes: 5, partitions: 15, syncTime: slices.Repeat([]time.Duration{200 * time.Microsecond}, 5),
		delayMin: 50 * time.Microsecond, delayMax: 200 * time.Microsecond, set: []string{"rebalance.delay.ms=1000", "rebalance.lost.ms=6000"}}
	c := newCluster(p)
	o := &placer{nemesis: &nemesis{cluster: c}, rng: rand.New(rand.NewPCG(seed, 31)), want: map[int32][]kafka.BrokerID{}}
	o.emptied = kafka.BrokerID(1 + o.rng.IntN(p.nodes))
	o.startNodes()
	if c.converge("at the start") && c.createMainTopic() && c.converge("with its topic") {
		if err := o.run(); err != nil {
			c.fail("invariant 32: %v", err)
		}
	}
	c.end()
	return Report{}.of(c)
}

func (o *placer) run() error {
	o.client = o.cluster.client()
	defer o.client.Close()
	if err := o.empty(); err != nil {
		return err
	}
	if _, err := kadm.NewClient(o.client).CreateTopic(context.Background(), 10, 3, nil, "later"); err != nil {
		return fmt.Errorf("create a topic: %w", err)
	}
	o.powerAll(fault{}, o.rng)()
	if err := o.stays("after a power loss", 3*time.Second); err != nil {
		return err
	}
	if err := o.lose(); err != nil {
		return err
	}
	if err := o.release(); err != nil {
		return err
	}
	if time.Sleep(5 * time.Second); o.onEmptied() == 0 {
		return fmt.Errorf("node %d has no replicas after its release", o.emptied)
	}
	return nil
}

// image returns the metadata image of the emptied node, which runs all the time.
func (o *placer) image() *metadata.Image { return o.nodes[o.emptied-1].image() }

// empty moves the replicas away in several requests, between which the controller plans.
func (o *placer) empty() error {
	for step := 0; o.onEmptied() > 0; step++ {
		if step == 3 {
			return fmt.Errorf("node %d is filled while it is being emptied", o.emptied)
		}
		var moves kadm.AlterPartitionAssignmentsReq
		for p := range o.image().Topic(topic).Partitions.All() {
			to := slices.Clone(p.Target())
			i := slices.Index(to, o.emptied)
			if i < 0 || len(moves[topic]) == 5 {
				continue
			}
			for slices.Contains(p.Target(), to[i]) {
				to[i] = kafka.BrokerID(1 + o.rng.IntN(o.plan.nodes))
			}
			moves.Assign(topic, p.Index, metadata.BrokerNumbers(to))
			o.want[p.Index] = to
		}
		done, err := kadm.NewClient(o.client).AlterPartitionAssignments(context.Background(), moves)
		if err = errors.Join(err, done.Error()); err != nil {
			return fmt.Errorf("move: %w", err)
		}
		time.Sleep(3 * time.Second)
	}
	return o.stays("after the moves", 0)
}

func (o *placer) onEmptied() (replicas int) {
	for t := range o.image().Topics() {
		for p := range t.Partitions.All() {
			if slices.Contains(p.Replicas, o.emptied) {
				replicas++
			}
		}
	}
	return replicas
}

func (o *placer) stays(when string, wait time.Duration) error {
	if time.Sleep(wait); !o.converge(when) {
		return errors.New("no result")
	}
	for _, index := range slices.Sorted(maps.Keys(o.want)) {
		if has := o.image().Topic(topic).Partitions.At(index).Replicas; !slices.Equal(has, o.want[index]) {
			return fmt.Errorf("%s, partition %d has the replicas %v instead of %v", when, index, has, o.want[index])
		}
	}
	if n := o.onEmptied(); n > 0 {
		return fmt.Errorf("%s, the emptied node %d has %d replicas", when, o.emptied, n)
	}
	return nil
}

// lose stops another node until its replicas are replaced. The replicas do not move back when the
// node returns.
func (o *placer) lose() error {
	lost := o.nodes[int(o.emptied)%o.plan.nodes]
	time.Sleep(3 * time.Second) // until the balancer is idle, so that only the fence can wake it
	lost.crash(nil, false)
	time.Sleep(16 * time.Second)
	for index, want := range o.want {
		if i := slices.Index(want, kafka.BrokerID(lost.id)); i >= 0 {
			if want[i] = o.image().Topic(topic).Partitions.At(index).Replicas[i]; int(want[i]) == lost.id {
				return fmt.Errorf("a placed replica is still on the lost node %d", lost.id)
			}
		}
	}
	lost.start()
	return o.stays("after the loss of a node", 5*time.Second)
}

func (o *placer) release() error {
	ctx := context.Background()
	alter := []kadm.AlterConfig{{Op: kadm.DeleteConfig, Name: metadata.EmptiedKey}}
	results, err := kadm.NewClient(o.client).AlterBrokerConfigs(ctx, alter, int32(o.emptied))
	for _, r := range results {
		err = errors.Join(err, r.Err)
	}
	for _, index := range slices.Sorted(maps.Keys(o.want)) {
		err = errors.Join(err, releasePartition(ctx, o.client, topic, index))
	}
	return err
}

func releasePartition(ctx context.Context, client *kgo.Client, topic string, index int32) error {
	p, t := kmsg.NewAlterPartitionAssignmentsRequestTopicPartition(), kmsg.NewAlterPartitionAssignmentsRequestTopic()
	p.Partition = index
	kafkaapi.SetRelease(&p)
	t.Topic, t.Partitions = topic, append(t.Partitions, p)
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.Topics, req.TimeoutMillis = append(req.Topics, t), 3000
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return err
	}
	if resp.ErrorCode != 0 {
		return kerr.ErrorForCode(resp.ErrorCode)
	}
	return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
}
