package decide

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// livenessScript runs a data file that drives Liveness and State.Decide together. The argument at=
// sets the time since the start; otherwise time stands still. Commands that Liveness returns are
// decided and applied at once, or at the next commit if the line has the argument hold.
//
// Commands beside those of script: options, elected [previous= heard=], deposed, tick [late=], beat
// broker= [ready] [applied=] [shutdown] [sync=] [full] [damaged=] [inc=] [epoch=], answer broker=
// (to its last heartbeat), lost broker= inc= (ProcessDied), back broker= inc= (ProcessAlive),
// commit, status.
type livenessScript struct {
	script
	v          *Liveness
	start      time.Time
	now        time.Time
	pending    []any
	committed  *metadata.Image // the applied image while commands are pending
	heartbeats map[kafka.BrokerID]metadata.Heartbeat
}

func TestLiveness(t *testing.T) {
	datadriven.Walk(t, "testdata/liveness", func(t *testing.T, path string) {
		start := time.Unix(1_700_000_000, 0).UTC()
		l := &livenessScript{start: start, now: start, heartbeats: map[kafka.BrokerID]metadata.Heartbeat{}}
		l.s = State{Image: metadata.Empty(), Defaults: Defaults{Partitions: 1}, Limits: Limits{PartitionsPerRequest: 10_000, Partitions: 200_000}}
		l.v = NewLiveness(LivenessOptions{ElectionTimeout: 900 * time.Millisecond})
		datadriven.RunTest(t, path, l.run)
	})
}

func duration(t *testing.T, d *datadriven.TestData, name string) (value time.Duration, given bool) {
	var text string
	if !d.MaybeScanArgs(t, name, &text) {
		return 0, false
	}
	value, err := time.ParseDuration(text)
	if err != nil {
		d.Fatalf(t, "%v", err)
	}
	return value, true
}

func (l *livenessScript) run(t *testing.T, d *datadriven.TestData) string {
	if at, given := duration(t, d, "at"); given {
		if l.start.Add(at).Before(l.now) {
			d.Fatalf(t, "at= is earlier than the current time")
		}
		l.now = l.start.Add(at)
	}
	var broker, incarnation int
	d.MaybeScanArgs(t, "broker", &broker)
	d.MaybeScanArgs(t, "inc", &incarnation)
	id, inc := kafka.BrokerID(broker), [16]byte{byte(incarnation)}
	switch d.Cmd {
	case "options":
		l.v.o.Balance = d.HasArg("balance")
		if lease, given := duration(t, d, "lease"); given {
			l.v.o.Lease = lease
		}
		return ""
	case "elected":
		previous, heard := kafka.NoLeader, time.Time{}
		if d.MaybeScanArgs(t, "previous", &broker) {
			previous = kafka.BrokerID(broker)
		}
		if at, given := duration(t, d, "heard"); given {
			heard = l.start.Add(at)
		}
		l.v.Elected(l.now, l.s.Image, previous, heard)
		return ""
	case "deposed":
		l.v.Deposed()
		return ""
	case "tick":
		late, _ := duration(t, d, "late")
		return l.decide(t, d, l.v.Tick(l.now, l.s.Image, late))
	case "lost":
		return l.decide(t, d, l.v.ProcessDied(l.now, l.s.Image, id, inc, "the connection closed and the redial was refused"))
	case "back":
		l.v.ProcessAlive(id, inc)
		return ""
	case "beat":
		return l.heartbeat(t, d, id)
	case "answer":
		return l.answer(id)
	case "commit":
		pending := l.pending
		l.pending, l.committed = nil, nil
		return l.commit(pending)
	case "status":
		return l.status()
	}
	l.s.Damaged, l.s.Leased = l.v.Damaged(), l.v.Leased(l.now)
	return l.script.run(t, d)
}

func (l *livenessScript) heartbeat(t *testing.T, d *datadriven.TestData, id kafka.BrokerID) string {
	hb := metadata.Heartbeat{Broker: id, Epoch: -1, Applied: l.s.Image.Offset(), Ready: !d.HasArg("starting"), ShuttingDown: d.HasArg("shutdown"),
		Damaged: partitions(t, d, "damaged")}
	if b := l.s.Image.Broker(id); b != nil {
		hb.Epoch, hb.Incarnation = b.Epoch, b.Incarnation
	}
	var n int
	if d.MaybeScanArgs(t, "epoch", &n) {
		hb.Epoch = kafka.BrokerEpoch(n)
	}
	if d.MaybeScanArgs(t, "inc", &n) {
		hb.Incarnation = [16]byte{byte(n)}
	}
	if d.MaybeScanArgs(t, "applied", &n) {
		hb.Applied = metadata.Offset(n)
	}
	hb.SyncAge, _ = duration(t, d, "sync")
	hb.DiskFull = d.HasArg("full")
	commands, err := l.v.Heartbeat(l.now, l.s.Image, hb)
	if err != nil {
		return err.Error() + "\n"
	}
	l.heartbeats[id] = hb
	return l.decide(t, d, commands)
}

// decide decides the commands, or keeps them until the next commit.
func (l *livenessScript) decide(t *testing.T, d *datadriven.TestData, commands []any) string {
	var out strings.Builder
	if d.HasArg("hold") {
		l.pending, l.committed = commands, l.s.Image
		for _, c := range commands {
			fmt.Fprintf(&out, "on its way: %s\n", c.(BrokerState).Reason)
		}
	} else {
		out.WriteString(l.commit(commands))
	}
	l.check(t, d)
	if out.Len() == 0 {
		return "nothing\n"
	}
	return out.String()
}

func (l *livenessScript) commit(commands []any) string {
	var out strings.Builder
	for _, c := range commands {
		l.s.Damaged, l.s.Leased = l.v.Damaged(), l.v.Leased(l.now)
		dec, err := l.s.Decide(c)
		if err != nil {
			fmt.Fprintln(&out, err)
		} else if len(dec.Records) > 0 {
			l.s.Image, _ = l.s.Image.Apply(l.s.Image.Offset()+1, &pb.Entry{TimeMs: l.now.UnixMilli(), Records: dec.Records})
		}
		for _, line := range recordLines(dec.Records) {
			fmt.Fprintln(&out, line)
		}
		var answer any
		if dec.Answer != nil {
			answer = dec.Answer(l.s.Image)
		}
		l.v.Done(l.now, c, answer, l.s.Image.Offset(), err)
	}
	return out.String()
}

func (l *livenessScript) answer(id kafka.BrokerID) string {
	applied := l.s.Image
	if l.committed != nil {
		applied = l.committed
	}
	a, err := l.v.Answer(applied, l.s.Image, l.heartbeats[id])
	if err != nil {
		return err.Error() + "\n"
	}
	return fmt.Sprintf("fenced=%v may-shut-down=%v lease=%v offset=%d\n", a.Fenced, a.MayShutDown, a.Lease, a.Offset)
}

func (l *livenessScript) status() string {
	var out strings.Builder
	for b := range l.s.Image.Brokers() {
		silence, last := time.Duration(-1), metadata.Heartbeat{}
		if p := l.v.brokers[b.ID]; p != nil && p.epoch == b.Epoch && p.heard {
			silence, last = l.now.Sub(p.heardAt), p.last
		}
		fmt.Fprintf(&out, "%d silence=%v fenced=%v shutting-down=%v slow=%v since=%v ready=%v sync=%v damaged=%d # %s\n", b.ID, silence, b.Fenced,
			b.InControlledShutdown, b.Demoted, b.Since.Sub(l.start), last.Ready, last.SyncAge, len(last.Damaged), b.Reason)
	}
	return out.String()
}

// TestHandOverNeedsAVoter: a leader with a slow disk keeps its leadership if only a broker that is
// no voter has a fast one. Otherwise the leadership would go round among slow voters, and no broker
// would get a lease.
func TestHandOverNeedsAVoter(t *testing.T) {
	s := State{Image: metadata.Empty()}
	var voters []metadata.Voter
	for id := range kafka.BrokerID(4) {
		d, err := s.Decide(metadata.RegisterBroker{ID: id + 1, Incarnation: [16]byte{1}, Directory: [16]byte{byte(id + 1)}})
		if err != nil {
			t.Fatal(err)
		}
		s.Image, _ = s.Image.Apply(s.Image.Offset()+1, &pb.Entry{Records: d.Records})
		voters = append(voters, metadata.Voter{ID: id + 1, Directory: [16]byte{byte(id + 1)}})
	}
	var records []*pb.Record
	for id := range int32(4) {
		records = append(records, &pb.Record{Kind: &pb.Record_BrokerFencing{BrokerFencing: &pb.BrokerFencing{Id: id + 1}}})
	}
	records = append(records, &pb.Record{Kind: &pb.Record_VotersChanged{VotersChanged: &pb.VotersChanged{Voters: metadata.VoterMessages(voters[:3])}}})
	s.Image, _ = s.Image.Apply(s.Image.Offset()+1, &pb.Entry{Records: records})
	v, now := NewLiveness(LivenessOptions{}), time.Unix(1_700_000_000, 0)
	v.Elected(now, s.Image, kafka.NoLeader, time.Time{})
	beat := func(id kafka.BrokerID, age time.Duration) {
		t.Helper()
		if _, err := v.Heartbeat(now, s.Image, metadata.Heartbeat{Broker: id, Epoch: s.Image.Broker(id).Epoch, Incarnation: [16]byte{1}, Ready: true, SyncAge: age}); err != nil {
			t.Fatal(err)
		}
	}
	for id := range kafka.BrokerID(3) {
		beat(id+1, 2*metadata.StallMax)
	}
	beat(4, 0)
	if v.HandOver(now, s.Image, 1, 2*metadata.StallMax) != "" {
		t.Error("handed over to a slow voter")
	}
	now = now.Add(stallMemory + time.Second)
	beat(3, 0)
	if v.HandOver(now, s.Image, 1, 2*metadata.StallMax) == "" {
		t.Error("not handed over to a fast voter")
	}
}
