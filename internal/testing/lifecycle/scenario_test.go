package lifecycle

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/lists"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

const stepsPerSeed = 24

func TestScenario(t *testing.T) {
	for seed := range testkit.Seeds(t, 8, 2) {
		nodetest.Sub(t, fmt.Sprint("seed ", seed), func(t *testing.T) {
			w := newWorld(t, seed)
			for taken := 0; taken < stepsPerSeed; {
				if w.take(w.chooseStep()) {
					taken++
				}
			}
			w.finish()
		})
	}
}

// world is the operator's clusters, and the ledger.
type world struct {
	t     *testing.T
	rng   *rand.Rand
	began time.Time

	bucket   *buckettest.Mem
	source   *nodetest.Node // of the link
	primary  *cluster
	standby  *cluster // may be nil, or down
	promoted bool     // the primary was a standby

	topics     []*topic
	numbers    int // given to records, schemas, users and quotas
	lastWrites map[writer]item
	rows       map[string][]item // of the tables' files
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{
		t: t, rng: rand.New(rand.NewPCG(seed, 0)), began: time.Now(), bucket: buckettest.NewMem(clock.System{}, 0),
		lastWrites: map[writer]item{}, rows: map[string][]item{},
		topics: []*topic{
			{name: "orders", state: newState()},
			{name: "jobs", state: newState(), expires: true},
			{name: linkedName, state: newState()},
			{name: forkName, state: newState()},
		},
	}
	w.primary = w.newCluster(w.size())
	w.primary.run("backup on")
	w.primary.run("region publish 1s")
	w.primary.run("topic create %s -c errors.deadletterqueue.group.enable=true", letterTopic)
	w.primary.run("group config %s -c share.isolation.level=read_committed -c errors.deadletterqueue.topic.name=%s "+
		"-c errors.deadletterqueue.copy.record.enable=true", workers, letterTopic)
	for _, tp := range w.topics[:2] {
		w.create(tp)
		w.consume(tp)
		w.register(tp)
		w.allow(tp)
		w.limit(tp)
	}
	w.link(w.topics[2])
	w.compare()
	if w.rng.IntN(2) == 0 {
		w.follow(nil)
		w.compare()
	}
	return w
}

// size returns the number of nodes for a new cluster. Single nodes cost less.
func (w *world) size() int { return []int{1, 1, 3}[w.rng.IntN(3)] }

func (w *world) number() int {
	w.numbers++
	return w.numbers
}

func pick[T any](w *world, all []T) T { return all[w.rng.IntN(len(all))] }

// step is something that the operator or a client does.
type step struct {
	name   string
	weight int
	may    condition
	do     func(*world, *topic) // changes the clusters, and the ledger
}

type condition func(*world, *topic) bool

func both(a, b condition) condition {
	return func(w *world, tp *topic) bool { return a(w, tp) && b(w, tp) }
}

func (w *world) chooseStep() (step, *topic) {
	tp, steps := pick(w, w.topics), slices.Concat(clientSteps, topicSteps, clusterSteps)
	if tp.mirrors() {
		steps = linkSteps
	}
	var lots []step
	for _, s := range steps {
		lots = append(lots, slices.Repeat([]step{s}, s.weight)...)
	}
	return pick(w, lots), tp
}

// take takes a step if it is possible, and compares the clusters with the ledger.
func (w *world) take(s step, tp *topic) bool {
	if !s.may(w, tp) {
		return false
	}
	w.t.Logf("%v: %s (%s)", time.Since(w.began).Round(time.Second), s.name, tp.name)
	s.do(w, tp)
	w.compare()
	return true
}

func (w *world) compare() {
	w.t.Helper()
	w.await("the primary", func() []string { return w.differences(w.primary, w.topics) })
	if w.following() {
		copies := lists.Map(w.topics, func(tp *topic) *topic { return tp.after(standby) })
		w.await("the standby", func() []string { return w.differences(w.standby, copies) })
	}
}

// finish brings to light what no observation shows: it ends the migration, undoes the deletions,
// adds partitions, and works off the queue.
func (w *world) finish() {
	w.dropStandby()
	for _, tp := range w.topics {
		for _, s := range []step{cutOverStep, undoStep, growStep} {
			w.take(s, tp)
		}
	}
	w.take(workStep, w.topics[0])

	directories := map[string]bool{}
	for _, key := range w.keys(w.primary.image().BucketDirectory() + "/") {
		directories[strings.Split(key, "/")[1]+"/"] = true
	}
	for directory := range directories {
		wantRows(w.t, []string{directory})
	}
}

// keys lists the objects in the bucket.
func (w *world) keys(prefix string) (keys []string) {
	for o, err := range w.bucket.List(w.t.Context(), prefix, "") {
		w.check(err)
		keys = append(keys, o.Key)
	}
	return keys
}

func (w *world) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) awaitSettled(c *cluster) {
	w.t.Helper()
	w.await("the nodes", c.unsettled)
}
