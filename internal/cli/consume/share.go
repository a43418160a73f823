package consume

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/human"
	"chronik/internal/base/shell"
	"chronik/internal/cli/exit"
)

const (
	// shareRecords limits the records that one fetch locks.
	shareRecords = 500
	// shareWait is the maximum wait of a ShareFetch. It is short, because the client asks one node
	// at a time.
	shareWait = 50 * time.Millisecond
	// topicsInterval is the time between two checks of the topics' IDs.
	topicsInterval = 2 * time.Second
)

// checkShare refuses flags for settings that a share group has for all its members together.
func (p *consumeFlags) checkShare(cmd *cobra.Command) error {
	switch group := shell.Word(p.group); {
	case !p.share:
	case p.group == "":
		return exit.Usagef("--share needs the name of the group: chronik consume TOPIC --share --group GROUP")
	case p.from != "":
		return exit.Usagef("--from and --share exclude each other: a new group starts at the end, or at the start after "+
			"`chronik group config %s -c share.auto.offset.reset=earliest`; `chronik group reset-offsets` moves an existing one", group)
	case cmd.Flags().Changed("isolation"):
		return exit.Usagef("--isolation and --share exclude each other: set share.isolation.level with `chronik group config %s`", group)
	}
	return nil
}

// checkGroupType refuses a group of another type, which the client would try to join forever.
func (p *consumeFlags) checkGroupType(ctx context.Context, client *kgo.Client) error {
	if !p.share {
		return nil
	}
	coordinator := kadm.NewClient(client).FindGroupCoordinators(ctx, p.group)[p.group]
	if coordinator.Err != nil {
		return fmt.Errorf("group %s: %w", p.group, coordinator.Err)
	}
	resp, err := kmsg.NewPtrListGroupsRequest().RequestWith(ctx, client.Broker(int(coordinator.NodeID)))
	if err != nil {
		return nil // skip the check: the consumer will wait for the next coordinator
	}
	for _, g := range resp.Groups {
		if g.Group == p.group && !strings.EqualFold(g.GroupType, "share") {
			return fmt.Errorf("%s is not a share group: choose another name, omit --share, "+
				"or delete it and its offsets with `chronik group delete %s`", p.group, shell.Word(p.group))
		}
	}
	return nil
}

// shareOptions returns the options of a member that fetches only when it can print: a record that
// it locks and then releases unprinted has used up one of its deliveries.
func (p *consumeFlags) shareOptions(topics []string) []kgo.Opt {
	return []kgo.Opt{
		kgo.ConsumeTopics(topics...), kgo.ShareGroup(p.group), kgo.MetadataMaxAge(2 * time.Second), kgo.FetchMaxWait(shareWait),
		kgo.ShareMaxRecords(p.shareRecords()), kgo.ShareMaxRecordsStrict(), kgo.ShareAckCallback(p.acks.take),
	}
}

func (p *consumeFlags) shareRecords() int32 {
	if p.count > 0 {
		return int32(min(p.count, shareRecords))
	}
	return shareRecords
}

// acknowledgements keeps the last failure that the client has reported.
type acknowledgements struct {
	mu struct {
		sync.Mutex
		failed error
	}
}

func (a *acknowledgements) take(_ *kgo.Client, results kgo.ShareAckResults) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range results {
		switch {
		case errors.Is(r.Err, kerr.InvalidRecordState):
			a.mu.failed = fmt.Errorf("%s/%d: their locks have expired, or the leader has changed; "+
				"for a slow reader, raise share.record.lock.duration.ms with `chronik group config`", r.Topic, r.Partition)
		case r.Err != nil:
			a.mu.failed = fmt.Errorf("%s/%d: %w", r.Topic, r.Partition, r.Err)
		}
	}
}

// flush waits for the results of all acknowledgements, and returns a failure since the last call.
func (a *acknowledgements) flush(ctx context.Context, client *kgo.Client, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	err := client.FlushAcks(ctx)
	a.mu.Lock()
	defer a.mu.Unlock()
	if err, a.mu.failed = errors.Join(err, a.mu.failed), nil; err != nil {
		return fmt.Errorf("printed records were not accepted, and may be delivered again: %w", err)
	}
	return nil
}

// takeShared prints fetched records, accepts those that the output's reader has got, and releases
// the others. It reports whether --count is reached.
func (r *reading) takeShared(ctx context.Context, fetches kgo.Fetches) (done bool, err error) {
	h := r.newHandover(fetches.Records())
	for len(h.held) > 0 && !done && err == nil && h.lost == nil && (h.blind || ctx.Err() == nil) {
		err = h.pass(ctx)
		done = err == nil && r.printed == r.flags.count
	}
	h.releaseFrom(0)
	if h.confirm(ctx); h.lost != nil {
		if done || ctx.Err() != nil {
			return done, h.lost
		}
		r.note("%v", h.lost) // this happens after a leader change, for example
	}
	if err == nil && !done { // after a pause, the pipe has a record, and new ones would only wait
		err = h.awaitReader(ctx, 0)
	}
	if err == nil && !done && r.pipe != nil {
		_, err = drained(r.pipe, 0) // without a reader, another fetch would only use up deliveries
	}
	switch {
	case errors.Is(err, syscall.EPIPE) && h.blind:
		r.note("the output was closed after %s, which count as done even if nothing has read them; "+
			"-n takes a number of records", human.Count(r.printed, "record"))
	case errors.Is(err, syscall.EPIPE):
		r.note("the output was closed after %s; those count as done, and the others stay in the queue",
			human.Count(r.printed, "record"))
	case errors.Is(err, context.Canceled):
		return true, nil
	}
	return done, err
}

// checkTopicIDs fails if a topic was deleted and created again. The client keeps the old ID, and
// fetches nothing once the group has assigned it the new one.
func (r *reading) checkTopicIDs(ctx context.Context) error {
	if !r.flags.share || time.Since(r.idsChecked) < topicsInterval {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, topicsInterval)
	defer cancel()
	topics, _ := kadm.NewClient(r.client).ListTopicsWithInternal(ctx, r.topics...) // reading.ask reports any failure
	r.idsChecked = time.Now()
	for _, t := range topics.Sorted() {
		if t.Err != nil {
			continue
		}
		if id, ok := r.ids[t.Topic]; ok && id != t.ID {
			return fmt.Errorf("consume %s: the topic was deleted and created again; repeat the command to read the new one", t.Topic)
		}
		r.ids[t.Topic] = t.ID
	}
	return nil
}
