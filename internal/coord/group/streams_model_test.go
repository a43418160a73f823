package group

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/streams"
)

// streamsWorld has stream threads that come and go, lose answers and are slow to stop tasks, while
// topics change and coordinators fail in the middle of operations.
type streamsWorld struct {
	*application
	r       *rand.Rand
	threads []*streamThread
}

func TestStreamsModel(t *testing.T) {
	for seed := range uint64(150) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := &streamsWorld{application: newApplication(t), r: rand.New(rand.NewPCG(seed, 1071))}
			w.config.InitialRebalanceDelay = time.Duration(seed%2) * 3 * time.Second
			for _, id := range []string{"a1", "b1", "a2", "c1", "b2"}[:1+seed%5] {
				w.threads = append(w.threads, &streamThread{id: id})
			}
			for range 250 {
				w.step()
				w.checkSafety()
			}
			w.checkConvergence()
		})
	}
}

func (w *streamsWorld) step() {
	th, written := w.threads[w.r.IntN(len(w.threads))], len(w.Log)
	switch n := w.r.IntN(100); {
	case n < 50:
		w.exchange(th)
	case n < 68:
		th.runs = th.told
	case n < 80: // the answer is lost
		_, _ = w.send(th.request())
		th.reported = nil
		w.mayFailOver(written)
	case n < 84:
		r := th.request()
		leaves(r)
		_, _ = w.send(r)
		*th = streamThread{id: th.id}
		w.mayFailOver(written)
	case n < 89:
		w.Advance(time.Duration(w.r.IntN(25))*time.Second, w.Do)
		w.mayFailOver(written)
	case n < 92:
		w.Do(func(tx *coordinator.Tx) { _ = w.m.Delete(tx, "g") })
		w.mayFailOver(written)
	case n < 94:
		w.partition(1+w.r.IntN(6), []string{"in", "r", "log"}[:min(3, w.r.IntN(12))]...)
	case n < 97:
		w.config.StandbyReplicas = w.r.IntN(3)
	default:
		before, _ := w.m.StreamsDescribe("g")
		w.failOver(written)
		if after, _ := w.m.StreamsDescribe("g"); !reflect.DeepEqual(before, after) {
			w.t.Fatalf("a failover changed\n%+v to\n%+v", before, after)
		}
	}
}

// mayFailOver sometimes loses some of the records after the committed ones.
func (w *streamsWorld) mayFailOver(committed int) {
	if w.r.IntN(2) == 0 {
		w.failOver(committed + w.r.IntN(len(w.Log)-committed+1))
	}
}

// failOver loads the first records of the log, of which some are compacted.
func (w *streamsWorld) failOver(end int) {
	cleaned := w.r.IntN(end + 1)
	w.reload(slices.Concat(compactedLog(w.Log[:cleaned]), w.Log[cleaned:end]))
}

func (w *streamsWorld) exchange(th *streamThread) {
	switch resp, err := w.send(th.request()); {
	case err == nil:
		th.receive(resp)
	case errors.Is(err, kafka.ErrFencedMemberEpoch), errors.Is(err, kafka.ErrUnknownMemberID), errors.Is(err, kafka.ErrGroupIDNotFound):
		*th = streamThread{id: th.id}
	default:
		w.t.Fatalf("%+v: %v", th, err)
	}
}

// checkSafety checks what the members run, by their own account, and returns the number of tasks.
func (w *streamsWorld) checkSafety() (n int) {
	g, ok := w.m.groups["g"].(*streamsGroup)
	runner := map[string]string{}
	for _, th := range w.threads {
		if !ok || g.members[th.id] == nil { // its commits fail
			continue
		}
		for task := range th.runs {
			places := []string{fmt.Sprintf("task %s_%d in process %s", task.Subtopology, task.Partition, th.id[:1])}
			if n++; task.Role == streams.Active {
				places = append(places, "active task "+task.String())
			}
			for _, place := range places {
				if runner[place] != "" {
					w.t.Fatalf("%s and %s run %s", runner[place], th.id, place)
				}
				runner[place] = th.id
			}
		}
	}
	return n
}

func (w *streamsWorld) checkConvergence() {
	partitions := max(1, int(w.topics.Partitions("in")))
	w.partition(partitions, "in", "r", "log")
	processes := map[byte]bool{}
	for range 10 {
		for _, th := range w.threads {
			th.runs, processes[th.id[0]] = th.told, true
			w.exchange(th)
			w.checkSafety()
		}
		w.Advance(time.Second, w.Do)
	}
	tasks, written := fmt.Sprint(partitions*(2+min(w.config.StandbyReplicas, len(processes)-1))), len(w.Log)
	w.settle(w.threads...)
	w.want("state and further records", []any{w.view().State, len(w.Log) - written}, "[Stable 0]")
	w.want("running tasks", w.checkSafety(), tasks)
	for _, th := range w.threads {
		w.want("endpoints", len(th.endpoints.rows), fmt.Sprint(len(processes)))
		w.want("partitions at endpoints", w.checkEndpoints(th), tasks)
	}
	w.Advance(time.Minute, w.Do)
	w.Do(func(tx *coordinator.Tx) { w.want("delete", w.m.Delete(tx, "g"), "<nil>") })
	for _, rec := range compactedLog(w.Log) {
		if rec.Value != nil {
			w.t.Errorf("record %q outlives its group", rec.Key)
		}
	}
}

// checkEndpoints checks that a thread knows where tasks run, and returns their number.
func (w *streamsWorld) checkEndpoints(th *streamThread) (n int) {
	for _, row := range th.endpoints.rows {
		check := func(topic string, partitions []int32, role streams.Role) {
			for _, p := range partitions {
				task := streams.Task{Subtopology: map[string]string{"in": "0", "r": "1"}[topic], Partition: p, Role: role}
				if n++; !slices.ContainsFunc(w.threads, func(o *streamThread) bool { return o.id[:1] == row.UserEndpoint.Host && o.runs.Has(task) }) {
					w.t.Fatalf("%s looks for %v at %s", th.id, task, row.UserEndpoint.Host)
				}
			}
		}
		for _, p := range row.ActivePartitions {
			check(p.Topic, p.Partitions, streams.Active)
		}
		for _, p := range row.StandbyPartitions {
			check(p.Topic, p.Partitions, streams.Standby)
		}
	}
	return n
}
