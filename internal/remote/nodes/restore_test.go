package nodes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/ownership"
	"chronik/internal/remote/restore"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// A new node continues with the topics of a lost one from the bucket alone, and the lost one must
// not use the bucket any more.
func TestRestoreFromBucket(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		set := []string{"bucket=file://" + nodetest.Dir(t), "backup.interval.ms=1000"}
		lost := nodetest.Start(t, append(set, "log.retention.hours=1000")...)
		ctx := testkit.Context(t, 2*time.Minute)
		adm := kadm.NewClient(lost.Client(t))
		config := map[string]*string{"remote.storage.enable": new("true"), "segment.bytes": new("1048576"), "retention.ms": new("-1")}
		withTable := maps.Clone(config)
		withTable["chronik.table"], withTable["chronik.table.interval.ms"] = new("iceberg"), new("1000")
		for topic, config := range map[string]map[string]*string{"orders": withTable, "local": nil} {
			if _, err := adm.CreateTopic(ctx, 1, 1, config, topic); err != nil {
				t.Fatal(err)
			}
		}
		if err := alterCluster(ctx, adm, metadata.SuperUsersKey, "User:alice"); err != nil {
			t.Fatal(err)
		}
		forkAndDelete(ctx, t, lost, config)
		const records = 600
		client := lost.Client(t)
		for i := range records {
			for _, topic := range []string{"orders", "local"} {
				client.Produce(ctx, &kgo.Record{Topic: topic, Value: valueOf(i)}, func(_ *kgo.Record, err error) {
					if err != nil {
						t.Error(err)
					}
				})
			}
			if i%100 == 0 {
				if err := client.Flush(ctx); err != nil {
					t.Fatal(err)
				}
			}
		}
		if err := client.Flush(ctx); err != nil {
			t.Fatal(err)
		}
		offsets := kadm.Offsets{}
		offsets.AddOffset("orders", 0, 100, -1)
		offsets.AddOffset("local", 0, 100, -1)
		if err := adm.CommitAllOffsets(ctx, "readers", offsets); err != nil {
			t.Fatal(err)
		}
		late := kadm.Offsets{}
		late.AddOffset("orders", 0, records, -1)
		if err := adm.CommitAllOffsets(ctx, "done", late); err != nil {
			t.Fatal(err)
		}
		var tier *metadata.Tier
		var plan *restore.Result
		var err error
		t.Cleanup(func() {
			if t.Failed() {
				t.Logf("tier %+v; plan %+v, %v", tier, plan, err)
			}
		})
		testkit.Eventually(t, "closed segments uploaded and saved", func() bool {
			tier = lost.Image().Topic("orders").Partitions.At(0).Tier
			plan, err = lost.Restores.Plan(ctx, lost.Image().ClusterID())
			return tier != nil && tier.End > 300 && err == nil && plan.Records == int64(tier.End)+1 && plan.Groups == 2 && plan.Topics == 4
		})
		testkit.Eventually(t, "the table has all records", func() bool { return nodetest.TableRows(ctx, lost, "orders") == records })

		found := nodetest.Start(t, set...)
		adm = kadm.NewClient(found.Client(t))
		old := lost.Image().ClusterID()
		if _, err := adm.CreateTopic(ctx, 1, 1, nil, "orders"); err != nil {
			t.Fatal(err)
		}
		if plan, err := found.Restores.Plan(ctx, old); err != nil || len(plan.Failed) != 1 {
			t.Errorf("plan with another topic of the same name: %+v, %v", plan, err)
		}
		if _, err := adm.DeleteTopic(ctx, "orders"); err != nil {
			t.Fatal(err)
		}
		if err := alterCluster(ctx, adm, metadata.SuperUsersKey, "User:bob"); err != nil {
			t.Fatal(err)
		}
		if err := alterCluster(ctx, adm, metadata.BucketDirectoryKey, old); err != nil {
			t.Fatal(err)
		}
		var result *restore.Result
		testkit.Eventually(t, "restored", func() bool {
			o, err := found.Restores.Overview(ctx)
			if err != nil {
				t.Fatal(err)
			}
			for _, s := range o.Clusters {
				if s.Directory == old {
					result = s.Restored
				}
			}
			return result != nil
		})
		if len(result.Failed) > 0 || result.Topics != 4 || result.Groups != 2 {
			t.Errorf("result %+v", result)
		}
		if who := strings.Join(found.Image().ACLs().SuperUsers(), " "); who != "User:alice User:bob" {
			t.Errorf("the super users are %s", who)
		}
		for fork, want := range map[string]kafka.Offset{"full": 1, "early": 0} {
			if topic := found.Image().Topic(fork); topic == nil || topic.Partitions.At(0).Tier.End != want {
				t.Errorf("fork %s: %+v, want %d records", fork, topic, want)
			}
		}
		if source := found.Image().Topic("full").ForkOf; !found.Image().HasDroppedTier(source) || found.Image().TopicByID(source) != nil {
			t.Error("the objects of the deleted topic will never be removed")
		}
		if c := found.Live.Load().Topic; c.RetentionMillis != (1000 * time.Hour).Milliseconds() {
			t.Errorf("the default retention is %d ms, less than in the lost cluster", c.RetentionMillis)
		}
		lostRecords := map[string]int64{}
		for _, l := range result.Lost {
			lostRecords[l.Topic] = int64(l.To - l.From)
		}
		if want := records - int64(tier.End); lostRecords["orders"] != want || lostRecords["local"] != records {
			t.Errorf("lost %v, want %d and %d", lostRecords, want, records)
		}

		reader := found.Client(t, kgo.ConsumeTopics("orders"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		for next := int64(0); next < int64(tier.End); {
			fetches := reader.PollFetches(ctx)
			if err := fetches.Err(); err != nil {
				t.Fatal(err)
			}
			fetches.EachRecord(func(r *kgo.Record) {
				if r.Offset != next || string(r.Value) != string(valueOf(int(next))) {
					t.Fatalf("offset %d has %.20q, want %d", r.Offset, r.Value, next)
				}
				next++
			})
		}
		r, err := reader.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte("new")}).First()
		if err != nil || r.Offset != int64(tier.End) {
			t.Errorf("the next record has the offset %d, %v, want %d", r.Offset, err, tier.End)
		}
		testkit.Eventually(t, "the table has the records of the restored topic", func() bool { return nodetest.TableRows(ctx, found, "orders") == int64(tier.End)+1 })
		for group, want := range map[string]int64{"readers": 100, "done": int64(tier.End)} {
			committed, err := adm.FetchOffsets(ctx, group)
			o, ok := committed.Lookup("orders", 0)
			if err != nil || !ok || o.At != want {
				t.Errorf("group %s continues at %+v, %v, want %d", group, o, err, want)
			}
			if o, ok := committed.Lookup("local", 0); ok {
				t.Errorf("group %s has the offset %d in a topic whose records are lost", group, o.At)
			}
		}
		testkit.Eventually(t, "the original cluster is fenced", func() bool { return errors.Is(lost.Backups.Fenced(), ownership.ErrFenced) })
		if err := found.Backups.Fenced(); err != nil {
			t.Error(err)
		}
	})
}

// The last node of a cluster has no quorum, and serves no groups. It must not replace the offsets
// that it has saved by none.
func TestBackupWithoutQuorum(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const groups = 30
		c := nodetest.NewCluster(t, 3, "bucket=file:///bucket", "backup.interval.ms=1000")
		client, ctx := c.Client(), testkit.Context(t, 2*time.Minute)
		nodetest.CreateTiered(t, client, "orders", 3)
		offsets := kadm.Offsets{}
		offsets.AddOffset("orders", 0, 0, -1)
		for i := range groups {
			if err := kadm.NewClient(client).CommitAllOffsets(ctx, fmt.Sprint("group-", i), offsets); err != nil {
				t.Fatal(err)
			}
		}
		client.Close()
		last := c.Nodes[2]
		saved := func() int {
			plan, err := last.Restores.Plan(ctx, last.Image().ClusterID())
			if err != nil { // a report was replaced meanwhile
				return -1
			}
			return plan.Groups
		}
		testkit.Eventually(t, "all groups are saved", func() bool { return saved() == groups })
		c.Stop(0)
		c.Stop(1)
		testkit.Eventually(t, "the lease ends", func() bool { return !last.LeaseValid() })
		time.Sleep(2500 * time.Millisecond) // for two reports
		testkit.Eventually(t, "all groups are still saved", func() bool { return saved() == groups })
	})
}

// forkAndDelete makes two forks of a topic, with one record and without any, and deletes the topic.
func forkAndDelete(ctx context.Context, t *testing.T, n *nodetest.Node, config map[string]*string) {
	t.Helper()
	const source = "deleted"
	client := n.Client(t)
	defer client.Close() // its requests would create the topic again
	adm := kadm.NewClient(client)
	_, err := adm.CreateTopic(ctx, 1, 1, config, source)
	if err == nil {
		err = client.ProduceSync(ctx, &kgo.Record{Topic: source}).FirstErr()
	}
	if err == nil {
		_, err = adm.CreateTopic(ctx, 1, 1, map[string]*string{"fork.of": new(source)}, "full")
	}
	if err == nil {
		_, err = adm.CreateTopic(ctx, 1, 1, map[string]*string{"fork.of": new(source), "fork.at": new("1")}, "early")
	}
	if err == nil {
		_, err = adm.DeleteTopic(ctx, source)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// valueOf returns a value of 4 KiB that differs for each number.
func valueOf(i int) []byte { return []byte(strings.Repeat(fmt.Sprintf("%08d", i), 512)) }

func alterCluster(ctx context.Context, adm *kadm.Client, key, value string) error {
	results, err := adm.AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Op: kadm.SetConfig, Name: key, Value: &value}})
	if err != nil {
		return err
	}
	return results[0].Err
}
