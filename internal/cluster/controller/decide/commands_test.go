package decide

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// A row that is not forwarded works only on the controller's own node, and a cluster of one node
// does not show that.
func TestEachCommandHasACodec(t *testing.T) {
	ownCommands := []any{BrokerState{}, BalanceLeaders{}, AddReplicas{}, MarkAbsent{}, ElectOffline{}}
	types := map[reflect.Type]bool{}
	fields := map[string]bool{}
	for _, r := range commands {
		if types[r.typ] {
			t.Errorf("%v has two rows", r.typ)
		}
		types[r.typ] = true
		if slices.ContainsFunc(ownCommands, func(c any) bool { return reflect.TypeOf(c) == r.typ }) {
			continue
		}
		var m pb.Command
		if err := Encode(&m, reflect.Zero(r.typ).Interface()); err != nil {
			t.Errorf("%v: %v", r.typ, err)
			continue
		}
		if got, _ := Decode(&m); reflect.TypeOf(got) != r.typ { // some zero values are invalid
			t.Errorf("%v was decoded as %T", r.typ, got)
		}
		fields[string(r.field)] = true
	}
	if len(fields) != kinds().Fields().Len() {
		t.Errorf("pb.Command has %d kinds, but only these have a row: %v", kinds().Fields().Len(), slices.Sorted(maps.Keys(fields)))
	}
}

// A second DeleteTopic, for example, would report an error after a success.
func TestRepeatableCommands(t *testing.T) {
	var names []string
	for _, r := range commands {
		if Repeatable(reflect.Zero(r.typ).Interface()) && r.typ != reflect.TypeFor[metadata.ChangeLink]() {
			names = append(names, r.typ.Name())
		}
	}
	slices.Sort(names)
	const want = "AllocateProducerIDs ChangeErasures ChangeTier ChangeTokens ClaimBucket CreateTopics ForgetTier KeepTopic MirrorPartitions " +
		"Promote RaiseLevel RecordDeletion RegisterBroker ReportLogs"
	if got := strings.Join(names, " "); got != want {
		t.Errorf("repeatable are %s, want %s", got, want)
	}
	if !Repeatable(metadata.SetConfig{Base: 1}) || Repeatable(struct{}{}) {
		t.Error("a SetConfig with a base offset must be repeatable, and an unknown command must not")
	}
}
