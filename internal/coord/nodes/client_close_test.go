package nodes

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/nodetest"
)

// Any test may happen to close a member just as it gets its partitions. The second such test of a
// process would crash it without kgotest.ShareMutex.
func TestMemberClosesDuringItsAssignment(t *testing.T) {
	type offsets = map[string]map[int32]kgo.Offset
	for _, name := range []string{"first", "second"} {
		nodetest.Sub(t, name, func(t *testing.T) {
			n := nodetest.Start(t)
			admin := kadm.NewClient(n.Client(t))
			nodetest.CreateTopic(t, admin, "orders", 1)
			fetched := make(chan struct{})
			closing := make(chan struct{})
			hold := kgo.AdjustFetchOffsetsFn(func(_ context.Context, o offsets) (offsets, error) {
				close(fetched)
				<-closing
				return o, nil
			})
			member := n.Client(t, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("orders"), hold)
			<-fetched
			go func() {
				synctest.Wait()
				close(closing)
			}()
			member.Close()
			groups, err := admin.DescribeGroups(t.Context(), "g")
			if err != nil || len(groups["g"].Members) > 0 {
				t.Fatalf("the member has not left: %+v, %v", groups, err)
			}
		})
	}
}
