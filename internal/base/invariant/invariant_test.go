package invariant

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
)

func TestEndsATest(t *testing.T) {
	defer func() {
		if err, _ := recover().(error); !errors.Is(err, ErrBroken) || !strings.Contains(err.Error(), Message) {
			t.Errorf("the panic is %v", err)
		}
	}()
	Report("wrong")
}

func TestLoggedOncePerSite(t *testing.T) {
	var out bytes.Buffer
	var tally Tally
	logger := slog.New(slog.NewTextHandler(&out, nil))
	defer Watch(func(v Violation) { tally.Add(v, logger) })()
	var err error
	caught := Catch(func() {
		for i := range 3 {
			Report("offset %d", i)
		}
		err = Broken("refused")
	})
	if len(caught) != 4 || tally.Total() != 4 || !errors.Is(err, ErrBroken) {
		t.Fatalf("caught %v, counted %d, returned %v", caught, tally.Total(), err)
	}
	for _, v := range caught {
		if !strings.HasPrefix(v.Site, "invariant/invariant_test.go:") {
			t.Errorf("%q is at %s", v.What, v.Site)
		}
	}
	log := out.String()
	if strings.Count(log, Message) != 2 || !strings.Contains(log, "offset 0") || !strings.Contains(log, t.Name()) {
		t.Errorf("want two lines with their stacks:\n%s", log)
	}
}

func TestLoggedWithoutANode(t *testing.T) {
	var out bytes.Buffer
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&out, nil)))
	defer unwatched.sites.Clear()
	catching.Add(1)
	defer catching.Add(-1)
	Report("in a tool")
	if !strings.Contains(out.String(), "in a tool") {
		t.Errorf("the log has %q", &out)
	}
}
