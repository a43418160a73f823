package loglevel

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
)

// Root is the name of the default level, which applies to every component without a level of its
// own.
const Root = "root"

// Levels are the log levels of a node.
type Levels struct {
	mu    sync.Mutex
	root  slog.LevelVar
	parts map[string]*part
}

// part is a component of the node with a log level. It uses the root level unless it has its own.
type part struct {
	level slog.LevelVar
	own   bool
}

// New returns levels in which all components have the given root level.
func New(root slog.Level) *Levels {
	l := &Levels{parts: map[string]*part{}}
	l.root.Set(root)
	return l
}

// Of returns the Levels behind a logger; nil if its handler does not come from this package.
func Of(logger *slog.Logger) *Levels {
	if h, ok := logger.Handler().(handler); ok {
		return h.levels
	}
	return nil
}

// All returns the level of each component by name, including Root.
func (l *Levels) All() map[string]slog.Level {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := map[string]slog.Level{Root: l.root.Level()}
	for name, p := range l.parts {
		all[name] = p.level.Level()
	}
	return all
}

// Set sets the level of a component, or of Root.
func (l *Levels) Set(name string, level slog.Level) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if name != Root {
		p := l.partLocked(name)
		p.own = true
		p.level.Set(level)
		return
	}
	l.root.Set(level)
	for p := range maps.Values(l.parts) {
		if !p.own {
			p.level.Set(level)
		}
	}
}

// Reset makes a component follow Root again.
func (l *Levels) Reset(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.partLocked(name)
	p.own = false
	p.level.Set(l.root.Level())
}

func (l *Levels) partLocked(name string) *part {
	p := l.parts[name]
	if p == nil {
		p = &part{}
		p.level.Set(l.root.Level())
		l.parts[name] = p
	}
	return p
}

// Handler returns a handler that passes to next the records that the levels allow. next must accept
// all levels.
func (l *Levels) Handler(next slog.Handler) slog.Handler { return handler{next, l, &l.root} }

type handler struct {
	slog.Handler
	levels *Levels
	at     *slog.LevelVar
}

func (h handler) Enabled(_ context.Context, level slog.Level) bool { return level >= h.at.Level() }

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	h.Handler = h.Handler.WithAttrs(attrs)
	if i := slices.IndexFunc(attrs, func(a slog.Attr) bool { return a.Key == "component" }); i >= 0 {
		h.levels.mu.Lock()
		h.at = &h.levels.partLocked(attrs[i].Value.String()).level
		h.levels.mu.Unlock()
	}
	return h
}

func (h handler) WithGroup(name string) slog.Handler {
	h.Handler = h.Handler.WithGroup(name)
	return h
}

// names are Kafka's names of the levels, lowest first.
var names = []struct {
	name  string
	level slog.Level
}{
	{"TRACE", slog.LevelDebug - 4}, {"DEBUG", slog.LevelDebug}, {"INFO", slog.LevelInfo},
	{"WARN", slog.LevelWarn}, {"ERROR", slog.LevelError}, {"FATAL", slog.LevelError + 4},
}

// Name returns Kafka's name of a level.
func Name(level slog.Level) string {
	for _, n := range names {
		if level <= n.level {
			return n.name
		}
	}
	return names[len(names)-1].name
}

// Parse returns the level with one of Kafka's names.
func Parse(name string) (slog.Level, bool) {
	for _, n := range names {
		if n.name == name {
			return n.level, true
		}
	}
	return 0, false
}

// Names returns Kafka's names of the levels, for messages.
func Names() string {
	all := make([]string, len(names))
	for i, n := range names {
		all[i] = n.name
	}
	return strings.Join(all, ", ")
}
