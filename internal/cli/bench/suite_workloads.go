package bench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/vfs"
)

// The log of produceRetained. Both products have segments of an eighth of it.
const retentionBytes = 512 << 20

var retention = map[string]string{
	"retention.bytes": strconv.Itoa(retentionBytes), "segment.bytes": strconv.Itoa(retentionBytes / 8),
}

// produceRetained produces to a log that has reached retention.bytes, with one raw connection. It
// reads back the last half of that size, which retention does not delete meanwhile.
func produceRetained(ctx context.Context, o *Options, t *target) (*Report, error) {
	o.Records = retentionBytes * 5 / 4 / int64(o.RecordBytes)
	if t.start[0] < o.Records {
		if err := fill(ctx, o, t); err != nil {
			return nil, err
		}
	}
	for began := time.Now(); ; {
		starts, err := t.starts(ctx)
		if err != nil {
			return nil, err
		}
		if starts[0] > 0 {
			break
		}
		if time.Since(began) > patience || sleep(ctx, 100*time.Millisecond) != nil {
			return nil, errors.New("bench: retention deletes nothing; lower log.retention.check.interval.ms")
		}
	}
	if err := t.locate(ctx); err != nil {
		return nil, err
	}
	r, acked, err := produceRaw(ctx, o, t)
	if err != nil || !o.Verify {
		return r, err
	}
	batch := int64(o.BatchSize)
	skipped := max(0, acked[0].batches-retentionBytes/2/(batch*int64(o.RecordBytes)))
	t.start[0] += skipped * batch
	acked[0].batches -= skipped
	acked[0].records -= skipped * batch
	return r, verify(ctx, o, t, r, acked)
}

// produceWhole measures franz-go in bulk from its first record to its last acknowledgement. With
// many partitions a request has up to 100 MB, and an interval would count only a few responses.
func produceWhole(ctx context.Context, o *Options, t *target) (*Report, error) {
	o.Warmup, o.Duration = 0, o.Warmup+o.Duration
	totalBefore, compilersBefore := CPUOf(o.pids)
	began := time.Now()
	r, acked, err := produceClient(ctx, o, t)
	if err != nil {
		return nil, err
	}
	r.Elapsed = time.Since(began)
	r.BrokerCPU, r.compiling = CPUSince(o.pids, totalBefore, compilersBefore)
	r.Records = acked[0].records
	r.Bytes, r.RecordsPerSecond = r.Records*int64(o.RecordBytes), float64(r.Records)/r.Elapsed.Seconds()
	if !o.Verify {
		return r, nil
	}
	return r, verify(ctx, o, t, r, acked)
}

// patience limits the wait for the conditions of a workload.
const patience = time.Minute

const groupMembers = 4

// produceToGroup produces while a consumer group reads the topic. Only as many records count as the
// group has read, so that a broker gains nothing by starving consumers.
func produceToGroup(ctx context.Context, o *Options, t *target) (*Report, error) {
	group := fmt.Sprintf("%s-%08x", t.name, rand.Uint32()) // without the offsets of the last round
	var members []*kgo.Client
	for range groupMembers {
		// With an eager balancer, a stable group has all its assignments.
		client, err := o.connect(kgo.ConsumerGroup(group), kgo.ConsumeTopics(t.name),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), kgo.Balancers(kgo.RangeBalancer()),
			kgo.AutoCommitInterval(time.Second), kgo.HeartbeatInterval(250*time.Millisecond))
		if err != nil {
			return nil, fmt.Errorf("bench: %w", err)
		}
		defer client.Close()
		members = append(members, client)
	}
	for began := time.Now(); ; {
		groups, err := t.admin.DescribeGroups(ctx, group)
		if g := groups[group]; g.State == "Stable" && len(g.Members) == groupMembers {
			break
		}
		if time.Since(began) > patience || sleep(ctx, 100*time.Millisecond) != nil {
			return nil, errors.Join(fmt.Errorf("bench: group %s does not become stable", group), err)
		}
	}
	consumers := startLoad(groupMembers, func(w *worker) error { return poll(ctx, members[w.index], w) })
	consumers.running.Go(func() { consumers.phase.run(ctx, o.Warmup, o.Duration, nil) }) // as the producers
	r, err := produceTo(ctx, o, t)
	var read Report
	if err := errors.Join(err, consumers.finish(&read, o.Duration)); err != nil {
		return nil, err
	}
	r.Records = min(r.Records, read.Records)
	r.RecordsPerSecond = float64(r.Records) / r.Elapsed.Seconds()
	return r, nil
}

// poll counts the records that a member of a group receives.
func poll(ctx context.Context, member *kgo.Client, w *worker) error {
	for !w.phase.stop.Load() && ctx.Err() == nil {
		limited, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		fetches := member.PollFetches(limited)
		cancel()
		if err := fetches.Err(); err != nil && !errors.Is(err, context.DeadlineExceeded) {
			return fmt.Errorf("bench: consume in a group: %w", err)
		}
		if w.phase.measuring.Load() {
			w.meter.records.Add(int64(fetches.NumRecords()))
		}
	}
	return nil
}

// besideReader returns a trial that produces while another connection reads chronik's backlog again
// and again. Unless dir is "", each pass reads from the disk.
func (s *suite) besideReader(producers Options, dir string) trial {
	return func(ctx context.Context) (_ *Report, err error) {
		o := s.options(&s.chronik, bulk)
		o.Warmup, o.Duration, o.Records = 0, time.Hour, backlogRecords
		if o.Topic, err = s.backlog(ctx, &s.chronik); err != nil {
			return nil, err
		}
		return onTopic(ctx, &o, func(ctx context.Context, o *Options, t *target) (*Report, error) {
			syscall.Sync() // dirty pages stay in the cache
			reading, cancel := context.WithCancel(ctx)
			done := make(chan error, 1)
			go func() { done <- readAgain(reading, o, t, dir) }()
			r, err := Produce(ctx, producers)
			cancel()
			return r, errors.Join(err, <-done)
		})
	}
}

func readAgain(ctx context.Context, o *Options, t *target, dir string) error {
	for {
		if dir != "" {
			if err := evict(dir, t); err != nil {
				return fmt.Errorf("bench: drop %s from the page cache: %w", t.name, err)
			}
		}
		if _, err := consumeRaw(ctx, o, t); ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// evict drops the files of a topic from the page cache. dir contains the data of chronik's nodes.
func evict(dir string, t *target) error {
	var dropped int64
	for _, name := range filesOf(dir, t) {
		f, err := vfs.OS{}.Open(name)
		if err != nil {
			return err
		}
		size, err := f.Size()
		if err = errors.Join(err, f.DropCache(0, 0)); size > 0 && !f.Cached(size/2, 1) {
			dropped += size
		}
		if err := errors.Join(err, f.Close()); err != nil {
			return err
		}
	}
	if dropped < backlogRecords*1024/2 {
		return fmt.Errorf("only %d bytes were dropped; is %s on a disk?", dropped, dir)
	}
	return nil
}
