package nodes

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cli/apply"
	"chronik/internal/node/broker"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

func TestApplyFileAddsReplicas(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "state.yaml")
		c := nodetest.StoppedCluster(t, 3, "apply.file="+file)
		c.Prepare = func(n *nodetest.Node) { n.Deps.Apply = apply.OnNode }
		startWith := func(replicas string) {
			if err := os.WriteFile(file, []byte("topics: {orders: {partitions: 1, replicas: "+replicas+"}}"), 0o600); err != nil {
				t.Fatal(err)
			}
			c.StartAll()
		}
		awaitInSync := func(replicas int) {
			t.Helper()
			testkit.Eventually(t, "the topic has the file's replicas, all in sync", func() bool {
				topic := c.Nodes[0].Image().Topic("orders")
				return topic != nil && len(topic.Partitions.At(0).Replicas) == replicas && len(topic.Partitions.At(0).ISR) == replicas
			})
		}
		startWith("2")
		awaitInSync(2)
		for i := range c.Nodes {
			c.Stop(i)
		}
		startWith("3")
		awaitInSync(3)
		c.Nodes[0].AwaitProblems(t)
	})
}

// A client that comes before the file is applied creates only what the file will not create.
func TestAutoCreationWaitsForApplyFile(t *testing.T) {
	for name, row := range map[string]struct {
		file       string
		partitions int
	}{
		"applied": {"topics: {orders: {partitions: 7}}", 7},
		"refused": {"topics: {orders: {partitions: 7, replicas: 9}}", 7},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T) {
				file := filepath.Join(t.TempDir(), "state.yaml")
				if err := os.WriteFile(file, []byte(row.file), 0o600); err != nil {
					t.Fatal(err)
				}
				c := nodetest.StoppedCluster(t, 1, "apply.file="+file, "num.partitions=2")
				gate := make(chan struct{})
				c.Prepare = func(n *nodetest.Node) {
					n.Deps.Apply = func(ctx context.Context, in *broker.Inside) {
						in.Clock = gatedClock{in.Clock, gate}
						apply.OnNode(ctx, in)
					}
				}
				c.StartAll()
				n := c.Nodes[0]
				client := n.Client(t)
				ask := func(topic string) kmsg.MetadataResponseTopic {
					req := kmsg.NewPtrMetadataRequest()
					req.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
					req.AllowAutoTopicCreation = true
					return nodetest.Ask[*kmsg.MetadataResponse](t, client, int(n.ID), req).Topics[0]
				}
				time.Sleep(time.Second)
				if got := ask("orders"); got.ErrorCode != kafka.ErrLeaderNotAvailable.Code {
					t.Errorf("the file's topic has error %d and %d partitions", got.ErrorCode, len(got.Partitions))
				}
				if got := ask("other"); len(got.Partitions) != 2 {
					t.Errorf("another topic has error %d and %d partitions", got.ErrorCode, len(got.Partitions))
				}
				close(gate)
				testkit.Eventually(t, "the topic exists", func() bool { return ask("orders").ErrorCode == 0 })
				if got := len(ask("orders").Partitions); got != row.partitions {
					t.Errorf("the topic has %d partitions, want %d", got, row.partitions)
				}
			})
		})
	}
}

func TestAutoCreationTakesSettingsOfApplyFile(t *testing.T) {
	const compacted = "topics:\n  keys: {partitions: 3, config: {cleanup.policy: compact%s}}\n"
	for name, file := range map[string]string{
		"another topic is refused": fmt.Sprintf(compacted, "") + "  other: {replicas: 9}",
		"another topic is invalid": fmt.Sprintf(compacted, "") + "  other: {config: {retention.msx: 1}}",
		"unknown section":          fmt.Sprintf(compacted, "") + "quota: []",
		"a setting is refused":     fmt.Sprintf(compacted, ", chronik.table: iceberg, remote.storage.enable: true"),
		"a setting is invalid":     fmt.Sprintf(compacted, ", segment.ms: soon"),
		"applied":                  fmt.Sprintf(compacted, ""),
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T) {
				path := filepath.Join(t.TempDir(), "state.yaml")
				write := func(text string) {
					if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
						t.Fatal(err)
					}
					time.Sleep(10 * time.Second)
				}
				write("topics: {}")
				c := nodetest.StoppedCluster(t, 1, "apply.file="+path)
				c.Prepare = func(n *nodetest.Node) { n.Deps.Apply = apply.OnNode }
				c.StartAll()
				n := c.Nodes[0]
				write(file)
				for _, next := range []string{"topics: [", file} { // not YAML: the last version counts
					client := n.Client(t, kgo.AllowAutoTopicCreation())
					if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "keys", Key: []byte("a")}).FirstErr(); err != nil {
						t.Fatal(err)
					}
					topic := n.Image().Topic("keys")
					if topic.Partitions.Len() != 3 || !maps.Equal(topic.Config, map[string]string{"cleanup.policy": "compact"}) {
						t.Errorf("%d partitions, and the settings %v", topic.Partitions.Len(), topic.Config)
					}
					write(next)
					if _, err := kadm.NewClient(client).DeleteTopic(t.Context(), "keys"); err != nil {
						t.Fatal(err)
					}
				}
			})
		})
	}
}

// gatedClock holds up whoever asks for the time until the gate is closed.
type gatedClock struct {
	clock.Clock
	gate <-chan struct{}
}

func (c gatedClock) Now() time.Time {
	<-c.gate
	return c.Clock.Now()
}
