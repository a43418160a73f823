package feed

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
	"chronik/internal/storage/log"
)

// partition is a linked partition that this node leads, for one leader epoch and one link state in
// the metadata. If either changes, the fetcher creates a new one.
type partition struct {
	*replica.Partition
	name  source.Name
	epoch kafka.LeaderEpoch
	topic *metadata.LinkedTopic
	state metadata.LinkedPartition

	// The remaining fields are guarded by fetcher.mu.
	fetchState *fetchState          // nil while no session fetches the partition
	busy       bool                 // a trim is running
	report     *metadata.LinkReport // for the controller; the partition waits for the result
	beginAt    kafka.Offset         // where a trim must move the log's start; see mustBegin
	outside    bool                 // the source has answered OFFSET_OUT_OF_RANGE
	fresh      bool                 // this fetcher has seen its creation, and has not fetched it yet
	fails      int                  // in a row
	retryAt    time.Time
	waits      string // why the partition makes no progress

	// The source's offsets as of its last response; NoOffset if unknown.
	sourceStart, sourceStable, sourceEnd kafka.Offset
	// trimTo is the source's log start. It is set only after the logs were compared.
	trimTo kafka.Offset
	// synced is the latest time at which this log is known to have had all of the source's records.
	synced time.Time
	// mark is the source's end at an earlier time. When the log reaches that end, synced advances
	// to that time.
	mark struct {
		end kafka.Offset
		at  time.Time
	}
	lastTimestamp int64
	// Totals of the fetched bytes and offsets, for estimates, and of the messages converted from
	// old formats.
	bytes, offsets, converted int64
}

// fetchState is a partition's position in a session. It lasts until the first error; the partition
// is then compared with the source again, and gets a new fetchState.
//
// A session fetches the next response while it appends the previous one, so end can be ahead of the
// log. Suppose that the log ends at 100, offsets 100 to 199 are being appended, and 200 to 299 have
// arrived. If the first append fails, so does the second, because it does not continue the log.
// Each piece refers to the fetchState that it was fetched for, so that the second error is ignored
// (liveLocked) and cannot stop the partition after it has begun anew.
//
// A new fetchState begins by fetching the log's last batch again, and compares it with the local
// one (last). If the source has lost records and written others since, the partition stops instead
// of mixing two histories.
type fetchState struct {
	*partition
	session     *session
	sourceID    kafka.TopicID
	sourceEpoch kafka.LeaderEpoch
	// end and lastEpoch describe the log after the appends that are under way.
	end       kafka.Offset
	lastEpoch kafka.LeaderEpoch
	// last is the header of the log's last batch, until it has been compared with the source's;
	// then nil.
	last    record.Batch
	doubted bool // the last response was NOT_LEADER_OR_FOLLOWER
	empty   int  // responses without records since the last one with some of this partition
}

func (p *partition) feed() replica.Feed { return p.Feed(p.epoch) }

func (t *fetchState) liveLocked() bool { return t.partition.fetchState == t }

// offset returns where the next fetch begins.
func (t *fetchState) offset() kafka.Offset {
	if t.last != nil {
		return t.end - 1
	}
	return max(t.end, t.state.Start)
}

// syncedLocked returns the current value of synced. A fetch session omits unchanged partitions from
// its responses, so for a partition that has caught up, each response counts.
func (p *partition) syncedLocked() time.Time {
	if t := p.fetchState; t != nil && p.sourceEnd != kafka.NoOffset && t.last == nil && t.end >= p.sourceEnd {
		return target.Later(p.synced, t.session.answered)
	}
	return p.synced
}

// purgedSuffixes end the names of the topics whose records Kafka Streams deletes as soon as it has
// processed them.
var purgedSuffixes = []string{"-repartition", "-subscription-registration-topic", "-subscription-response-topic"}

func stopReport(cause metadata.StopCause, from, to kafka.Offset, format string, args ...any) *metadata.LinkReport {
	return &metadata.LinkReport{Stop: &metadata.LinkStop{Cause: cause, From: from, To: to, Text: fmt.Sprintf(format, args...)}}
}

// endsInOwnEpoch reports whether the last record has one of this cluster's own leader epochs,
// beyond the source's. That happens if a restore has the records written after a cutover, but
// metadata from before it.
func (t *fetchState) endsInOwnEpoch() bool {
	return t.sourceEpoch >= 0 && t.lastEpoch > max(t.sourceEpoch, metadata.LinkEpochs)
}

// stop returns the report that stops the partition. If the log has records of this cluster's own
// clients, the report does not advise deleting it.
func (t *fetchState) stop(cause metadata.StopCause, from, to kafka.Offset, format string, args ...any) *metadata.LinkReport {
	if t.endsInOwnEpoch() {
		other := ""
		if t.topic.SourceID.IsZero() {
			other = ". Use --recopy only if the source has created the topic anew"
		}
		return stopReport(metadata.StopDiffers, 0, t.end-1, "offset %d has leader epoch %d, and the source is at %d, so the last records were "+
			"probably written in this cluster, after a cutover that a restore or promotion has missed; "+
			"keep them with `chronik link cutover %s --force`, since --recopy would delete them%s", t.end-1, t.lastEpoch, t.sourceEpoch, t.name.Topic, other)
	}
	return stopReport(cause, from, to, format, args...)
}

func (t *fetchState) truncated(from, to kafka.Offset) *metadata.LinkReport {
	return t.stop(metadata.StopTruncated, from, to, "the source has lost offsets %d to %d, which were copied; "+
		"remove them here with `chronik link resume %s/%d --discard`", from, to-1, t.name.Topic, t.name.Index)
}

func (t *fetchState) differs(at kafka.Offset, how string) *metadata.LinkReport {
	return t.stop(metadata.StopDiffers, 0, at, "the source has other records than this copy at offset %d: %s; "+
		"copy the topic anew with `chronik link resume %s --recopy`", at, how, t.name.Topic)
}

// lost returns the report for offsets that the source deleted before they were copied. They can be
// skipped without asking if the copy has not begun yet, or if their only reader has deleted them.
func (t *fetchState) lost(from, to kafka.Offset) *metadata.LinkReport {
	r := t.stop(metadata.StopLost, from, to, "the source has deleted offsets %d to %d before they were copied; go on without them "+
		"and without the older records with `chronik link resume %s/%d --skip`", from, to-1, t.name.Topic, t.name.Index)
	needless := t.fresh && t.end <= t.state.Start ||
		slices.ContainsFunc(purgedSuffixes, func(suffix string) bool { return strings.HasSuffix(t.name.Topic, suffix) })
	if r.Stop.Cause == metadata.StopLost && (needless || t.state.Order == metadata.OrderSkip) {
		r.Stop, r.Skip = nil, r.Stop
	}
	return r
}

// skip makes the log end at a later offset, below which the caller then deletes everything.
//
// The markers of open transactions may be among the skipped offsets, so ABORT markers take their
// place. They apply only to records that are deleted: if such a transaction goes on at the source,
// its next batch begins it anew here. The report is set if there are fewer skipped offsets than
// markers.
func (p *partition) skip(to kafka.Offset) (*metadata.LinkReport, error) {
	r := CompactedRange{From: p.LogEnd(), Next: to}
	if r.From >= to {
		return nil, nil
	}
	open, err := p.openTransactions()
	if err != nil {
		return nil, err
	}
	if kafka.Offset(len(open)) > to-r.From {
		return stopReport(metadata.StopLost, r.From, to, "the source has deleted offsets %d to %d before they were copied, and some of %d open "+
			"transactions may have ended there; copy the topic anew with `chronik link resume %s --recopy`", r.From, to-1, len(open), p.name.Topic), nil
	}
	for i, producer := range open {
		r.Batches = append(r.Batches, AbortMarker(producer, r.From+kafka.Offset(i), max(p.LastEpoch(), 0), max(producer.LastTimestamp, 0))...)
	}
	return nil, p.feed().Append(r)
}

func AbortMarker(producer log.ProducerState, at kafka.Offset, epoch kafka.LeaderEpoch, millis int64) record.Batch {
	marker := record.Batch(record.AppendEndTransaction(nil, producer.ID, producer.Epoch,
		record.EndTransaction{Type: record.ControlAbort, CoordinatorEpoch: max(producer.CoordinatorEpoch, 0)}, millis))
	marker.SetBaseOffset(at)
	marker.SetLeaderEpoch(epoch)
	return marker
}

func (p *partition) openTransactions() ([]log.ProducerState, error) {
	producers, err := p.Producers()
	return slices.DeleteFunc(producers, func(s log.ProducerState) bool { return s.TransactionStart == kafka.NoOffset }), err
}

// advise completes the report of a StopCompacted. An operator must not accept that stop while a
// transaction is open: if the source has removed its ABORT marker, the producer's next COMMIT would
// commit the aborted records here. An empty range tells the controller so.
func (p *partition) advise(stop metadata.LinkStop) *metadata.LinkStop {
	if stop.Cause != metadata.StopCompacted {
		return &stop
	}
	settled := p.LogEnd() == stop.From // otherwise an append is under way
	if open, err := p.openTransactions(); settled && err == nil && len(open) == 0 {
		stop.Text += ", or accept that with --skip"
	} else {
		stop.To, stop.Text = stop.From, stop.Text+", since the end of a transaction may be missing, too"
	}
	return &stop
}
