package rebalance

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// TestPlan runs the data files. The command `plan` describes a cluster:
//
//	broker ID [rack=R] [disk=CAPACITY/USED] [draining] [to=ID] [cordoned] [lost] [fenced] [slow]
//	topic NAME assignment=1,2;2,3 [bytes=N of each partition] [moving=PARTITION:1,2] [missing=BROKER] [internal]
//	  [leaderless[=PARTITION]]
func TestPlan(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			c := parseCluster(t, d.Input)
			plan := Make(c)
			if again := Make(c); !reflect.DeepEqual(plan, again) {
				t.Fatalf("%s: a second plan differs", d.Pos)
			}
			checkPlan(t, c, plan)
			return describe(plan)
		})
	})
}

func describe(plan Plan) string {
	var out strings.Builder
	for _, m := range plan.Moves {
		fmt.Fprintf(&out, "%s/%d %v -> %v, %d bytes, %s\n", m.Topic, m.Partition.Partition, m.From, m.To, m.Bytes, m.Goal)
	}
	for _, u := range plan.Unmet {
		fmt.Fprintf(&out, "unmet: %s/%d, %s: %s\n", u.Topic, u.Partition, u.Goal, u.Reason)
	}
	for _, b := range plan.Brokers {
		fmt.Fprintf(&out, "broker %d: replicas %d -> %d, leaders %d -> %d", b.ID, b.ReplicasBefore, b.Replicas, b.PreferredBefore, b.Preferred)
		if b.DiskCapacity > 0 {
			fmt.Fprintf(&out, ", disk %d -> %d of %d, peak %d", b.DiskBefore, b.Disk, b.DiskCapacity, b.DiskPeak)
		}
		out.WriteString("\n")
	}
	return out.String()
}

func parseCluster(t *testing.T, input string) Cluster {
	c := Cluster{Sizes: map[kafka.TopicPartition]int64{}, Disks: map[kafka.BrokerID]Disk{}, Lost: map[kafka.BrokerID]bool{},
		Replicas: map[kafka.BrokerID]map[kafka.TopicPartition]int64{}}
	var records []*pb.Record
	topics := 0
	for line := range strings.Lines(input) {
		fields := strings.Fields(line)
		args := map[string]string{}
		for _, f := range fields[2:] {
			key, value, _ := strings.Cut(f, "=")
			args[key] = value
		}
		has := func(key string) bool { _, ok := args[key]; return ok }
		if fields[0] == "broker" {
			id := number(t, fields[1])
			registered := metadata.BrokerMessage(&metadata.Broker{ID: kafka.BrokerID(id), Rack: args["rack"], Fenced: has("fenced")})
			records = append(records, &pb.Record{Kind: &pb.Record_BrokerRegistered{BrokerRegistered: registered}})
			if has("slow") {
				records = append(records, &pb.Record{Kind: &pb.Record_BrokerFencing{BrokerFencing: &pb.BrokerFencing{Id: int32(id), Slow: true}}})
			}
			if has("draining") {
				records = append(records, &pb.Record{Kind: &pb.Record_ConfigChanged{ConfigChanged: &pb.ConfigChanged{
					ResourceType: int32(metadata.BrokerResource), ResourceName: fields[1], Set: []*pb.ConfigEntry{{Key: metadata.DrainKey, Value: "true"}}}}})
			}
			if has("cordoned") {
				records = append(records, cordon(kafka.BrokerID(id)))
			}
			if has("to") {
				records = append(records, &pb.Record{Kind: &pb.Record_ConfigChanged{ConfigChanged: &pb.ConfigChanged{
					ResourceType: int32(metadata.BrokerResource), ResourceName: fields[1], Set: []*pb.ConfigEntry{{Key: metadata.DrainToKey, Value: args["to"]}}}}})
			}
			if capacity, used, ok := strings.Cut(args["disk"], "/"); ok {
				c.Disks[kafka.BrokerID(id)] = Disk{Capacity: int64(number(t, capacity)), Used: int64(number(t, used))}
			}
			c.Lost[kafka.BrokerID(id)] = has("lost")
			continue
		}
		topics++
		id := kafka.TopicID{15: byte(topics), 14: byte(topics >> 8)}
		created := &pb.TopicCreated{Name: fields[1], Id: id[:], Internal: has("internal")}
		for i, part := range strings.Split(args["assignment"], ";") {
			p := &metadata.Partition{Replicas: brokers(t, part), ISR: brokers(t, part)}
			if has("missing") {
				p.ISR = slices.DeleteFunc(p.ISR, func(id kafka.BrokerID) bool { return int(id) == number(t, args["missing"]) })
			}
			if at := args["leaderless"]; has("leaderless") && (at == "" || number(t, at) == i) {
				p.Leader = kafka.NoLeader
			}
			if index, target, ok := strings.Cut(args["moving"], ":"); ok && number(t, index) == i {
				p.Reassignment = &metadata.Reassignment{Original: p.Replicas, Target: brokers(t, target)}
			}
			created.Partitions = append(created.Partitions, metadata.PartitionMessage(p))
			if has("bytes") {
				tp := kafka.TopicPartition{Topic: id, Partition: int32(i)}
				c.Sizes[tp] = int64(number(t, args["bytes"]))
				for _, b := range p.Replicas {
					if c.Replicas[b] == nil {
						c.Replicas[b] = map[kafka.TopicPartition]int64{}
					}
					c.Replicas[b][tp] = c.Sizes[tp]
				}
			}
		}
		records = append(records, &pb.Record{Kind: &pb.Record_TopicCreated{TopicCreated: created}})
	}
	c.Image, _ = metadata.Empty().Apply(1, &pb.Entry{Records: records})
	return c
}

func number(t testing.TB, s string) int {
	t.Helper()
	n, err := strconv.Atoi(s)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func brokers(t testing.TB, list string) []kafka.BrokerID {
	var ids []kafka.BrokerID
	for s := range strings.SplitSeq(list, ",") {
		ids = append(ids, kafka.BrokerID(number(t, s)))
	}
	return ids
}

// checkPlan verifies what must be true of every plan.
func checkPlan(t *testing.T, c Cluster, plan Plan) {
	t.Helper()
	unmet := map[string]bool{}
	for _, u := range plan.Unmet {
		unmet[fmt.Sprintf("%s/%d", u.Topic, u.Partition)] = true
	}
	for _, m := range plan.Moves {
		if len(m.From) != len(m.To) || slices.Equal(m.From, m.To) {
			t.Errorf("%s/%d: from %v to %v", m.Topic, m.Partition.Partition, m.From, m.To)
		}
		for i, id := range m.To {
			b := c.Image.Broker(id)
			leaves := b == nil || c.Image.Draining(id) || c.Lost[id]
			if slices.Contains(m.To[:i], id) || leaves && !unmet[fmt.Sprintf("%s/%d", m.Topic, m.Partition.Partition)] || !slices.Contains(m.From, id) && (leaves || b.Fenced || c.Image.Cordoned(id)) {
				t.Errorf("%s/%d: from %v to %v", m.Topic, m.Partition.Partition, m.From, m.To)
			}
		}
	}
	if again := Make(after(c, plan)); len(again.Moves) > 0 {
		t.Errorf("once the plan is carried out, there are %d more moves: %+v", len(again.Moves), again.Moves[0])
	}
	for _, b := range plan.Brokers {
		if b.DiskPeak > b.DiskBefore && b.DiskCapacity > 0 && b.DiskPeak > b.DiskCapacity/100*diskMaxPercent {
			t.Errorf("the disk of broker %d peaks at %d of %d", b.ID, b.DiskPeak, b.DiskCapacity)
		}
	}
}

// after returns the cluster once the moves in progress and the plan are carried out.
func after(c Cluster, plan Plan) Cluster {
	var records []*pb.Record
	settle := func(tp kafka.TopicPartition, replicas []kafka.BrokerID) {
		records = append(records, &pb.Record{Kind: &pb.Record_PartitionChanged{PartitionChanged: &pb.PartitionChanged{TopicId: tp.Topic[:],
			Index: tp.Partition, Replicas: &pb.BrokerList{Ids: metadata.BrokerNumbers(replicas)}, Reassignment: &pb.Reassignment{}}}})
	}
	for topic := range c.Image.Topics() {
		for p := range topic.Partitions.All() {
			if p.Reassignment != nil {
				settle(topic.TopicPartition(p.Index), p.Reassignment.Target)
			}
		}
	}
	for _, m := range plan.Moves {
		settle(m.Partition, m.To)
	}
	c.Image, _ = c.Image.Apply(c.Image.Offset()+1, &pb.Entry{Records: records})
	c.Disks = map[kafka.BrokerID]Disk{}
	for _, b := range plan.Brokers {
		if b.DiskCapacity > 0 {
			c.Disks[b.ID] = Disk{Capacity: b.DiskCapacity, Used: b.Disk}
		}
	}
	return c
}

// large returns a cluster with 10,000 partitions of three replicas on three of four brokers.
func large() Cluster {
	c := Cluster{Sizes: map[kafka.TopicPartition]int64{}}
	var records []*pb.Record
	for id := range 4 {
		records = append(records, &pb.Record{Kind: &pb.Record_BrokerRegistered{BrokerRegistered: metadata.BrokerMessage(&metadata.Broker{ID: kafka.BrokerID(id)})}})
	}
	for n := range 1000 {
		id := kafka.TopicID{15: byte(n), 14: byte(n >> 8), 13: 1}
		created := &pb.TopicCreated{Name: fmt.Sprint("topic-", n), Id: id[:]}
		for i := range 10 {
			replicas := []kafka.BrokerID{kafka.BrokerID((n + i) % 3), kafka.BrokerID((n + i + 1) % 3), kafka.BrokerID((n + i + 2) % 3)}
			created.Partitions = append(created.Partitions, metadata.PartitionMessage(&metadata.Partition{Replicas: replicas, ISR: replicas}))
			c.Sizes[kafka.TopicPartition{Topic: id, Partition: int32(i)}] = int64(1000 + n%7*i)
		}
		records = append(records, &pb.Record{Kind: &pb.Record_TopicCreated{TopicCreated: created}})
	}
	c.Image, _ = metadata.Empty().Apply(1, &pb.Entry{Records: records})
	return c
}

func TestLargeCluster(t *testing.T) {
	c := large()
	plan := Make(c)
	checkPlan(t, c, plan)
	for _, b := range plan.Brokers {
		if b.Replicas < 6750 || b.Replicas > 8250 || b.Preferred < 2250 || b.Preferred > 2750 {
			t.Errorf("broker %d has %d replicas and is preferred leader of %d partitions, want about 7500 and 2500", b.ID, b.Replicas, b.Preferred)
		}
	}
	if n := len(plan.Moves); n > 11_000 {
		t.Errorf("%d moves", n)
	}
}

func BenchmarkPlan(b *testing.B) {
	c := large()
	for b.Loop() {
		Make(c)
	}
}

// TestAssignBackToFullDisk: a replica that a move has not removed yet needs no space.
func TestAssignBackToFullDisk(t *testing.T) {
	c := parseCluster(t, `broker 1 disk=1000/990
		broker 2 disk=1000/100
		broker 3 disk=1000/900
		topic orders assignment=1 bytes=100 moving=0:2`)
	for to, unmet := range map[kafka.BrokerID]int{1: 0, 3: 1} {
		if plan := Assign(c, c.Image.Topic("orders").TopicPartition(0), []kafka.BrokerID{to}); len(plan.Unmet) != unmet {
			t.Errorf("to broker %d: %+v", to, plan.Unmet)
		}
	}
}
