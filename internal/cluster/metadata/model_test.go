package metadata

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"chronik/internal/base/acl"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// model applies records in a simple way, with mutable maps.
type model struct {
	offset  int64
	nextID  int64
	topics  map[string]*modelTopic // by the ID's bytes
	brokers map[int32]string
	configs map[string]map[string]string
	access  map[string]string // rules, credentials and quotas
	dropped map[string]string // names of deleted topics with a tier, by ID
}

type modelTopic struct {
	name       string
	config     map[string]string
	partitions []modelPartition
	shares     []*pb.Share
}

type modelPartition struct {
	replicas, isr, elr []int32
	leader             int32
	leaderEpoch, epoch int32
	history            []string
	tier               *pb.Tier
}

func (m *model) apply(offset int64, e *pb.Entry) {
	m.offset = offset
	for _, r := range e.GetRecords() {
		m.record(e, r)
	}
}

func (p *modelPartition) note(offset int64, e *pb.Entry, r *pb.Record) {
	p.history = append(p.history, fmt.Sprint(offset, e.GetTimeMs(), r.GetReason(), p.leader, p.leaderEpoch, p.isr))
	if len(p.history) > 8 {
		p.history = p.history[1:]
	}
}

func (m *model) record(e *pb.Entry, r *pb.Record) {
	whole := func(w *pb.Partition) modelPartition {
		p := modelPartition{replicas: w.Replicas, isr: w.Isr, elr: w.Elr, leader: w.LeaderPlusOne - 1, leaderEpoch: w.LeaderEpoch, epoch: w.PartitionEpoch, tier: w.Tier}
		p.note(m.offset, e, r)
		return p
	}
	switch {
	case r.GetTopicCreated() != nil:
		c := r.GetTopicCreated()
		for _, t := range m.topics {
			if t.name == c.Name {
				return
			}
		}
		if m.topics[string(c.Id)] != nil {
			return
		}
		t := &modelTopic{name: c.Name, config: map[string]string{}, shares: c.Shares}
		for _, kv := range c.Config {
			t.config[kv.Key] = kv.Value
		}
		for _, w := range c.Partitions {
			t.partitions = append(t.partitions, whole(w))
		}
		m.topics[string(c.Id)] = t
	case r.GetTopicDeleted() != nil:
		id := string(r.GetTopicDeleted().Id)
		if t := m.topics[id]; t != nil && slices.ContainsFunc(t.partitions, func(p modelPartition) bool { return p.tier != nil }) {
			m.dropped[id] = t.name
		}
		delete(m.topics, id)
	case r.GetTierForgotten() != nil:
		delete(m.dropped, string(r.GetTierForgotten().TopicId))
	case r.GetTierChanged() != nil:
		c := r.GetTierChanged()
		if t := m.topics[string(c.TopicId)]; t != nil && int(c.Index) < len(t.partitions) {
			t.partitions[c.Index].tier = c.Tier
		}
	case r.GetPartitionChanged() != nil:
		c := r.GetPartitionChanged()
		t := m.topics[string(c.TopicId)]
		switch {
		case t == nil:
		case c.Whole != nil && int(c.Index) == len(t.partitions):
			t.partitions = append(t.partitions, whole(c.Whole))
		case c.Whole == nil && int(c.Index) < len(t.partitions):
			p := &t.partitions[c.Index]
			if c.Replicas != nil {
				p.replicas = c.Replicas.Ids
			}
			if c.Isr != nil {
				p.isr = c.Isr.Ids
			}
			if c.Elr != nil {
				p.elr = c.Elr.Ids
			}
			if c.LeaderPlusOne != nil {
				p.leader = *c.LeaderPlusOne - 1
			}
			if c.NextLeaderEpoch {
				p.leaderEpoch++
			}
			p.epoch++
			p.history = slices.Clone(p.history)
			p.note(m.offset, e, r)
		}
	case r.GetLeaderEpochsRaised() != nil:
		for _, t := range m.topics {
			for i := range t.partitions {
				if p := &t.partitions[i]; p.leader == r.GetLeaderEpochsRaised().Broker {
					p.leaderEpoch++
					p.epoch++
					p.history = slices.Clone(p.history)
					p.note(m.offset, e, r)
				}
			}
		}
	case r.GetConfigChanged() != nil:
		c := r.GetConfigChanged()
		key := fmt.Sprint(c.ResourceType, "/", c.ResourceName)
		config := m.configs[key]
		if c.ResourceType == 2 {
			config = nil
			for _, t := range m.topics {
				if t.name == c.ResourceName {
					config = t.config
				}
			}
			if config == nil {
				return
			}
		} else if config == nil {
			config = map[string]string{}
			m.configs[key] = config
		}
		for _, k := range c.Removed {
			delete(config, k)
		}
		for _, kv := range c.Set {
			config[kv.Key] = kv.Value
		}
	case r.GetBrokerRegistered() != nil:
		b := r.GetBrokerRegistered()
		m.brokers[b.Id] = fmt.Sprint(m.offset, b.Rack, b.Fenced, e.GetTimeMs(), b.Incarnation[0])
	case r.GetBrokerRemoved() != nil:
		delete(m.brokers, r.GetBrokerRemoved().Id)
	case r.GetAclsChanged() != nil:
		for _, rule := range r.GetAclsChanged().Removed {
			delete(m.access, rule.String())
		}
		for _, rule := range r.GetAclsChanged().Added {
			m.access[rule.String()] = "rule"
		}
	case r.GetScramCredentialChanged() != nil:
		c := r.GetScramCredentialChanged().Credential
		key := fmt.Sprint("credential ", c.User, c.Mechanism)
		if m.access[key] = fmt.Sprint(c.Salt, c.StoredKey, c.ServerKey, c.Iterations); c.Iterations == 0 {
			delete(m.access, key)
		}
	case r.GetQuotaChanged() != nil:
		q := r.GetQuotaChanged()
		for _, key := range q.Removed {
			delete(m.access, fmt.Sprint("quota ", q.Entity, key))
		}
		for _, v := range q.Set {
			m.access[fmt.Sprint("quota ", q.Entity, v.Key)] = fmt.Sprint(v.Value)
		}
	case r.GetProducerIdsAllocated() != nil:
		m.nextID = max(m.nextID, r.GetProducerIdsAllocated().Next)
	}
}

func (m *model) dump() string {
	var lines []string
	partitions := 0
	for id, t := range m.topics {
		lines = append(lines, fmt.Sprintf("topic %s %x %v", t.name, id, t.config))
		for i, p := range t.partitions {
			partitions++
			lines = append(lines, fmt.Sprintf("topic %s %d %v %v %v %d %d %d %v", t.name, i, p.replicas, p.isr, p.elr, p.leader, p.leaderEpoch, p.epoch, p.history))
			if p.tier != nil {
				lines = append(lines, fmt.Sprintf("tier %s %d %d %d %x", t.name, i, p.tier.Start, p.tier.End, p.tier.Manifest))
				lines = append(lines, p.shared(t, i)...)
			}
		}
	}
	for id, b := range m.brokers {
		lines = append(lines, fmt.Sprintf("broker %d %s", id, b))
	}
	for r, c := range m.configs {
		if len(c) > 0 {
			lines = append(lines, fmt.Sprintf("config %s %v", r, c))
		}
	}
	for id, name := range m.dropped {
		lines = append(lines, fmt.Sprintf("dropped %x %s", id, name))
	}
	for key, value := range m.access {
		lines = append(lines, key+" "+value)
	}
	slices.Sort(lines)
	return fmt.Sprintf("%d %d %d %d\n%s", m.offset, m.nextID, len(m.topics), partitions, strings.Join(lines, "\n"))
}

// shared returns a line for each record of a fork that is in an object of another topic. Each
// record belongs to the first share that ends above it.
func (p *modelPartition) shared(t *modelTopic, index int) []string {
	var lines []string
	for offset := p.tier.Start; p.tier.Start < p.tier.End && p.tier.Generation == 0 && offset < 20; offset++ {
		for _, s := range t.shares {
			if index < len(s.Ends) && offset < s.Ends[index] {
				lines = append(lines, fmt.Sprintf("shared %x %d %d", s.TopicId, index, offset))
				break
			}
		}
	}
	return lines
}

// dumpImage returns the same text for an image, read through its exported methods.
func dumpImage(img *Image) string {
	var lines []string
	config := func(c map[string]string) map[string]string {
		if c == nil {
			return map[string]string{}
		}
		return c
	}
	for t := range img.Topics() {
		if img.Topic(t.Name) != t || img.TopicByID(t.ID) != t {
			return "topic " + t.Name + " is not found by name or ID"
		}
		lines = append(lines, fmt.Sprintf("topic %s %x %v", t.Name, t.ID[:], config(t.Config)))
		for p := range t.Partitions.All() {
			var history []string
			for _, c := range p.History {
				history = append(history, fmt.Sprint(c.Offset, c.Time.UnixMilli(), c.Reason, c.Leader, c.LeaderEpoch, c.ISR))
			}
			lines = append(lines, fmt.Sprintf("topic %s %d %v %v %v %d %d %d %v", t.Name, p.Index, p.Replicas, p.ISR, p.ELR, p.Leader, p.LeaderEpoch, p.PartitionEpoch, history))
			if p.Tier != nil {
				lines = append(lines, fmt.Sprintf("tier %s %d %d %d %x", t.Name, p.Index, p.Tier.Start, p.Tier.End, p.Tier.Manifest))
			}
			if img.Partition(t.TopicPartition(p.Index)) != p {
				return "a partition of " + t.Name + " is not found"
			}
		}
	}
	for b := range img.Brokers() {
		lines = append(lines, fmt.Sprintf("broker %d %s", b.ID, fmt.Sprint(int64(b.Epoch), b.Rack, b.Fenced, b.Since.UnixMilli(), b.Incarnation[0])))
	}
	for r := range img.ConfiguredResources() {
		lines = append(lines, fmt.Sprintf("config %d/%s %v", r.Type, r.Name, config(img.Config(r))))
	}
	for d := range img.DroppedTiers() {
		lines = append(lines, fmt.Sprintf("dropped %x %s", d.Topic[:], d.Name))
	}
	for n := range 12 {
		for partition := range int32(4) {
			id := kafka.TopicID{byte(n)}
			for _, r := range img.SharesOf(kafka.TopicPartition{Topic: id, Partition: partition}) {
				for offset := r.Start; offset < r.End; offset++ {
					lines = append(lines, fmt.Sprintf("shared %x %d %d", id[:], partition, offset))
				}
			}
		}
	}
	for r := range img.ACLs().Rules() {
		lines = append(lines, lists.Map([]acl.Rule{r}, ACLMessage)[0].String()+" rule")
	}
	for u, c := range img.ScramCredentials() {
		lines = append(lines, fmt.Sprint("credential ", u.Name, ScramNumber(u.Mechanism), " ", c.Salt, c.StoredKey, c.ServerKey, c.Iterations))
	}
	for e, values := range img.Quotas().All() {
		for key, value := range values {
			lines = append(lines, fmt.Sprint("quota ", QuotaMessage(e, nil).Entity, key, " ", value))
		}
	}
	slices.Sort(lines)
	return fmt.Sprintf("%d %d %d %d\n%s", img.Offset(), img.NextProducerID(), img.TopicCount(), img.PartitionCount(), strings.Join(lines, "\n"))
}

// TestImageModel applies random records to images and to the model. Older images must not change, a
// snapshot taken at any point must decode to an equal image, and later records must have the same
// effect on it.
func TestImageModel(t *testing.T) {
	for seed := range uint64(12) {
		rng := rand.New(rand.NewPCG(seed, 3))
		m := &model{topics: map[string]*modelTopic{}, brokers: map[int32]string{}, configs: map[string]map[string]string{}, access: map[string]string{}, dropped: map[string]string{}}
		img, _ := Empty().Apply(0, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_LevelRaised{LevelRaised: &pb.LevelRaised{Level: int32(compat.TieredStorage.Level)}}}}})
		restored := img // follows img, through snapshots
		old := map[*Image][]byte{}
		for offset := int64(1); offset <= 150; offset++ {
			e := randomEntry(rng)
			data, err := EncodeEntry(e)
			if err != nil {
				t.Fatal(err)
			}
			if e, err = DecodeEntry(data); err != nil {
				t.Fatal(err)
			}
			img, _ = img.Apply(Offset(offset), e)
			restored, _ = restored.Apply(Offset(offset), e)
			m.apply(offset, e)
			if rng.IntN(10) == 0 {
				if got, want := dumpImage(img), m.dump(); got != want {
					t.Fatalf("seed %d, offset %d: image\n%s\nmodel\n%s", seed, offset, got, want)
				}
				snapshot := img.EncodeSnapshot()
				if restored, err = DecodeSnapshot(restored.EncodeSnapshot()); err != nil {
					t.Fatal(err)
				}
				if !bytes.Equal(restored.EncodeSnapshot(), snapshot) {
					t.Fatalf("seed %d, offset %d: the image recovered from a snapshot differs", seed, offset)
				}
				old[img] = snapshot
			}
		}
		for img, snapshot := range old {
			if !bytes.Equal(img.EncodeSnapshot(), snapshot) {
				t.Fatalf("seed %d: the image at offset %d has changed", seed, img.Offset())
			}
		}
	}
}

// TestDifferenceModel builds images from differences only.
func TestDifferenceModel(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 4))
		before := Empty()
		known := map[kafka.TopicID]map[int32]*Partition{}
		brokers := map[kafka.BrokerID]*Broker{}
		configs := map[Resource]map[string]string{}
		img := before
		for offset := Offset(1); offset <= 200; offset++ {
			img, _ = img.Apply(offset, randomEntry(rng))
			if rng.IntN(20) > 0 {
				continue
			}
			for event := range Difference(before, img) {
				switch e := event.(type) {
				case TopicDeleted:
					delete(known, e.Topic.ID)
				case TopicCreated:
					known[e.Topic.ID] = map[int32]*Partition{}
				case PartitionAssigned:
					known[e.Topic.ID][e.Partition.Index] = e.Partition
				case PartitionLeaderChanged:
					known[e.Topic.ID][e.Partition.Index] = e.Partition
				case TierChanged:
					known[e.Topic.ID][e.Partition.Index] = e.Partition
				case ISRUpdated:
					known[e.Topic.ID][e.Partition.Index] = e.Partition
				case BrokerRegistered:
					brokers[e.Broker.ID] = e.Broker
				case BrokerRemoved:
					delete(brokers, e.ID)
				case ConfigChanged:
					configs[e.Resource] = maps.Clone(img.Config(e.Resource))
				}
			}
			before = img
			checkKnown(t, img, known, brokers, configs)
		}
	}
}

func checkKnown(t *testing.T, img *Image, known map[kafka.TopicID]map[int32]*Partition, brokers map[kafka.BrokerID]*Broker, configs map[Resource]map[string]string) {
	t.Helper()
	if len(known) != img.TopicCount() || len(brokers) != img.BrokerCount() {
		t.Fatalf("offset %d: %d topics and %d brokers, want %d and %d", img.Offset(), len(known), len(brokers), img.TopicCount(), img.BrokerCount())
	}
	for topic := range img.Topics() {
		for p := range topic.Partitions.All() {
			k := known[topic.ID][p.Index]
			if k == nil || k.Leader != p.Leader || k.LeaderEpoch != p.LeaderEpoch || !slices.Equal(k.ISR, p.ISR) || !slices.Equal(k.Replicas, p.Replicas) || !k.Tier.Equal(p.Tier) {
				t.Fatalf("offset %d: partition %s-%d is %+v, want %+v", img.Offset(), topic.Name, p.Index, k, p)
			}
		}
	}
	for b := range img.Brokers() {
		if brokers[b.ID].Epoch != b.Epoch {
			t.Fatalf("offset %d: broker %d has epoch %d, want %d", img.Offset(), b.ID, brokers[b.ID].Epoch, b.Epoch)
		}
	}
	for r := range img.ConfiguredResources() {
		if !maps.Equal(configs[r], img.Config(r)) {
			t.Fatalf("offset %d: configuration %v is %v, want %v", img.Offset(), r, configs[r], img.Config(r))
		}
	}
}
