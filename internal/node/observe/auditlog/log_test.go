package auditlog

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/clock"
	"chronik/internal/testing/testkit"
)

func read(t *testing.T, name string) []Event {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	var events []Event
	for line := range strings.Lines(string(text)) {
		var e Event
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		events = append(events, e)
	}
	return events
}

func TestLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		name := filepath.Join(t.TempDir(), "audit.log")
		l, err := Open(name, 7, clock.System{}, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		for range 3 {
			l.Add(Event{Kind: Change, Principal: "User:a", API: "CreateTopics", Changes: []string{"topic \"x\"\n"}})
			l.Add(Event{Kind: Refusal, Principal: "User:a", Resource: "topic x"})
		}
		l.Add(Event{Kind: Refusal, Principal: "User:b", Resource: "topic x"})
		l.Close()
		l.Close()
		l.Add(Event{Kind: Change}) // must not block or panic
		events := read(t, name)
		kinds := map[string]int{}
		for _, e := range events {
			kinds[e.Kind]++
			if e.Node != 7 || e.Time.IsZero() || e.Kind == Change && e.Changes[0] != "topic \"x\"\n" {
				t.Errorf("%+v", e)
			}
		}
		if st := l.Stats(); st != (Stats{Written: 5}) {
			t.Errorf("%+v", st)
		}
		if kinds[Change] != 3 || kinds[Refusal] != 2 || len(events) != 5 {
			t.Errorf("%v", kinds)
		}
		if info, err := os.Stat(name); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%v, %v", info.Mode(), err)
		}
	})
}

// Many refusals at once do not hide each other, as those after a wrong change of the rules.
func TestDifferentRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		name := filepath.Join(t.TempDir(), "audit.log")
		l, err := Open(name, 1, clock.System{}, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		const users = 1000
		for range 2 {
			for n := range users {
				l.Add(Event{Kind: Refusal, Principal: fmt.Sprint("User:", n), Resource: "topic x"})
			}
		}
		l.Close()
		if events := read(t, name); len(events) != users {
			t.Errorf("%d events of %d users", len(events), users)
		}
	})
}

func TestRotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		name := filepath.Join(t.TempDir(), "audit.log")
		l, err := Open(name, 1, clock.System{}, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		l.Add(Event{Kind: Change})
		testkit.Eventually(t, "the first event is written", func() bool { return len(read(t, name)) == 1 })
		if err := os.Rename(name, name+".1"); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "a new file is created", func() bool {
			l.Add(Event{Kind: Change})
			_, err := os.Stat(name)
			return err == nil
		})
	})
}

// Events that the disk does not accept are counted, and reported in the log once it does.
func TestDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, err := Open(filepath.Join(t.TempDir(), "audit.log"), 1, clock.System{}, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		l.Close()
		for range queued + 3 { // nothing takes them from the queue
			l.Add(Event{Kind: Change})
		}
		if st := l.Stats(); st != (Stats{Dropped: 3}) {
			t.Errorf("with a full queue: %+v", st)
		}
		l.write([]byte("{}\n{}\n")) // to a closed file
		if st := l.Stats(); st != (Stats{Dropped: 5}) {
			t.Errorf("after a failed write: %+v", st)
		}
	})
}

func TestDisabled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, err := Open("", 1, clock.System{}, nil)
		if l != nil || err != nil {
			t.Fatal(l, err)
		}
		l.Add(Event{Kind: Change})
		l.Close()
		if _, err := Open(t.TempDir(), 1, clock.System{}, nil); err == nil {
			t.Error("a directory was opened as a log")
		}
	})
}
