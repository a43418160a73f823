package matrix

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
)

// trial is a cell while it runs.
type trial struct {
	*world
	scope scope
	// kept has the records that must remain, apart from those that previews have announced.
	kept        map[string]topicLog
	announced   *api.Loss // the sum of the previews; nil if there was none
	erased      string    // the key of an accepted erasure
	deleted     bool      // a step that deletes was accepted
	lostBackups bool      // a preview has announced the deletion of backups

	// These fields are about the current step.
	step
	ways    []*way
	before  state
	answers map[*way]answer
	events  map[*way]string // the changes that the real runs have left in the audit log
}

// apply runs an operation, and leaves its faults in w.faults.
func (w *world) apply(o *operation) {
	w.faults = nil
	t := &trial{world: w, scope: o.scope, kept: w.state.logs}
	initial, steps := w.state.facts, slices.Clone(o.steps)
	if o.back != nil {
		steps = append(steps, o.back(w))
	}
	for _, s := range steps {
		if t.run(s); t.isAccepted() && o.back != nil && s.adds != "" {
			w.accepted = append(w.accepted, o.name) // a setting
		}
	}
	left := w.state.facts.since(initial)
	if o.back != nil { // the probes stay, and are the same for all subjects
		left = slices.DeleteFunc(left, func(change string) bool {
			return strings.HasPrefix(change, "end ") || strings.Contains(change, probeKey)
		})
	}
	// franz-go's decoder of zstd has a finalizer that ends a process with fake time, so no command
	// may read such probes.
	w.spoiled = w.spoiled || len(left) > 0 || len(w.faults) > 0 || t.announced != nil || strings.HasSuffix(o.name, "compression.type")
}

func (t *trial) run(s step) {
	t.steps++
	t.step, t.before, t.answers = s, t.state, map[*way]answer{}
	t.events = map[*way]string{}
	t.ways = lists.Filter(ways, func(way *way) bool { return way.takes(s) })

	previews := t.rehearse()
	t.perform()
	t.comparePreviews(previews)
	t.compareAnswers()
	if t.isAccepted() && t.mayChange() {
		t.deleted = t.deleted || t.deletes
		t.erased = cmp.Or(t.erases, t.erased)
		t.probe()
		t.settle()
		if loss := previews[ways[0]].result.Loss; loss.Deletes() && t.scope == ofCluster {
			time.Sleep(10 * time.Second) // share groups find out later that their records are gone
		}
	}
	t.await(func() string {
		t.observe(t.involved()...)
		return cmp.Or(t.lostRecords(), t.wrongEffect(), t.unequalEffects(), t.survivors(previews[ways[0]].result.Loss))
	})
	t.compareEvents()
	t.await(t.healthProblems)
	if len(t.state.facts.since(t.before.facts)) > 0 || t.image().Offset() != t.audited {
		t.await(t.auditProblems)
	}
	t.checkLogs()
}

func (t *trial) faultf(format string, args ...any) {
	what := cmp.Or(t.command, t.step.http, strings.Join(t.entries(), ", "))
	t.faults = append(t.faults, fmt.Sprintf("%.120s: %s", what, fmt.Sprintf(format, args...)))
}

// patience is how long a cluster may take to show the effect of a step.
const patience = 15 * time.Second

// await reports a problem that does not go away.
func (t *trial) await(problem func() string) {
	found := problem()
	for waited, pause := time.Duration(0), background/2; found != "" && waited < patience; waited, pause = waited+pause, 2*pause {
		time.Sleep(pause)
		found = problem()
	}
	if found != "" {
		t.faultf("%s", found)
	}
}

// subjectOf returns the subject on which a way has its real run.
func (t *trial) subjectOf(way *way) *subject {
	if t.scope == ofCluster {
		return t.subjects[0]
	}
	return t.subjects[way.subject]
}

// involved returns the subjects that the step may affect.
func (t *trial) involved() []*subject {
	if t.scope == ofCluster || t.sharesTopic() {
		return t.subjects
	}
	return lists.Map(t.ways, t.subjectOf)
}

// sharesTopic reports whether all subjects have the same topic, which is an internal one.
func (t *trial) sharesTopic() bool { return t.subjects[0].topic == t.subjects[1].topic }

func (t *trial) isAccepted() bool {
	return slices.ContainsFunc(t.ways, func(way *way) bool { return !t.answers[way].refused })
}

// ask runs one way, and reports an answer that is wrong in itself.
func (t *trial) ask(way *way, s *subject, dryRun bool) answer {
	t.runs++
	t.newChanges() // the checks of earlier steps are not of interest
	a := way.run(s, t.step, dryRun)
	if changes := t.newChanges(); !dryRun {
		t.events[way] = changes
	} else if changes != "" {
		t.faultf("the dry run of %s is audited as a change: %s", way.name, changes)
	}
	if a.fault != "" {
		t.faultf("%s: %s %v (dry run: %t)", a.fault, way.name, a, dryRun)
	}
	t.awaitMetadata()
	return a
}

// changes returns what has changed during the step. It leaves out the deletion of records once a
// preview has announced some, since that may end at any time.
func (t *trial) changes() []string {
	return slices.DeleteFunc(t.state.facts.since(t.before.facts), func(change string) bool {
		return t.announced != nil && (strings.HasPrefix(change, "start ") || strings.HasPrefix(change, "value "))
	})
}

// rehearse runs the dry runs, all on the same subject, and checks that they change nothing.
func (t *trial) rehearse() map[*way]answer {
	previews, rehearsed := map[*way]answer{}, t.involved()
	if t.scope != ofCluster {
		rehearsed = rehearsed[:1]
	}
	for _, way := range t.ways {
		if way.dryRuns(t.step) {
			previews[way] = t.ask(way, rehearsed[0], true)
		}
	}
	if len(previews) == 0 {
		return nil
	}
	t.observe(rehearsed...)
	if changes := t.changes(); len(changes) > 0 {
		t.faultf("a dry run has changed %q", changes)
	}
	return previews
}

// perform runs each way for real. A cluster has only one set of settings, so there each way's
// change is noted, and taken back for the next.
func (t *trial) perform() {
	img := t.image()
	var effects [][]string
	for i, way := range t.ways {
		t.answers[way] = t.ask(way, t.subjectOf(way), false)
		t.accepted = append(t.accepted, t.answers[way].accepted...)
		if t.deletes && !t.answers[way].refused && t.sharesTopic() {
			t.ways = t.ways[:i+1] // it can be deleted only once
			return
		}
		if t.scope != ofCluster {
			continue
		}
		effects = append(effects, settingFacts(t.image()).since(settingFacts(img)))
		if !slices.Equal(effects[0], effects[i]) {
			t.faultf("%s changes %q, but %s changes %q", t.ways[0].name, effects[0], way.name, effects[i])
		}
		if i < len(t.ways)-1 && len(effects[i]) > 0 {
			t.restoreSettings(img)
		}
	}
}

// restoreSettings gives all nodes the settings that they have in an earlier image.
func (t *trial) restoreSettings(earlier *metadata.Image) {
	for _, name := range []string{"", "1", "2", "3", "4"} {
		resource := metadata.Resource{Type: metadata.BrokerResource, Name: name}
		now, values := t.image().Config(resource), map[string]*string{}
		for key := range now {
			if _, ok := earlier.Config(resource)[key]; !ok {
				values[key] = nil
			}
		}
		for key, value := range earlier.Config(resource) {
			if now[key] != value {
				values[key] = &value
			}
		}
		if len(values) > 0 {
			t.check(admin.Over(t.home.client).SetConfig(t.t.Context(), admin.Broker, name, values))
		}
	}
	t.awaitMetadata()
}

// announcesRefusal matches the dry run of a reset that shows its plan although the group has
// members. It counts as a refusal.
var announcesRefusal = regexp.MustCompile(`has members, so [a-z ]+ is refused`)

// comparePreviews checks the dry runs against the real runs, and against each other.
func (t *trial) comparePreviews(previews map[*way]answer) {
	for way, real := range t.answers {
		preview, ok := previews[way]
		if !ok {
			continue
		}
		if announcesRefusal.MatchString(preview.text) {
			preview = answer{refused: true, text: preview.text}
			previews[way] = preview
		}
		if preview.refused != real.refused {
			t.faultf("the dry run of %s %v, but the real run %v", way.name, preview, real)
		} else if predicted, got := forecast(preview.result), forecast(real.result); predicted != got {
			t.faultf("the dry run of %s predicts %s, but the real run reports %s", way.name, predicted, got)
		}
	}
	overHTTP, byCommand := previews[ways[0]], previews[ways[1]]
	loss := overHTTP.result.Loss
	if loss != nil && t.isAccepted() {
		t.announced = new(loss.Add(*cmp.Or(t.announced, new(api.Loss))))
		t.lostBackups = t.lostBackups || loss.Backup
		// Nobody can count in advance what disk.full.retention.ms will delete.
		if loss.Unknown != "" && loss.Unknown != "as many as a full disk needs" {
			t.faultf("the preview is incomplete: %s", loss.Unknown)
		}
	}
	if _, ok := previews[ways[1]]; !ok || t.step.http == "" || overHTTP.refused || byCommand.refused {
		return
	}
	said := overHTTP.result.Notes
	if loss != nil {
		said = slices.Concat(said, loss.Reasons, []string{loss.Amount(human.Size)})
	} else if strings.Contains(byCommand.text, "this deletes") {
		t.faultf("the preview over HTTP deletes nothing, but the command %v", byCommand)
	}
	for _, sentence := range said {
		if !strings.Contains(byCommand.text, sentence) {
			t.faultf("the preview over HTTP says %q, but the command %v", sentence, byCommand)
		}
	}
}

// forecast returns the parts of a result that a dry run knows exactly.
func forecast(r api.ResultView) string {
	text, _ := json.Marshal(api.ResultView{Loss: r.Loss, Notes: r.Notes, Rules: r.Rules, Reset: r.Reset, Group: r.Group}) // cannot fail
	return string(text)
}

func (t *trial) compareAnswers() {
	first := t.ways[0]
	for _, way := range t.ways[1:] {
		if t.answers[way].refused != t.answers[first].refused {
			t.faultf("%s %v, but %s %v", first.name, t.answers[first], way.name, t.answers[way])
		}
	}
}

const probeKey = "probe"

// probe produces a record to each subject's topic, which may refuse it.
func (t *trial) probe() {
	if !t.probes {
		return
	}
	for _, s := range t.involved() {
		if topic := t.image().Topic(s.topic); topic == nil || topic.Internal {
			continue
		}
		c := s.newCall(false)
		c.produce(1, fmt.Sprint(probeKey, t.steps), s.value("tea"), record.NewBuilder())
		if c.answer.fault != "" {
			t.faultf("%s: the next produce request %v", c.answer.fault, c.answer)
		}
	}
}
