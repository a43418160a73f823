package publish

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// State says how much of a topic would survive the loss of the cluster.
type State string

// The states of a topic.
const (
	Protected   State = "protected"   // all but the newest records are in the bucket
	Behind      State = "behind"      // the topic is to be saved, but that is overdue or has not succeeded yet
	Unprotected State = "unprotected" // by the configuration, new records are not saved within seconds
	OptedOut    State = "opted_out"
	Stuck       State = "stuck" // the topic is being restored, and that keeps failing
)

// Protection is the state of a topic.
type Protection struct {
	Topic string
	State State
	Age   time.Duration // committed records older than this are in the bucket; Unconfirmed if that is not known
	Why   string        // empty if the topic is protected
}

// Unconfirmed is the age of a topic with a partition that its leader has not published yet.
const Unconfirmed time.Duration = math.MaxInt64

// Ages returns Protection.Age for each published topic, over the partitions that this node leads.
func (r *Publisher) Ages() map[kafka.TopicID]time.Duration {
	ages := map[kafka.TopicID]time.Duration{}
	r.eachAge(func(id kafka.TopicPartition, age time.Duration) { ages[id.Topic] = max(ages[id.Topic], age) })
	return ages
}

// eachAge calls f for each led partition that is to be published.
func (r *Publisher) eachAge(f func(kafka.TopicPartition, time.Duration)) {
	now, cuts := r.now(), r.cuts()
	for p := range r.o.Partitions {
		if _, _, leads := p.Leader(); !leads || !Publishes(p.Config()) {
			continue
		}
		age := Unconfirmed
		if until, _ := r.savedUntil(p.ID(), cuts); !until.IsZero() {
			age = max(now.Sub(until), 0)
		}
		f(p.ID(), age)
	}
}

// savedUntil returns the time before which all of a partition's commits are in the bucket; zero if
// that is unknown. A transaction counts only once it is in a backup.Cut. led is false if this node
// did not lead the partition when it last published.
func (r *Publisher) savedUntil(id kafka.TopicPartition, cuts bool) (until time.Time, led bool) {
	tier := r.o.Metadata.Image().PublishedTier(id)
	r.mu.Lock()
	defer r.mu.Unlock()
	x, c := r.mu.partitions[id], &r.mu.cut
	switch {
	case x == nil || x.p == nil:
		return until, false
	case x.tier.Drops(tier), cuts && !c.any:
		return until, true
	case cuts && c.until.Before(x.confirmed):
		return c.until, true
	}
	return x.confirmed, true
}

// LastCut returns the time before which all transactions are completely in the bucket (in a
// backup.Cut). It returns the current time if the cluster writes no cuts, and the zero time if this
// node has not seen a cut yet.
func (r *Publisher) LastCut() time.Time {
	if !r.cuts() {
		return r.now()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.mu.cut.any {
		return time.Time{}
	}
	return r.mu.cut.until
}

// awaitPoll is the time between two checks of Await.
const awaitPoll = 50 * time.Millisecond

// Await waits until the bucket has all records and transactions that were committed before a time,
// for a partition that this node leads. It gives up when limit or three publish intervals have
// passed since that time, whichever is shorter.
//
// DeleteRecords calls it, because Kafka Streams deletes the records that it has processed. If the
// deletion reached the bucket before the transaction that processed them, a restore would abort
// that transaction, and lack the records to repeat it.
func (r *Publisher) Await(ctx context.Context, id kafka.TopicPartition, before time.Time, limit time.Duration) {
	for r.now().Sub(before).Abs() < min(limit, 3*r.interval()) {
		if until, led := r.savedUntil(id, r.cuts()); !led || until.After(before) || !clock.Sleep(ctx, r.o.Clock, awaitPoll) {
			return
		}
	}
}

// answerStatus lists the partitions that this node has published.
func (r *Publisher) answerStatus(ctx context.Context) *answer {
	a := &answer{
		Partitions: map[string][]int32{}, Ages: map[string]int64{}, Obstacles: r.losses(ctx), Error: r.recordsProblem(),
	}
	if err := r.Failure(); err != nil {
		a.Error = err.Error()
	}
	r.eachAge(func(id kafka.TopicPartition, age time.Duration) {
		if topic := id.Topic.Hex(); age != Unconfirmed {
			a.Partitions[topic], a.Ages[topic] = append(a.Partitions[topic], id.Partition), max(a.Ages[topic], age.Milliseconds())
		}
	})
	for p := range r.o.Partitions {
		if _, _, leads := p.Leader(); leads && p.AwaitsReplacement() {
			why := fmt.Sprintf("the bucket has lost an object of partition %d; see `chronik cluster status`", p.ID().Partition)
			a.Obstacles[p.ID().Topic.Hex()] = why
		}
	}
	for topic := range r.o.Metadata.Image().Topics() {
		if topic.Loading() {
			if err := r.o.Uploads.Obstacle(topic.ID); err != nil {
				a.Obstacles[topic.ID.Hex()] = err.Error()
			}
		}
	}
	return a
}

// Protection asks all nodes how far they have published, and returns the state of the users'
// topics, by name.
func (r *Publisher) Protection(ctx context.Context) (all []Protection) {
	img, every := r.o.Metadata.Image(), r.interval()
	answers := sync.OnceValue(func() map[kafka.BrokerID]*answer {
		return (&cutter{r: r}).each(ctx, &step{Name: stepStatus}, noticeMax)
	})
	for topic := range img.Topics() {
		p := Protection{Topic: topic.Name, State: Unprotected, Age: Unconfirmed}
		switch {
		case topic.Internal:
			continue
		case img.Follows() != "":
			p.Why = "this cluster follows another one, which saves the records"
		case topic.Loading():
			p.State, p.Why = Behind, "it is being restored"
			for _, a := range answers() {
				if why := a.Obstacles[topic.ID.Hex()]; why != "" {
					p.State, p.Why = Stuck, why
				}
			}
		case img.Uploads(topic) && every > 0:
			p = published(topic, answers(), max(overdueMin, 3*every))
		case img.Uploads(topic):
			p.Why = "only its closed segments are in the bucket"
		case topic.Tiered():
			p.Why = "it has remote.log.copy.disable=true"
		case img.BacksUp():
			p.State, p.Why = OptedOut, "it has "+metadata.TopicBackupKey+"=false"
		default:
			p.Why = "its records are only on the disks"
		}
		all = append(all, p)
	}
	return all
}

// published returns the state of a topic according to the leaders of its partitions.
func published(topic *metadata.Topic, answers map[kafka.BrokerID]*answer, overdue time.Duration) Protection {
	have, slowest := map[int32]bool{}, &answer{}
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		a := answers[node]
		if why := a.Obstacles[topic.ID.Hex()]; why != "" {
			return Protection{Topic: topic.Name, State: Behind, Age: Unconfirmed, Why: why}
		}
		for _, index := range a.Partitions[topic.ID.Hex()] {
			have[index] = true
		}
		if a.Ages[topic.ID.Hex()] > slowest.Ages[topic.ID.Hex()] {
			slowest = a
		}
	}
	p := Protection{Topic: topic.Name, State: Behind, Age: Unconfirmed}
	for at := range topic.Partitions.All() {
		switch a := answers[at.Leader]; {
		case have[at.Index]:
			continue
		case a == nil:
			p.Why = fmt.Sprintf("partition %d has no leader, which also holds back the backup of consumer offsets", at.Index)
		case a.Error != "":
			p.Why = fmt.Sprintf("node %d leads partition %d: %s", at.Leader, at.Index, a.Error)
		default:
			p.Why = fmt.Sprintf("node %d is uploading partition %d", at.Leader, at.Index)
		}
		return p
	}
	switch p.Age = time.Duration(slowest.Ages[topic.ID.Hex()]) * time.Millisecond; {
	case p.Age <= overdue:
		p.State = Protected
	case slowest.Error != "":
		p.Why = slowest.Error
	default:
		p.Why = "its records are still being uploaded"
	}
	return p
}
