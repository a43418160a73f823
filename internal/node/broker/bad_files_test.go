package broker_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/store"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

func TestUnreadableIdentityIsRestored(t *testing.T) {
	for _, set := range []string{"rack=a", "wal.dir=/wal"} {
		nodetest.Sub(t, set, func(t *testing.T) {
			o := newOrders(t, set)
			o.produce(0, 30)
			identity := o.Nodes[1].Store.Identity()
			o.crash()
			o.must(o.Disks[2].Corrupt("/data/node", 20, 1))
			o.Prepare = func(n *nodetest.Node) {
				n.Deps.FS = vfstest.NewBadSector(n.Deps.FS, vfstest.Sector{Name: "/data/node"}, vfstest.Unreadable)
			}
			o.StartAll()
			o.wantAll(30)
			if got := o.Nodes[1].Store.Identity(); got != identity {
				t.Errorf("identity %+v, want %+v", got, identity)
			}
		})
	}
}

// A node does not guess who it is, or where its WAL is.
func TestDamagedIdentityNeedsProof(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		o, disk := orders{t: t}, vfstest.NewMem(0)
		runAlone(t, disk, func(n *nodetest.Node) {
			nodetest.ProduceAll(t, n.Client(t, kgo.AllowAutoTopicCreation()), "orders", 0, 10)
		}, "wal.dir=/wal")
		o.must(disk.Corrupt("/data/node", 20, 1))
		unmarked := disk.Clone()
		o.must(unmarked.Remove("/data/metadata.mark"))
		for name, c := range map[string]struct {
			disk *vfstest.Mem
			set  []string
		}{
			"without wal.dir":  {disk, nil},
			"another wal.dir":  {disk, []string{"wal.dir=/other"}},
			"another node.id":  {disk, []string{"wal.dir=/wal", "node.id=2"}},
			"without the mark": {unmarked, []string{"wal.dir=/wal"}},
		} {
			err := nodetest.NewNode(t, smallNode(t, c.set...), c.disk).Start(testkit.Context(t, time.Minute))
			if err == nil || !strings.Contains(err.Error(), "/data/node") {
				t.Fatalf("%s: %v", name, err)
			}
		}
		runAlone(t, disk, func(n *nodetest.Node) {
			nodetest.ConsumeSet(t, n.Client(t, kgo.ConsumeTopics("orders")), 10)
		}, "wal.dir=/wal")
	})
}

// A single node needs no backup for its checkpoint: the files have all that it says.
func TestResetAfterDamagedCheckpoint(t *testing.T) {
	for _, end := range []string{"stop", "power cut"} {
		nodetest.Sub(t, end, func(t *testing.T) {
			o, disk := orders{t: t}, vfstest.NewMem(0)
			topics := []string{"orders", "compacted", "emptied", "trimmed", "unused"}
			offsets := func(n *nodetest.Node) (text string) {
				for _, topic := range topics {
					p := n.Store.Partition(n.Image().Topic(topic).TopicPartition(0))
					text += fmt.Sprintln(topic, p.LogStart(), p.LogEnd(), p.Damaged())
				}
				committed, err := kadm.NewClient(n.Client(t)).FetchOffsets(t.Context(), "group")
				o.must(err)
				return text + fmt.Sprint(committed["orders"][0].At)
			}
			var before string
			runAlone(t, disk, func(n *nodetest.Node) {
				client := n.Client(t)
				adm := kadm.NewClient(client)
				for _, topic := range topics {
					set := map[string]*string{}
					if topic == "compacted" {
						set = map[string]*string{"cleanup.policy": new("compact"), "segment.ms": new("1000")}
					}
					_, err := adm.CreateTopic(t.Context(), 1, 1, set, topic)
					o.must(err)
				}
				for range 5 {
					for _, topic := range topics[1:4] {
						nodetest.MustProduce(t, client, &kgo.Record{Topic: topic, Key: []byte("k"), Value: []byte("v")})
					}
					time.Sleep(time.Minute)
				}
				starts := kadm.OffsetsList{{Topic: "emptied", At: 5}, {Topic: "trimmed", At: 3}}
				_, err := adm.DeleteRecords(t.Context(), starts.Offsets())
				o.must(err)
				time.Sleep(2 * time.Hour) // the WAL forgets all that
				nodetest.ProduceAll(t, client, "orders", 0, 10)
				o.must(adm.CommitAllOffsets(t.Context(), "group", kadm.OffsetsList{{Topic: "orders", At: 7}}.Offsets()))
				before = offsets(n)
				if end != "stop" {
					disk = disk.Clone().PowerLoss(nil)
				}
			})
			o.must(vfs.ReplaceFile(disk, "/data/checkpoint", []byte("neither copy is left")))
			err := nodetest.NewNode(t, smallNode(t), disk).Start(testkit.Context(t, time.Minute))
			if err == nil || !strings.Contains(err.Error(), "chronik log reset-wal /data") {
				t.Fatal(err)
			}
			_, err = store.ResetWAL(t.Context(), disk, "/data", true, false)
			o.must(err)
			for range 2 {
				runAlone(t, disk, func(n *nodetest.Node) {
					nodetest.ConsumeSet(t, n.Client(t, kgo.ConsumeTopics("orders")), 10)
					time.Sleep(time.Minute)
					if after := offsets(n); after != before {
						t.Errorf("before:\n%s\nafter:\n%s", before, after)
					}
					n.AwaitProblems(t)
				})
			}
		})
	}
}

// denied returns a disk on which a partition's files are inaccessible until allow is called.
func denied(disk vfs.FS, id kafka.TopicPartition) (faulty *vfstest.Fault, allow func()) {
	faulty = vfstest.NewFault(disk, clock.System{})
	return faulty, faulty.Add(vfstest.Rule{Path: id.String(), Err: syscall.EACCES})
}

// Only its files tell where a replica ends, so the election waits for it as if it were down.
func TestGuessedEndIsNotReported(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		o := newOrders(t, "log.sync=background")
		o.produce(0, 3)
		time.Sleep(time.Second) // the logs begin to bypass the WAL
		o.produce(3, 30)
		time.Sleep(time.Second)
		id := o.Nodes[0].Image().Topic("orders").TopicPartition(0)
		disks := slices.Clone(o.Disks)
		for i := range disks {
			disks[i] = disks[i].Clone().Kill()
		}
		o.stopAll()
		o.Disks = disks
		o.Prepare = func(n *nodetest.Node) { n.Deps.FS, _ = denied(n.Deps.FS, id) }
		o.start(0, 1, 2)
		time.Sleep(time.Minute)
		img := o.Nodes[0].Image()
		for i, n := range o.Nodes {
			if n.Store.Partition(id).EndUnknown() == nil || !img.OwesReport(img.Partition(id), kafka.BrokerID(i+1)) {
				t.Errorf("node %d has reported its end, or knows it: %+v", i+1, img.Partition(id))
			}
		}
		o.stopAll()
		o.Prepare = nil
		o.StartAll()
		o.wantAll(30)
	})
}

func TestHealthReportsFilesOfDeletedTopic(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		var id kafka.TopicPartition
		o, disk := orders{t: t}, vfstest.NewMem(0)
		runAlone(t, disk, func(n *nodetest.Node) {
			nodetest.ProduceAll(t, n.Client(t, kgo.AllowAutoTopicCreation()), "orders", 0, 10)
			id = n.Image().Topic("orders").TopicPartition(0)
			disk = disk.Clone().Kill()
		}, "num.partitions=1")
		faulty, allow := denied(disk, id)
		n := nodetest.StartNode(t, smallNode(t), faulty)
		_, err := kadm.NewClient(n.Client(t)).DeleteTopic(t.Context(), "orders")
		o.must(err)
		time.Sleep(time.Minute)
		if v := n.AwaitProblems(t, "files_unreadable"); !strings.Contains(v.Problems[0].Why, id.String()) {
			t.Errorf("%+v", v)
		}
		allow()
		time.Sleep(time.Minute)
		n.AwaitProblems(t)
		if _, err := disk.Stat("/data/partitions/" + id.String()); err == nil {
			t.Error("the directory is still there")
		}
	})
}

// Node 1 loses a group of its WAL in a power cut. After the reset it keeps the rest of the
// partition that only it has, and does not lead the one of which node 2 has all records, even while
// node 2 is down.
func TestResetOfMember(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		o := newOrders(t)
		client := o.Client()
		for topic, replicas := range map[string][]int32{"alone": {1}, "pair": {1, 2}} {
			r := kmsg.NewPtrCreateTopicsRequest()
			r.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: topic, NumPartitions: -1, ReplicationFactor: -1,
				ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: replicas}}}}
			_, err := r.RequestWith(t.Context(), client)
			o.must(err)
			o.AwaitFullISR(topic)
		}
		nodetest.ProduceAll(t, client, "pair", 0, 5)
		nodetest.MustProduce(t, client, &kgo.Record{Topic: "pair", Value: []byte("in the bad sector")})
		nodetest.ProduceAll(t, client, "alone", 0, 10)
		client.Close()
		o.produce(0, 30)
		o.crash()
		files, err := vfstest.ReadFiles(o.Disks[0], "/data/wal")
		o.must(err)
		name := files.Holding("in the bad sector")[0]
		o.must(o.Disks[0].Corrupt(name, int64(bytes.Index(files[name], []byte("in the bad sector"))), 1))

		_, err = store.ResetWAL(t.Context(), o.Disks[0], "/data", true, true)
		o.must(err)
		o.start(0, 2)
		time.Sleep(2 * time.Minute)
		pair := o.Nodes[0].Image().Topic("pair").TopicPartition(0)
		if end := o.Nodes[0].Store.Partition(pair).LogEnd(); end != 5 {
			t.Fatalf("node 1 has %d records of the pair, want all but the last", end)
		}
		if p := o.Nodes[0].Image().Partition(pair); p.Leader != kafka.NoLeader {
			t.Errorf("the pair has a leader: %+v", p)
		}
		o.start(1)
		o.AwaitFullISR("orders")
		o.AwaitFullISR("pair")
		if end := o.Nodes[0].Store.Partition(pair).LogEnd(); end != 6 {
			t.Errorf("node 1 has %d records of the pair", end)
		}
		for topic, count := range map[string]int{"alone": 10, "orders": 30} {
			consumer := o.Client(kgo.ConsumeTopics(topic))
			nodetest.ConsumeSet(t, consumer, count)
			consumer.Close()
		}
	})
}
