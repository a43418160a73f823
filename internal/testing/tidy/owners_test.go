package tidy

import (
	"go/ast"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// owners lists the irreversible steps, and the only functions that may take each.
var owners = []struct {
	step      string
	below     string // a pattern for the folders in which the rule holds
	code      *regexp.Regexp
	functions []string
}{
	{"raises a log's start", "internal/", regexp.MustCompile(`\.SetLogStart\(`), []string{
		"replica.applyRemoval",
		"store.startAt",     // the store's part of the step
		"survivors.install", // `chronik recover` runs no replica
	}},
	{"truncates a replica", "internal/cluster/replica", regexp.MustCompile(`\b(disk|d)\.(Truncate|Reset)\(`), []string{
		"replica.applyRemoval",
	}},
	{"changes the list of segments", "internal/storage/log", regexp.MustCompile(`mu\.segments(\[\w*\])?(, [\w.]+)* = `), []string{
		"log.setSegmentsLocked",
	}},
	{"changes a replica's role", "internal/cluster/replica", regexp.MustCompile(`\.role(, [\w.]+)* = `), []string{"replica.setRoleLocked"}},
	{"changes the store's role", "internal/storage/store", regexp.MustCompile(`\.role\.(Store|CompareAndSwap)\(`), []string{
		"store.assume", "store.noteReplicated",
	}},
	{"sets a leader", "internal/cluster/controller/decide", regexp.MustCompile(`\.Leader(, [\w.]+)* = `), []string{"decide.setLeader"}},
	{"reads a partition's history", "internal/(cluster|remote|storage)/", regexp.MustCompile(`\.History\b`), []string{
		"metadata.pastFromHistory", "metadata.reservesFromHistory", "metadata.Contradicts", // the decoder for older data
		"metadata.Creation", "metadata.partitionChanged", "metadata.leaderEpochsRaised", "metadata.recorded",
		"metadata.withHistory", "metadata.partition",
	}},
}

func TestIrreversibleStepsHaveOneOwner(t *testing.T) {
	for _, o := range owners {
		var found []string
		below := regexp.MustCompile("^" + o.below)
		for _, s := range sources(t) {
			if s.test || !below.MatchString(s.dir) || strings.HasPrefix(s.dir, "internal/testing") {
				continue
			}
			for _, d := range s.file.Decls {
				fn, ok := d.(*ast.FuncDecl)
				if !ok || !o.code.Match(s.text[s.fset.Position(fn.Pos()).Offset:s.fset.Position(fn.End()).Offset]) {
					continue
				}
				name := s.file.Name.Name + "." + fn.Name.Name
				found = append(found, name)
				if !slices.Contains(o.functions, name) {
					t.Errorf("%s: %s %s; leave that to %s", s.path, name, o.step, o.functions[0])
				}
			}
		}
		for _, name := range o.functions {
			if !slices.Contains(found, name) {
				t.Errorf("%s no longer %s; take it off the list", name, o.step)
			}
		}
	}
}
