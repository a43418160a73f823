package group

import (
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// The steps with which member a gets t-0, where a record waits at offset 5. Its rebalance timeout
// is a minute, and its session lasts longer.
const (
	classicAtWork = `commit offsets=(t-0@5); advance 1h; join v=3 client=a session=600000; advance 3s;
		sync v=3 member=a-1 assign=(a-1:@t-0)`
	consumerAtWork = `commit offsets=(t-0@5); advance 1h; hb member=a topics=t rebalance=30000`
)

func TestDepartures(t *testing.T) {
	const leaves, quits = "leave members=(a-1)", "hb member=a epoch=-1"
	for name, c := range map[string]struct {
		steps []string
		want  DepartureCause
	}{
		"closes":                  {[]string{classicAtWork, "advance 40s", leaves}, Finished},
		"hangs":                   {[]string{classicAtWork, "advance 60s", leaves}, Hung},
		"hangs across a failover": {[]string{classicAtWork, "advance 50s; restart; advance 10s", leaves}, Hung},
		"advances": {[]string{classicAtWork, "advance 60s; commit member=a-1 gen=1 offsets=(t-0@6)", leaves},
			Finished},
		"repeats its commit": {[]string{classicAtWork, "advance 60s; commit member=a-1 gen=1 offsets=(t-0@5)", leaves},
			Hung},
		"dies":                      {[]string{classicAtWork, "advance 11m"}, Expired},
		"dies across a failover":    {[]string{classicAtWork, "restart; advance 11m"}, Expired},
		"is deleted and used again": {[]string{classicAtWork, "advance 11m; delete; commit offsets=(t-0@5)"}, Finished},
		"consumer closes":           {[]string{consumerAtWork, "advance 15s", quits}, Finished},
		"consumer hangs":            {[]string{consumerAtWork, "advance 30s", quits}, Hung},
		"consumer hangs across a failover": {[]string{consumerAtWork, "advance 25s; restart; advance 5s", quits},
			Hung},
		"consumer dies":          {[]string{consumerAtWork, "advance 1m"}, Expired},
		"one of two dies":        {[]string{consumerAtWork, "advance 30s; hb member=b topics=t; advance 20s"}, Finished},
		"its successor finishes": {[]string{consumerAtWork, "advance 1m; hb member=a topics=t", quits}, Finished},
	} {
		t.Run(name, func(t *testing.T) {
			s := playDeparture(t, true, strings.Join(c.steps, ";"))
			before := s.departure()
			s.restart()
			if after := s.departure(); before.Cause != c.want || !after.Time.Equal(before.Time) ||
				after.Cause != c.want || !after.WaitedSince.Equal(before.WaitedSince) {
				t.Errorf("%+v, and after a failover %+v, want cause %d", before, after, c.want)
			}
		})
	}
}

func TestDepartureIsNotStoredBelowItsLevel(t *testing.T) {
	s := playDeparture(t, false, classicAtWork+"; advance 11m")
	before := s.departure()
	s.restart()
	if after := s.departure(); before.Cause != Expired || after.Cause != Finished {
		t.Errorf("%+v, and after a failover %+v", before, after)
	}
}

func TestJavaSaysThatItHangs(t *testing.T) {
	s := playDeparture(t, true, classicAtWork)
	why := Rebalance{Cause: causeLeft, Member: "a-1", Reason: "consumer poll timeout has expired."}
	if d := s.m.departureOf(s.Now, "g", why); d.Cause != Hung || !d.WaitedSince.IsZero() {
		t.Errorf("departure %+v", d)
	}
}

// playDeparture runs commands of the transcripts, and logs their output.
func playDeparture(t *testing.T, stored bool, steps string) *script {
	s := newScript(t)
	s.limits.Departures = stored
	s.limits.HasRecord = func(kafka.TopicPartition, kafka.Offset) bool { return true }
	for step := range strings.SplitSeq("topics t:1;"+steps, ";") {
		cmd, args, err := datadriven.ParseLine(strings.TrimSpace(step))
		if err != nil {
			t.Fatal(err)
		}
		t.Log(step, "\n", s.run(&datadriven.TestData{Cmd: cmd, CmdArgs: args}))
	}
	return s
}

func (s *script) departure() (d Departure) {
	s.Do(func(*coordinator.Tx) { d = s.m.observedViews([]string{"g"})[0].Signs.Departure })
	return d
}
