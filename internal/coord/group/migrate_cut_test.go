package group

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"chronik/internal/coord/coordinator"
)

// line runs a command.
func (s *script) line(line string) string {
	s.t.Helper()
	cmd, cmdArgs, err := datadriven.ParseLine(line)
	if err != nil {
		s.t.Fatal(err)
	}
	return s.run(&datadriven.TestData{Cmd: cmd, CmdArgs: cmdArgs})
}

// cutAfter runs op and, for each number of its records, calls judge with a coordinator that loads a
// log with only the first ones of them.
func cutAfter(t *testing.T, prepare []string, op string, judge func(t *testing.T, s *script)) {
	t.Helper()
	whole := newScript(t)
	for _, line := range prepare {
		whole.line(line)
	}
	before := len(whole.Log)
	whole.line(op)
	all := whole.Log
	if len(all) < before+5 {
		t.Fatalf("%s wrote %d records, want at least 5", op, len(all)-before)
	}
	for n := before; n <= len(all); n++ {
		s := newScript(t)
		s.Now, s.topics, s.ids = whole.Now, whole.topics, 100
		s.Log = append([]coordinator.Record(nil), all[:n]...)
		s.line("restart")
		t.Run(printRecord(all[max(n-1, 0)]), func(t *testing.T) { judge(t, s) })
		if t.Failed() {
			t.Fatalf("log with %d of %d records", n-before, len(all)-before)
		}
	}
}

var twoClassic = []string{
	"topics t:4", "join as=x v=3 client=x owned=()", "join as=y v=3 client=y owned=()", "advance 6s",
	"sync as=x member=x-1 v=3 assign=(x-1:@t-0+t-1,y-2:@t-2+t-3)", "sync as=y member=y-2 v=3",
}

// wantLine runs a command and fails unless the output contains one of the texts.
func wantLine(t *testing.T, s *script, line string, texts ...string) {
	t.Helper()
	got := s.line(line)
	for _, text := range texts {
		if strings.Contains(got, text) {
			return
		}
	}
	t.Fatalf("%s: got %s, want one of %q", line, got, texts)
}

// A failover between the records of an upgrade: the members remain, and those that leave before the
// next upgrade do not reappear.
func TestUpgradeIsCutOff(t *testing.T) {
	cutAfter(t, twoClassic, "hb member=n", func(t *testing.T, s *script) {
		if (s.m.classics["g"] == nil) == (s.m.consumer("g") == nil) {
			t.Fatalf("classic %v, consumer %v", s.m.classics["g"], s.m.consumer("g"))
		}
		for _, member := range []string{"x-1", "y-2"} {
			wantLine(t, s, "heartbeat gen=1 member="+member, "ok\n", "REBALANCE_IN_PROGRESS\n")
		}
		state := dumpConsumers(s.m)
		if s.line("restart"); dumpConsumers(s.m) != state {
			t.Fatalf("state after another load:\n%s\nbefore:\n%s", dumpConsumers(s.m), state)
		}
		wantLine(t, s, "leave members=(y-2)", "y-2 -: ok")
		wantLine(t, s, "hb member=n", "n epoch=")
		s.line("restart")
		g := s.m.consumer("g")
		if g == nil || len(g.members) != 2 || g.members["n"] == nil || g.members["x-1"] == nil || len(g.targets) != 2 {
			t.Fatalf("state after y left and n joined: %s", dumpConsumers(s.m))
		}
	})
}

// A failover between the records of a downgrade.
func TestDowngradeIsCutOff(t *testing.T) {
	prepare := append(append([]string(nil), twoClassic...), "hb member=n", "heartbeat member=x-1", "heartbeat member=y-2",
		"join as=x member=x-1 v=3 client=x owned=()", "join as=y member=y-2 v=3 client=y owned=()")
	cutAfter(t, prepare, "hb member=n epoch=-1", func(t *testing.T, s *script) {
		if (s.m.classics["g"] == nil) == (s.m.consumer("g") == nil) {
			t.Fatalf("classic %v, consumer %v", s.m.classics["g"], s.m.consumer("g"))
		}
		for _, member := range []string{"x-1", "y-2"} {
			wantLine(t, s, "heartbeat gen=2 member="+member, "ok\n", "REBALANCE_IN_PROGRESS\n")
		}
		if s.m.classics["g"] == nil {
			return // n is still a member until its session expires
		}
		wantLine(t, s, "leave members=(y-2)", "y-2 -: ok")
		wantLine(t, s, "hb member=z", "z epoch=")
		s.line("restart")
		g := s.m.consumer("g")
		if g == nil || len(g.members) != 2 || g.members["z"] == nil || g.members["x-1"] == nil || len(g.targets) != 2 {
			t.Fatalf("state after y left and z joined: %s", dumpConsumers(s.m))
		}
	})
}

// A failover between the records with which several members leave: the remaining member gets all
// partitions once the sessions of those that are still in the log have expired.
func TestLeavingIsCutOff(t *testing.T) {
	prepare := []string{"topics t:4", "hb member=a", "hb member=b instance=b", "hb member=c instance=c", "hb member=a epoch=1 owned=(t-0)", "hb member=a epoch=3",
		"hb member=b instance=b epoch=2 owned=()", "hb member=c instance=c epoch=3 owned=()"}
	cutAfter(t, prepare, "leave members=(/b,/c)", func(t *testing.T, s *script) {
		for range 40 {
			s.line("advance 3s")
			got := s.line("hb member=a epoch=0")
			if strings.Contains(got, "assigned t[0 1 2 3]") {
				return
			}
		}
		t.Fatalf("a did not get all partitions:\n%s", dumpConsumers(s.m))
	})
}

func dumpConsumers(m *Machine) string {
	var out strings.Builder
	out.WriteString(stateOf(m))
	for _, id := range m.consumerIDs() {
		tx := coordinator.NewTx(time.Time{}, coordinator.NewTimers())
		m.consumer(id).records(tx)
		for _, rec := range tx.Take() {
			out.WriteString(printRecord(rec) + "\n")
		}
	}
	return out.String()
}

// A group is not migrated if its records would exceed the maximum size: the failed append would
// affect all groups of the partition.
func TestMigrationThatCannotBeStored(t *testing.T) {
	s := newScript(t)
	for _, line := range twoClassic {
		s.line(line)
	}
	limit := func(size int) { s.line(fmt.Sprintf("limits size=100 record=%d", size)) }
	limit(memberRecord("g", &consumerMember{id: "n", clientID: "c", clientHost: "/h", topics: []string{"t"}}).Size())
	wantLine(t, s, "hb member=n", "GROUP_ID_NOT_FOUND: Cannot upgrade classic group g to consumer group because a record of member x-1 would have")
	limit(1 << 20)
	wantLine(t, s, "hb member=n", "n epoch=2")
	limit(100)
	if got := s.line("hb member=n epoch=-1"); !strings.Contains(got, "n epoch=-1") || strings.Contains(got, "write group") {
		t.Fatal(got)
	}
	if g := s.m.consumer("g"); g == nil || len(g.members) != 2 {
		t.Fatalf("state: %s", dumpConsumers(s.m))
	}
}

// A static member returns with the consumer protocol while the classic group rebalances because
// another member has left. The partitions of that one are assigned again.
func TestUpgradeInARebalance(t *testing.T) {
	s := newScript(t)
	for _, line := range []string{
		"topics t:4", "join as=x v=5 client=x instance=i owned=()", "join as=y v=3 client=y owned=()", "advance 6s",
		"sync as=x member=i-1 instance=i v=3 assign=(i-1:@t-0+t-1,y-2:@t-2+t-3)", "sync as=y member=y-2 v=3", "leave members=(y-2)",
	} {
		s.line(line)
	}
	if g := s.m.classics["g"]; g == nil || g.state != PreparingRebalance || len(g.members) != 1 {
		t.Fatalf("%+v", g)
	}
	wantLine(t, s, "hb member=n instance=i", "assigned t[0 1 2 3]")
}
