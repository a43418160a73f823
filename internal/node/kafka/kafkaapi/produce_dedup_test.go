package kafkaapi

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/dedup"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/testing/vfstest"
)

// relay sends to partition 0 of a topic with chronik.dedup.header. Each letter of a text is a
// record whose ID and value it is; a digit is a record without an ID.
type relay struct {
	*dataCluster
	fs      *vfstest.Fault
	topic   *metadata.Topic
	process byte

	from          kafka.Producer
	transactional bool
	codec         record.Codec
	key           []byte
}

const (
	plain       = -1 // in place of a sequence number
	droppedBase = -1
)

func (r *relay) batch(sequence int32, text string) []byte {
	b := record.NewBuilder()
	if b.Codec = r.codec; sequence != plain {
		b.ProducerID, b.ProducerEpoch = r.from.ID, r.from.Epoch
		b.BaseSequence, b.Transactional = sequence, r.transactional
	}
	for _, c := range []byte(text) {
		var headers []record.Header
		if c > '9' {
			headers = append(headers, record.Header{Key: "id", Value: []byte{c}})
		}
		b.Add(time.Now().UnixMilli(), r.key, []byte{c}, headers...)
	}
	built, err := b.AppendTo(nil, new(record.Codecs))
	if err != nil {
		r.t.Fatal(err)
	}
	return built
}

func (r *relay) request(sequence int32, text string) *kmsg.ProduceRequest {
	req := produceOf(r.topic, -1, r.batch(sequence, text))
	if r.transactional {
		req.TransactionID = new("relay")
	}
	return req
}

func (r *relay) answer(req *kmsg.ProduceRequest) kmsg.ProduceResponseTopicPartition {
	return call[*kmsg.ProduceResponse](r.cluster, 11, req).Topics[0].Partitions[0]
}

// send wants a batch acknowledged with a base offset.
func (r *relay) send(sequence int32, text string, base int64) {
	r.t.Helper()
	if got := r.answer(r.request(sequence, text)); got.ErrorCode != 0 || got.BaseOffset != base {
		r.t.Fatalf("%q: offset %d, %s %s; want offset %d", text, got.BaseOffset, codeName(got.ErrorCode),
			deref(got.ErrorMessage), base)
	}
}

func (r *relay) refused(sequence int32, text string, want *kafka.Error) {
	r.t.Helper()
	r.wantCode(text, r.answer(r.request(sequence, text)).ErrorCode, want)
}

func (r *relay) partition() *replica.Partition {
	p, err := r.Replicas.Partition(r.topic.TopicPartition(0))
	if err != nil {
		r.t.Fatal(err)
	}
	return p
}

// has wants a committed log, with a dot for each offset that has no record.
func (r *relay) has(want string) {
	r.t.Helper()
	p := r.partition()
	got := []byte(strings.Repeat(".", int(p.HighWatermark())))
	read, err := p.ReadCommitted(r.t.Context(), p.LogStart(), 1<<20)
	for rec, failed := range read.Records(r.t.Context()) {
		if err = failed; err == nil {
			got[rec.Offset] = rec.Value[0]
		}
	}
	if string(got) != want || err != nil {
		r.t.Fatalf("the log has %q, want %q; %v", got, want, err)
	}
}

func (r *relay) newLeader() {
	r.stop()
	r.process++
	r.dataCluster = startData(r.t, r.fs, "/data", r.process, unverified)
}

const unverified = "transaction.partition.verification.enable=false"

func (r *relay) configure(key string, value *string) {
	err := r.Store.SetConfig(r.t.Context(), metadata.SetConfig{
		Resource: metadata.Resource{Type: metadata.TopicResource,
			Name: r.topic.Name}, Values: map[string]*string{key: value},
	}, false)
	if err != nil || r.Replicas.WaitApplied(r.t.Context(), r.Store.Image().Offset()) != nil {
		r.t.Fatal(err)
	}
}

func (r *relay) end(id kafka.ProducerID, how record.ControlType) {
	p, marker := r.partition(), record.AppendEndTransaction(nil, id, 0, record.EndTransaction{Type: how},
		time.Now().UnixMilli())
	a, err := p.Append(replica.AppendRequest{Batches: marker, Origin: record.FromCoordinator,
		LeaderEpoch: kafka.NoLeaderEpoch})
	if err != nil || p.Wait(r.t.Context(), replica.AcksAll, a, time.Time{}) != nil {
		r.t.Fatal(err)
	}
}

func runRelays(t *testing.T, cases map[string]func(*relay)) {
	for name, run := range cases {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &relay{fs: vfstest.NewFault(vfstest.NewMem(0), clock.System{}), process: 1,
					from: kafka.Producer{ID: 7}, key: []byte("k")}
				r.dataCluster = startData(t, r.fs, "/data", 1, unverified)
				r.topic = r.create("orders", 2, config.DedupHeaderKey, "id", config.DedupRecordsKey, "8")
				run(r)
			})
		})
	}
}

func TestDuplicatesAreDropped(t *testing.T) {
	runRelays(t, map[string]func(*relay){
		"at each place of a batch, with each codec": func(r *relay) {
			r.send(plain, "ab", 0)
			r.send(plain, "abc", 0)
			r.send(plain, "dab", 3)
			r.send(plain, "ba", droppedBase)
			r.send(plain, "e1e1", 4)
			r.has("abcde1.1")
			for i, text := range []string{"efe", "fgf", "ghg", "hih"} {
				r.codec = record.Codec(i + 1)
				r.send(plain, text, int64(7+i))
			}
			r.has("abcde1.1fghi")
			if w := r.partition().Window(); w.Dropped != 15 || w.Short != "" {
				r.t.Errorf("the status is %+v", w)
			}
		},
		"the base offset is never negative": func(r *relay) {
			r.send(plain, "a", 0)
			r.send(plain, "aaab", 0)
			r.has("a..b")
		},
		"only within the window, and the log": func(r *relay) {
			r.send(plain, "abcdefghi", 0)
			r.send(plain, "ba", 8)
			if _, err := r.partition().DeleteRecords(r.t.Context(), 5); err != nil {
				r.t.Fatal(err)
			}
			r.send(plain, "fe", 9)
			r.has(".....fghiae")
		},
		"not after the erasure of the original": func(r *relay) {
			r.send(plain, "abc", 0)
			_, epoch, _ := r.partition().Leader()
			offsets := erased.ListOf(erased.Range{From: 1, End: 2, Epoch: epoch}).Pack()
			erase := &metadata.Erase{Request: [16]byte{1}, Searched: []kafka.TopicID{r.topic.ID},
				Partitions: []metadata.ErasedPartition{{Partition: r.topic.TopicPartition(0), Offsets: offsets}}}
			if err := r.Store.ChangeErasures(r.t.Context(), metadata.ChangeErasures{Erase: erase}, false); err != nil {
				r.t.Fatal(err)
			}
			r.send(plain, "abc", 2)
			r.send(plain, "b", droppedBase)
		},
		"only with the same key": func(r *relay) {
			r.send(plain, "a", 0)
			r.key = []byte("other")
			r.send(plain, "a", 1)
			r.key = nil
			r.refused(plain, "1b", kafka.ErrInvalidRecord)
			r.send(plain, "1", 2)
			r.topic = r.create("single", 1, config.DedupHeaderKey, "id")
			r.send(plain, "aab", 0)
			r.has("a.b")
		},
		"by a new leader, and after a rest": func(r *relay) {
			r.send(plain, "abac", 0)
			r.newLeader()
			r.send(plain, "abcd", 1)
			time.Sleep(11 * time.Minute)
			if used, _ := r.Replicas.WindowBytes(); used != 0 {
				r.t.Errorf("an idle partition holds %d bytes", used)
			}
			r.send(plain, "abcde", 1)
			r.has("ab.cde")
		},
		"also those from before the setting, or of another header": func(r *relay) {
			r.configure(config.DedupHeaderKey, nil)
			r.send(plain, "aa", 0)
			r.configure(config.DedupHeaderKey, new("other"))
			r.send(plain, "ab", 2)
			r.configure(config.DedupHeaderKey, new("id"))
			r.send(plain, "ab", droppedBase)
		},
		"not by a dry run, nor in a verbatim copy": func(r *relay) {
			r.answer(CheckAppend(r.topic.Name, r.topic.ID, 0, r.batch(plain, "a")))
			r.send(plain, "a", 0)
			copied := r.request(plain, "ab")
			copied.UnknownTags.Set(dedup.VerbatimTag, nil)
			r.answer(copied)
			r.send(plain, "b", droppedBase)
			r.has("aab")
		},
		"not after a failed append": func(r *relay) {
			r.send(0, "a", 0)
			r.refused(5, "b", errGap)
			r.send(plain, "b", 1)
		},
		"not before the original is durable": func(r *relay) {
			r.send(plain, "0", 0)
			defer r.fs.Add(vfstest.Rule{Op: vfstest.OpSync, Delay: time.Second})()
			began, original := time.Now(), r.dispatch(11, r.request(plain, "a"))
			if r.send(plain, "a", droppedBase); time.Since(began) < time.Second {
				r.t.Error("the duplicate was acknowledged at once")
			}
			original(r.t.Context())
		},
	})
}

func TestSequencesRunAheadOfTheLog(t *testing.T) {
	runRelays(t, map[string]func(*relay){
		"the leader expects exactly the next one": func(r *relay) {
			r.send(plain, "ab", 0)
			r.send(0, "ab", droppedBase)
			r.refused(3, "a", errGap)
			r.send(2, "acb", 1)
			r.refused(6, "d", errGap)
			r.send(5, "d", 3)
			r.from.Epoch++
			r.send(0, "a", droppedBase)
			r.from.Epoch--
			r.refused(6, "e", kafka.ErrInvalidProducerEpoch)
			r.has("abcd")
		},
		"duplicates wait for their turn": func(r *relay) {
			r.send(0, "a", 0)
			(&sequencer{dataCluster: r.dataCluster, topic: r.topic, id: r.from.ID}).refuse(1)
			r.refused(2, "a", errEarly)
			r.send(1, "b", 1)
			r.send(2, "a", droppedBase)
		},
		"retries get the first answer, although the window has moved on": func(r *relay) {
			r.send(0, "ab", 0)
			r.send(2, "ab", droppedBase)
			r.send(4, "a1cb", 1)
			r.send(plain, "2222222222", 4)
			r.send(2, "ab", droppedBase)
			r.send(4, "a1cb", 1)
			r.send(0, "ab", 0)
			r.has("ab1c2222222222")
		},
		"a new leader recognizes retries": func(r *relay) {
			r.send(0, "ab", 0)
			r.send(2, "ab", droppedBase)
			r.send(4, "a1bcb", 1)
			r.newLeader()
			r.send(2, "ab", droppedBase)
			again := r.request(4, "a1bcb")
			AskForDuplicates(again)
			if got := r.answer(again); got.BaseOffset != 1 || fmt.Sprintf("%05b", Duplicates(&got).Bits) != "[10101]" {
				r.t.Errorf("the retry gets %+v", got)
			}
			r.has("ab1.c")
		},
		"new records with used sequence numbers are no retry": func(r *relay) {
			r.send(0, "ab", 0)
			r.send(2, "ab", droppedBase)
			r.send(4, "c", 2)
			r.newLeader()
			r.refused(4, "xy", errGap)
			r.refused(1, "x", errGap)
			r.send(2, "ax", 3)
			r.has("abc.x")
		},
		"a retry that a new leader cannot verify is stored": func(r *relay) {
			r.send(0, "ab", 0)
			r.send(2, "ab", droppedBase)
			r.send(4, "a1cb", 1)
			r.configure(config.DedupHeaderKey, nil)
			r.newLeader()
			r.send(2, "ab", 4)
			r.send(4, "a1cb", 1)
			r.has("ab1caba..b")
		},
		"also the first of five batches in flight": func(r *relay) {
			r.send(plain, "a", 0)
			r.send(0, "ab", 0)
			for i := range int32(4) {
				r.send(2+2*i, "11", int64(2+2*i))
			}
			r.newLeader()
			r.send(0, "ab", 0)
			r.has("ab11111111a")
		},
		"but not one that the log may have": func(r *relay) {
			for sequence := range int32(6) {
				r.send(sequence, "1", int64(sequence))
			}
			r.refused(0, "1", errGap)
		},
		"a new leader believes the oldest batch, also without the setting": func(r *relay) {
			r.send(0, "a", 0)
			r.send(1, "a", droppedBase)
			r.configure(config.DedupHeaderKey, nil)
			r.newLeader()
			time.Sleep(time.Hour)
			r.refused(3, "c", errEarly) // it has overtaken 2
			r.refused(4, "d", errEarly)
			r.send(2, "b", 1)
			r.send(3, "c", 2)
			r.send(4, "d", 3)
			r.refused(9, "e", errGap)
		},
		"so does a leader that has forgotten the producer": func(r *relay) {
			r.send(0, "a", 0)
			r.send(1, "a", droppedBase)
			time.Sleep(time.Hour)
			r.refused(2, "b", errEarly)
			r.send(2, "b", 1)
		},
	})
}

func TestDuplicatesInTransactions(t *testing.T) {
	begin := func(r *relay) {
		r.transactional = true
		r.send(0, "ab", 0)
		r.send(2, "bc", 1)
		r.refused(plain, "xa", kafka.ErrNotEnoughReplicas)
		r.from.ID++
		r.refused(0, "xa", kafka.ErrNotEnoughReplicas)
	}
	runRelays(t, map[string]func(*relay){
		"without acks, an undecided record is stored": func(r *relay) {
			begin(r)
			r.dispatch(11, produceOf(r.topic, 0, r.batch(plain, "a")))(r.t.Context())
			r.end(7, record.ControlAbort)
			r.has("...a.")
		},
		"a transaction does not go on after an election that may have lost its records": func(r *relay) {
			r.send(plain, "a", 0)
			r.configure("sync", new("interval"))
			r.transactional = true
			r.send(0, "b", 1)
			r.send(1, "a", droppedBase)
			r.newLeader()
			r.refused(2, "c", errEarly)
			r.refused(2, "c", errGap)
		},
		"but a rest loses none": func(r *relay) {
			r.configure("sync", new("interval"))
			r.transactional = true
			r.send(0, "aa", 0)
			r.end(7, record.ControlCommit)
			time.Sleep(time.Hour)
			r.refused(2, "b", errEarly)
			r.send(2, "b", 2)
		},
		"an expired producer of version 1 may begin anywhere, as in every topic": func(r *relay) {
			r.transactional = true
			r.send(40, "a", 0)
		},
		"a transaction does not rely on an original that may not be fsynced": func(r *relay) {
			r.configure("sync", new("background"))
			r.send(plain, "ab", 0)
			r.transactional = true
			r.send(0, "a", 2)
			r.send(1, "ab", droppedBase)
			r.end(7, record.ControlCommit)
			r.newLeader()
			r.from.ID++
			r.send(0, "b", droppedBase)
		},
		"a transaction goes on at a new leader": func(r *relay) {
			r.send(plain, "a", 0)
			r.transactional = true
			r.send(0, "b", 1)
			r.send(1, "a", droppedBase)
			r.newLeader()
			r.refused(2, "bc", errEarly)
			r.send(2, "bc", 1)
			r.end(7, record.ControlCommit)
			r.has("abc.")
		},
	})
	for _, when := range []string{"never", "before the marker", "after the marker"} {
		for how, want := range map[record.ControlType]string{record.ControlCommit: "abc.x",
			record.ControlAbort: "....xa"} {
			runRelays(t, map[string]func(*relay){want + ", new leader " + when: func(r *relay) {
				if begin(r); when == "before the marker" {
					r.newLeader()
					r.refused(plain, "a", kafka.ErrNotEnoughReplicas)
				}
				if r.end(7, how); when == "after the marker" {
					r.newLeader()
				}
				r.send(plain, "xa", 4)
				r.has(want)
			}})
		}
	}
}

func TestWindowThatCannotBeLoaded(t *testing.T) {
	runRelays(t, map[string]func(*relay){"a slow disk": func(r *relay) {
		r.send(plain, "ab", 0)
		r.newLeader()
		r.send(plain, "1", 2)
		r.configure(config.DedupRecordsKey, new("9"))
		remove := r.fs.Add(vfstest.Rule{Op: vfstest.OpRead, Delay: 30 * time.Second})
		began := time.Now()
		r.send(plain, "a", 3)
		if took, w := time.Since(began), r.partition().Window(); took != 2*time.Second ||
			!strings.Contains(w.Short, "only 0 of 9") {
			r.t.Errorf("after %v, the status is %+v", took, w)
		}
		remove()
		time.Sleep(time.Minute)
		r.send(plain, "b", droppedBase)
	}})
}
