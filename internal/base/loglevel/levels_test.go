package loglevel

import (
	"log/slog"
	"strings"
	"testing"
)

func TestLevels(t *testing.T) {
	var out strings.Builder
	levels := New(slog.LevelWarn)
	log := slog.New(levels.Handler(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug - 4})))
	store, group := log.With("component", "store"), log.With("component", "group").With("partition", 1)
	logged := func() string {
		out.Reset()
		for name, l := range map[string]*slog.Logger{"root": log, "store": store, "group": group} {
			l.Info(name)
		}
		var names []string
		for _, name := range []string{"root", "store", "group"} {
			if strings.Contains(out.String(), "msg="+name) {
				names = append(names, name)
			}
		}
		return strings.Join(names, " ")
	}
	for _, step := range []struct {
		do   func()
		want string
	}{
		{func() {}, ""},
		{func() { levels.Set("store", slog.LevelInfo) }, "store"},
		{func() { levels.Set(Root, slog.LevelInfo) }, "root store group"},
		{func() { levels.Set("group", slog.LevelError) }, "root store"},
		{func() { levels.Set(Root, slog.LevelWarn) }, "store"},
		{func() { levels.Reset("store") }, ""},
		{func() { levels.Reset("group"); levels.Set(Root, slog.LevelDebug) }, "root store group"},
	} {
		step.do()
		if got := logged(); got != step.want {
			t.Errorf("logged %q, want %q (%v)", got, step.want, levels.All())
		}
	}
	if Of(group) != levels || Of(slog.New(slog.DiscardHandler)) != nil {
		t.Error("Of")
	}
	for _, n := range names {
		if level, ok := Parse(n.name); !ok || Name(level) != n.name {
			t.Errorf("%s: %v %v", n.name, level, ok)
		}
	}
	if _, ok := Parse("info"); ok {
		t.Error("names are in upper case")
	}
}
