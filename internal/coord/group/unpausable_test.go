package group

import (
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"chronik/internal/coord/coordinator"
)

// statusAfter runs commands of a transcript, and returns the status of the group g after them.
func (s *script) statusAfter(lines ...string) (status Status) {
	for _, line := range lines {
		cmd, args, err := datadriven.ParseLine(line)
		if err != nil {
			s.t.Fatal(err)
		}
		s.run(&datadriven.TestData{Cmd: cmd, CmdArgs: args})
	}
	return (&operated{script: s}).ask(Operation{})
}

func TestStoppedStreamsCannotBePaused(t *testing.T) {
	const streamsMetadata = "AgAAAZT0n4sA"
	s := newScript(t)
	s.statusAfter("topics t:1", "join v=3 protocols=(stream:t)", "advance 3s",
		"sync member=c-1 protocol=stream assign=(c-1:@t-0)",
		"commit member=c-1 gen=1 offsets=(t-0@1) metadata="+streamsMetadata)
	for _, step := range []string{"leave members=(c-1)", "restart"} {
		if got := s.statusAfter(step).Unfit; got != streamsUnfit {
			t.Errorf("after %s: %q", step, got)
		}
	}
	if got := s.statusAfter("join v=3", "advance 3s", "leave members=(c-2)").Unfit; got != "" {
		t.Errorf("after an ordinary consumer: %q", got)
	}
}

func TestMetadataOfOtherClientsIsNotThatOfStreams(t *testing.T) {
	for _, text := range []string{"", "consumer-1-host", "rdkafka-1234", "YWJjZGVmZ2hpamts", `{"offset": 1}`} {
		if isStreamsMetadata(text) {
			t.Errorf("%q", text)
		}
	}
}

func TestPausedGroupThatRuns(t *testing.T) {
	s := newScript(t)
	s.statusAfter("topics t:1", "commit offsets=(t-0@0)", "pause")
	commit := func() {
		r := &Commit{Group: "g", Generation: -1, RetentionMillis: -1}
		r.By.ID = "flink"
		s.do(func(tx *coordinator.Tx) { s.codes(s.m.Commit(tx, r)) })
	}
	for i, runs := range []bool{false, true, true} { // one commit may be a reset
		s.advance(time.Minute)
		commit()
		if got := s.statusAfter(); strings.Contains(got.Runs, `"flink"`) != runs || got.Unjoined.Steady != (i == 2) {
			t.Errorf("after commit %d: %q, %+v", i, got.Runs, got.Unjoined)
		}
	}
	if got := s.statusAfter("advance 121s"); got.Runs != "" || !got.Paused {
		t.Errorf("after the last commit: %+v", got)
	}
	if got := s.statusAfter("join v=3 protocols=(stream:t)", "advance 3s"); got.Runs != streamsUnfit || !got.Paused {
		t.Errorf("with Streams: %+v", got)
	}
}
