//go:build integration

package matrix

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/lists"
	"chronik/internal/testing/nodetest"
)

// tourKinds have the things that clients name: members, queues, transactions and schemas.
var tourKinds = []string{"classic group", "queue", "in a transaction", "with schemas"}

// buildTour adds a subject of each of the tourKinds, and returns these subjects.
func (w *world) buildTour(prefix, suffix string) []*subject {
	known := len(w.subjects)
	for i, name := range tourKinds {
		k := kinds[slices.IndexFunc(kinds, func(k *kind) bool { return k.name == name })]
		w.build(k, prefix+string(rune('a'+i))+suffix)
	}
	return slices.Clone(w.subjects[known:])
}

// tour runs the steps of all operations, and passes on the answers. It makes none of the checks of
// a cell, which cost more than the steps. Settings are left out, because they differ only in a key.
// Changes of subjects come last, and those of the cluster have only their dry runs.
func (w *world) tour(subjects []*subject, waysOf func(*subject) []*way, visit func(*way, string, answer)) {
	for _, changing := range []bool{false, true} {
		for _, o := range operations() {
			if o.back != nil || (changing && o.scope == ofCluster) {
				continue
			}
			involved := subjects
			if o.scope&(ofTopic|ofGroup) == 0 {
				involved = subjects[:1]
			}
			for _, s := range involved {
				s.tour(o, changing, waysOf(s), visit)
			}
		}
	}
}

// tour runs the steps of an operation that change nothing, or else all steps of one that does.
func (s *subject) tour(o *operation, changing bool, ways []*way, visit func(*way, string, answer)) {
	if changing && !slices.ContainsFunc(o.steps, step.mayChange) {
		return
	}
	for _, st := range o.steps {
		if strings.Contains(st.http+st.command, "{source}") || strings.HasPrefix(st.command, "verify") {
			continue // these take long
		}
		for _, way := range lists.Filter(ways, func(way *way) bool { return way.takes(st) }) {
			what := fmt.Sprintf("%s/%s: %s of %q", s.topic, o.name, way.name, st.entries())
			if !changing && way.dryRuns(st) {
				visit(way, what+" (dry run)", way.run(s, st, true))
			}
			if changing || !st.mayChange() {
				visit(way, what, way.run(s, st, false))
			}
		}
	}
}

// One tenant may do anything with the names that begin with "own". No answer to it may have a name
// of the other tenant, all of which contain "secret".
func TestTenantSeesNoOther(t *testing.T) {
	mark := regexp.MustCompile(`.{0,150}secret.{0,50}`)
	nodetest.RunAlone(t, func(inside *testing.T) {
		w := newWorld(inside, &kind{
			mixes: []*kind{}, users: []string{"admin", "own", "secret"},
			settings: []string{
				"kafka=sasl://127.0.0.1:0", "sasl.enabled.mechanisms=PLAIN", "super.users=User:admin",
				"http.reads.authorize=true",
			},
		})
		own, other := w.buildTour("own", ""), w.buildTour("secret", "")
		for _, line := range []string{
			"acl allow own all own* dlq.own* --group own* --transactional-id own*",
			"acl allow secret write " + own[0].topic,
			"topic alter " + own[0].topic + " --config max.message.bytes=2000",
			"quota set producer_byte_rate=1000000 --client secret",
			"role add secret secret",
		} {
			commandLine(line)(other[0])
		}

		// The other tenant is refused in a topic that both use, and in one that it may not use.
		w.user = "secret"
		client := other[0].client(kgo.ProducerBatchCompression(kgo.NoCompression()))
		for _, topic := range []string{own[0].topic, own[1].topic, "secret-forbidden"} {
			if client.ProduceSync(inside.Context(),
				&kgo.Record{Topic: topic, Value: make([]byte, 5000)}).FirstErr() == nil {
				t.Errorf("topic %s has accepted the record", topic)
			}
		}

		w.user = "own"
		w.home.client = w.client()
		own = append(own, &subject{w: w, site: w.home, name: "own-unknown", topic: "own-unknown"})
		waysOf := func(s *subject) []*way {
			if s == own[0] {
				return ways
			}
			return []*way{ways[0], ways[2]} // commands only repeat these, and each login costs a hash
		}
		accepted := map[*way]int{}
		w.tour(own, waysOf, func(way *way, what string, a answer) {
			if text := a.text + a.shown; strings.Contains(text, "secret") {
				t.Errorf("%s shows %q", what, mark.FindString(text))
			}
			if way == ways[3] {
				accepted[way] += len(a.accepted)
			} else if !a.refused {
				accepted[way]++
			}
		})
		for _, way := range ways {
			if accepted[way] < 30 {
				t.Errorf("%s has accepted only %d steps of the tenant", way.name, accepted[way])
			}
		}
	})
}

func TestNamesStayText(t *testing.T) {
	control, forged := regexp.MustCompile(`.*[^\P{Cc}\n\t].*`), regexp.MustCompile(`.*\nforged`)
	nodetest.RunAlone(t, func(inside *testing.T) {
		w := newWorld(inside, &kind{mixes: []*kind{}})
		subjects, shown := w.buildTour("named", controls), 0
		commandLine("acl allow {user} read {topic} --group {group}")(subjects[1])
		commandLine("quota set producer_byte_rate=1000000 --client {name}")(subjects[1])
		commands := func(*subject) []*way { return ways[1:2] }
		w.tour(subjects, commands, func(_ *way, what string, a answer) {
			found := control.FindString(a.text)
			if found == "" {
				found = forged.FindString(a.text)
			}
			if found != "" {
				t.Errorf("%s prints %q", what, found)
			}
			if !a.refused && strings.Contains(a.text, "forged") {
				shown++
			}
		})
		if shown < 20 {
			t.Errorf("only %d commands have printed a name", shown)
		}
	})
}
