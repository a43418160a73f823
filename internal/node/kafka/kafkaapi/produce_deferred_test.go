package kafkaapi

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
)

// distant is a metadata store whose controller takes a while to answer.
type distant struct {
	metadata.Store
	delay time.Duration
}

func (d distant) Barrier(ctx context.Context) error {
	if !clock.Sleep(ctx, clock.System{}, d.delay) {
		return ctx.Err()
	}
	return d.Store.Barrier(ctx)
}

func (d distant) SetConfig(ctx context.Context, cmd metadata.SetConfig, validateOnly bool) error {
	if !clock.Sleep(ctx, clock.System{}, d.delay) {
		return ctx.Err()
	}
	return d.Store.SetConfig(ctx, cmd, validateOnly)
}

// sendAndClose sends records with acks=0, each in its own request, and closes the connection before
// their replies run. It returns the number of requests that have failed.
func (c *dataCluster) sendAndClose(topic *metadata.Topic, records int) (failed int) {
	var replies []Reply
	for range records {
		replies = append(replies, c.dispatch(9, produceOf(topic, 0, batchOf(nil, "v"))))
	}
	closed, cancel := context.WithCancel(c.t.Context())
	cancel()
	for _, reply := range replies {
		if reply(closed).Close {
			failed++
		}
	}
	return failed
}

// With acks=0, the default of kafka-go, a short program closes its connection right after sending.
func TestDeferredAppendOutlastsItsConnection(t *testing.T) {
	for name, prepare := range map[string]func(*dataCluster) *metadata.Topic{
		"topic created through another node": func(c *dataCluster) *metadata.Topic {
			old := c.Store.Image()
			topic := c.create("t", 1)
			c.Store = &lagging{Store: c.Store, old: old}
			return topic
		},
		"inherited policy": (*dataCluster).createHeir,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newData(t)
				topic := prepare(c)
				c.Store = distant{c.Store, time.Millisecond}
				if failed := c.sendAndClose(topic, 3); failed > 0 {
					t.Fatalf("%d records are lost", failed)
				}
				if next := c.produceOne(topic, 1, batchOf(nil, "v")).BaseOffset; next != 3 {
					t.Errorf("the next record has the offset %d", next)
				}
			})
		})
	}
}

// A node that stops waits for its connections, so their requests must not wait one after another.
func TestClosedConnectionWaitsOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		topic := c.createHeir()
		c.Store = distant{c.Store, time.Hour}
		began := time.Now()
		if failed := c.sendAndClose(topic, 10); failed != 10 || time.Since(began) > afterCloseMax {
			t.Errorf("%d requests have failed after %v", failed, time.Since(began))
		}
	})
}

func (c *dataCluster) createHeir() *metadata.Topic {
	c.t.Helper()
	cmd := metadata.CreateTopic{Name: "t", ID: kafka.NewTopicID(), Partitions: 1, ReplicationFactor: 1,
		Config: map[string]string{"cleanup.policy": "compact"}, InheritedPolicy: true}
	if err := c.Store.CreateTopics(c.t.Context(), []metadata.CreateTopic{cmd}, false)[0].Err; err != nil {
		c.t.Fatal(err)
	}
	if err := c.waitApplied(c.t.Context()); err != nil {
		c.t.Fatal(err)
	}
	topic := c.Store.Image().Topic(cmd.Name)
	c.Bounds = func(context.Context, []kafka.TopicPartition) map[kafka.TopicPartition]bounds.Bounds {
		return map[kafka.TopicPartition]bounds.Bounds{topic.TopicPartition(0): {}}
	}
	return topic
}
