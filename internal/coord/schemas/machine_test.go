package schemas

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/testing/coordtest"
	"chronik/internal/testing/testkit"
)

// rig has a machine, and a service whose view has all that the machine has written.
type rig struct {
	coordtest.Driver
	t       *testing.T
	m       *machine
	s       *Service
	reader  *reader
	applied int
}

func newRig(t *testing.T, log ...coordinator.Record) *rig {
	r := &rig{Driver: coordtest.NewDriver(), t: t, m: replayed(t, log), s: idleService(), reader: newReader([16]byte{1}, nil)}
	r.Log = log
	r.show()
	return r
}

func idleService() *Service {
	s := New(Options{Config: config.NewLive(config.Default()), Parse: serde.Parse, Logger: slog.New(slog.DiscardHandler)})
	s.once.Do(func() { s.parsing, s.view.changed = make(chan struct{}, 1), make(chan struct{}) })
	return s
}

func replayed(t testing.TB, log []coordinator.Record) *machine {
	m := &machine{state: newState(), recordMax: func() int { return 4096 }}
	if err := coordtest.Replay(m, log); err != nil {
		t.Fatal(err)
	}
	return m
}

func (r *rig) show() {
	var entries []entry
	for _, rec := range r.Log[r.applied:] {
		if e, err := r.reader.decoder.decode(rec); err == nil {
			entries = append(entries, e)
		}
	}
	r.applied = len(r.Log)
	r.s.show(r.reader, entries)
}

func (r *rig) do(op func(*coordinator.Tx) error) (err error) {
	r.t.Helper()
	r.Do(func(tx *coordinator.Tx) {
		if err = op(tx); err != nil && tx.Appended() > 0 {
			r.t.Errorf("%d records despite the error %v", tx.Appended(), err)
		}
	})
	r.show()
	return err
}

func (r *rig) try(subject string, req Request) (v Version, err error) {
	p, known, err := View{r.s}.prepare(r.t.Context(), subject, req)
	if err != nil {
		return v, err
	}
	if known != nil {
		return *known, nil
	}
	err = r.do(func(tx *coordinator.Tx) (err error) {
		v, err = r.m.register(tx, p)
		return err
	})
	return v, err
}

func (r *rig) register(subject string, req Request) Version {
	r.t.Helper()
	v, err := r.try(subject, req)
	if err != nil {
		r.t.Fatal(err)
	}
	return v
}

func (r *rig) delete(subject string, version int32, permanent bool) error {
	return r.do(func(tx *coordinator.Tx) error {
		_, err := r.m.delete(tx, subject, Deletion{Version: version, Permanent: permanent})
		return err
	})
}

func (r *rig) purge(subject string) {
	r.t.Helper()
	r.must(errors.Join(r.delete(subject, 0, false), r.delete(subject, 0, true)))
}

func (r *rig) configure(scope, patch string) error {
	var p ConfigPatch
	r.must(json.Unmarshal([]byte(patch), &p))
	return r.do(func(tx *coordinator.Tx) error {
		_, err := r.m.setConfig(tx, scope, p)
		return err
	})
}

func (r *rig) setMode(scope string, mode Mode) error {
	return r.do(func(tx *coordinator.Tx) error { return r.m.setMode(tx, scope, mode, true) })
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// compacted returns the last record of each key, without tombstones.
func compacted(log []coordinator.Record) (kept []coordinator.Record) {
	last := map[string]int{}
	for i, rec := range log {
		last[string(rec.Key)] = i
	}
	for i, rec := range log {
		if last[string(rec.Key)] == i && rec.Value != nil {
			kept = append(kept, rec)
		}
	}
	return kept
}

func lines(log []coordinator.Record) (all []string) {
	for _, rec := range log {
		all = append(all, strings.TrimSpace(string(rec.Key)+" "+string(rec.Value)))
	}
	return all
}

func dump(s *state) string {
	var log []coordinator.Record
	for _, e := range s.entries() {
		log = append(log, e.record())
	}
	return strings.Join(slices.Sorted(slices.Values(lines(log))), "\n") + fmt.Sprint("\n", s.highest)
}

// avro returns a record with fields of the form "name:type" or "name:type=default".
func avro(fields ...string) Request {
	for i, f := range fields {
		name, rest, _ := strings.Cut(f, ":")
		kind, def, has := strings.Cut(rest, "=")
		if fields[i] = fmt.Sprintf(`{"name":%q,"type":%q}`, name, kind); has {
			fields[i] = fmt.Sprintf(`{"name":%q,"type":%q,"default":%s}`, name, kind, def)
		}
	}
	return Request{Text: `{"type":"record","name":"R","fields":[` + strings.Join(fields, ",") + `]}`}
}

func numbered(n int) Request { return avro(fmt.Sprintf("f%d:int=0", n)) }

func TestLevels(t *testing.T) {
	// With NONE the subject gets two versions: a without a default, and then with one.
	proposals := [][]string{
		{"a:int=0", "b:int=0"}, // compatible with all
		{"a:int=0", "b:int"},   // reads neither
		{},                     // version 1 does not read it
		{"a:long=0"},           // neither reads it
	}
	for level, want := range map[Level]string{
		"NONE": "++++", "BACKWARD": "+-++", "BACKWARD_TRANSITIVE": "+-++", "FORWARD": "+++-",
		"FORWARD_TRANSITIVE": "++--", "FULL": "+-+-", "FULL_TRANSITIVE": "+---",
	} {
		got := ""
		for _, fields := range proposals {
			r := newRig(t)
			r.register("s", avro("a:int"))
			r.register("s", avro("a:int=0"))
			r.must(r.configure("", fmt.Sprintf(`{"compatibilityLevel":%q}`, level)))
			_, err := r.try("s", avro(slices.Clone(fields)...))
			got += map[Code]string{0: "+", Incompatible: "-"}[CodeOf(err)]
		}
		if got != want {
			t.Errorf("%s: %s, want %s", level, got, want)
		}
	}
}

func TestTransitiveCheckNamesTheVersion(t *testing.T) {
	r := newRig(t)
	r.register("s", avro())
	r.register("s", avro("price:int=0"))
	r.must(r.configure("s", `{"compatibilityLevel":"BACKWARD_TRANSITIVE"}`))
	_, err := r.try("s", avro("price:int"))
	for _, want := range []string{"price", "READER_FIELD_MISSING_DEFAULT_VALUE", "version 1", "To pass: "} {
		if CodeOf(err) != Incompatible || !strings.Contains(err.Error(), want) {
			t.Errorf("%v lacks %q", err, want)
		}
	}
	r.must(r.delete("s", 1, false))
	r.register("s", avro("price:int"))
}

// A change inside a referenced type is a change of the schema.
func TestReferencesAreCompared(t *testing.T) {
	r := newRig(t)
	r.must(r.configure("inner", `{"compatibilityLevel":"NONE"}`))
	r.register("inner", avro("a:int"))
	r.register("inner", avro("a:string"))
	outer := func(version int32) Request {
		return Request{
			Text:       `{"type":"record","name":"Outer","fields":[{"name":"r","type":"R"}]}`,
			References: []Reference{{"R", "inner", version}},
		}
	}
	r.register("outer", outer(1))
	if _, err := r.try("outer", outer(Latest)); CodeOf(err) != Incompatible {
		t.Errorf("reference to an incompatible version: %v", err)
	}
	if err := r.delete("inner", 1, false); CodeOf(err) != Referenced {
		t.Errorf("deletion of a referenced version: %v", err)
	}
	r.must(errors.Join(r.delete("outer", 0, false), r.delete("inner", 1, false)))
	if err := r.delete("inner", 1, true); CodeOf(err) != Referenced {
		t.Errorf("permanent deletion while the ID of the referrer resolves: %v", err)
	}
	if _, err := r.try("other", outer(1)); CodeOf(err) != InvalidSchema {
		t.Errorf("reference to a deleted version: %v", err)
	}
}

func TestProposalOfAnOlderState(t *testing.T) {
	for name, meanwhile := range map[string]func(*rig){
		"version":   func(r *rig) { r.register("s", numbered(2)) },
		"deletion":  func(r *rig) { r.must(r.delete("s", 1, false)) },
		"level":     func(r *rig) { r.must(r.configure("", `{"compatibilityLevel":"FULL"}`)) },
		"mode":      func(r *rig) { r.must(r.setMode("", ReadOnly)) },
		"reference": func(r *rig) { r.purge("e") },
	} {
		r := newRig(t)
		r.register("s", numbered(1))
		r.register("e", Request{Text: `{"type":"fixed","name":"E","size":1}`})
		req := numbered(3)
		req.References = []Reference{{"E", "e", 1}}
		p, _, err := View{r.s}.prepare(t.Context(), "s", req)
		r.must(err)
		meanwhile(r)
		if err := r.do(func(tx *coordinator.Tx) error { _, err := r.m.register(tx, p); return err }); !errors.Is(err, errChanged) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestHighestIDSurvivesCompaction(t *testing.T) {
	for _, subject := range []string{"s", ":.other:s"} {
		r := newRig(t)
		r.register(subject, numbered(1))
		r.register(subject, numbered(2))
		r.purge(subject)
		if v := newRig(t, compacted(r.Log)...).register(subject, numbered(3)); v.ID != 3 || v.Version != 1 {
			t.Errorf("%s: ID %d, version %d", subject, v.ID, v.Version)
		}
	}
}

func TestLimitsOfIDs(t *testing.T) {
	r := newRig(t)
	imported := func(n int, id int32) {
		req := numbered(n)
		req.ID = &id
		r.must(r.setMode("", Import))
		r.register("s", req)
		r.must(r.setMode("", ReadWrite))
	}
	r.m.archived = true
	imported(1, idRoom/2)
	if _, err := r.try("s", numbered(2)); !errors.Is(err, errUnsaved) {
		t.Errorf("an ID that a restore might give again: %v", err)
	}
	r.must(r.do(func(tx *coordinator.Tx) error { return r.m.write(tx, markEntry(mark{Saved: idRoom / 2})) }))
	r.register("s", numbered(2))
	imported(3, math.MaxInt32)
	if _, err := r.try("s", numbered(4)); CodeOf(err) != NotPermitted {
		t.Errorf("after the last ID: %v", err)
	}
	if _, err := r.try(":.c:s", avro(`a:string="`+strings.Repeat("x", 5000)+`"`)); CodeOf(err) != TooLarge {
		t.Errorf("a record above max.message.bytes: %v", err)
	}
}

func TestContractsAreInherited(t *testing.T) {
	r := newRig(t)
	r.must(r.configure("s", `{"compatibilityGroup":"major","overrideMetadata":{"properties":{"owner":"ops"}}}`))
	first := avro("a:int")
	first.Metadata = &Metadata{Properties: map[string]string{"major": "1", "owner": "me"}}
	first.RuleSet = &RuleSet{DomainRules: []Rule{{Name: "positive", Type: "CEL", Kind: "CONDITION", Expr: "a > 0"}}}
	r.register("s", first)
	second := r.register("s", avro("a:int", "b:int=0"))
	if got := fmt.Sprint(second.Metadata.Properties); got != "map[major:1 owner:ops]" || !second.RuleSet.HasType("CEL") {
		t.Errorf("properties %s, rules %+v", got, second.RuleSet)
	}
	if again := r.register("s", first); again.Version != 1 {
		t.Errorf("the first schema again: version %d", again.Version)
	}
	breaking := avro("a:string")
	if _, err := r.try("s", breaking); CodeOf(err) != Incompatible {
		t.Errorf("in the same group: %v", err)
	}
	breaking.Metadata = &Metadata{Properties: map[string]string{"major": "2"}}
	r.register("s", breaking)
}

// After any changes, the log and its compaction lead to the machine's state, a standby's copy does
// too, and no new schema gets an old ID.
func TestRandomChanges(t *testing.T) {
	for seed := range testkit.Seeds(t, 12, 4) {
		rng, r, standby := rand.New(rand.NewPCG(seed, 0)), newRig(t), newRig(t)
		meanings := map[idKey]string{}
		for step := range 200 {
			subject := []string{"a", "b", ":.c:a"}[rng.IntN(3)]
			switch op := rng.IntN(12); {
			case op < 5:
				v, err := r.try(subject, numbered(rng.IntN(12)))
				if err != nil {
					continue
				}
				if old, ok := meanings[v.idKey()]; ok && old != v.Text {
					t.Fatalf("seed %d: the ID %d was %s, and is %s", seed, v.ID, old, v.Text)
				}
				meanings[v.idKey()] = v.Text
			case op < 9:
				_ = r.delete(subject, rng.Int32N(4), op%2 == 0)
			case op == 9:
				_ = r.configure(subject, fmt.Sprintf(`{"compatibilityLevel":%q}`, levels[rng.IntN(len(levels))]))
			case op == 10:
				if all := r.m.subjects[subject]; len(all) > 0 { // an import revives a deleted version
					v := all[rng.IntN(len(all))]
					r.must(r.setMode(subject, Import))
					r.register(subject, Request{Text: v.Text, ID: &v.ID, Version: v.Version})
					r.must(r.setMode(subject, ReadWrite))
				}
			default:
				r = newRig(t, compacted(r.Log)...)
			}
			if step%4 != 0 {
				continue
			}
			want := dump(r.m.state)
			for name, s := range map[string]*state{"view": r.s.view.state, "compacted log": replayed(t, compacted(r.Log)).state} {
				if got := dump(s); got != want {
					t.Fatalf("seed %d, step %d: the %s has\n%s\nwant\n%s", seed, step, name, got, want)
				}
			}
			if step%20 == 0 {
				entries, _ := difference(standby.m.entries(), r.m.state, true)
				r.must(standby.do(func(tx *coordinator.Tx) error { return standby.m.inherit(tx, "standby", entries) }))
				if standby.m.highest = r.m.highest; dump(standby.m.state) != want {
					t.Fatalf("seed %d, step %d: the standby has\n%s\nwant\n%s", seed, step, dump(standby.m.state), want)
				}
				standby.m.highest = map[string]int32{}
			}
		}
	}
}

// A restore into a cluster with schemas changes no meaning there.
func TestRestoreKeepsOwnSchemas(t *testing.T) {
	ours, theirs := newRig(t), newRig(t)
	ours.register("a", numbered(1))
	theirs.register("b", numbered(2))
	theirs.register("c", numbered(3))
	entries, conflicts := difference(ours.m.entries(), theirs.m.state, false)
	if len(entries) != 1 || entries[0].Subject != "c" || conflicts != 1 {
		t.Errorf("entries %+v, %d conflicts", entries, conflicts)
	}
}

// Compaction keeps only the last deletion of a subject, which must not revive other versions.
func TestLastDeletionCoversEarlierOnes(t *testing.T) {
	r := newRig(t)
	first := r.register("s", numbered(1))
	r.register("s", numbered(2))
	r.must(errors.Join(r.delete("s", 0, false), r.setMode("s", Import)))
	r.register("s", Request{Text: first.Text, ID: &first.ID, Version: 1})
	r.must(r.delete("s", 0, false))
	if m := replayed(t, compacted(r.Log)); m.has("s", false) {
		t.Errorf("a deleted version has returned:\n%s", dump(m.state))
	}
}
