package replication

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/testkit"
)

// A change of leadership is one line for each leader and cause, not one for each partition.
func TestRefusalsAreLoggedTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		s := newStreams(Options{Logger: slog.New(slog.NewTextHandler(&out, nil))}, nil)
		stop := testkit.Run(t, s.Run)
		for range 2 {
			for range 100 {
				s.refused(1, kafka.ErrNotLeaderOrFollower.Code, "day-7 has another leader")
				s.refused(2, kafka.ErrNotLeaderOrFollower.Code, "day-8 has another leader")
			}
			s.refused(1, kafka.ErrFencedLeaderEpoch.Code, "old")
			time.Sleep(2 * refusalDelay)
		}
		s.refused(1, kafka.ErrNotLeaderOrFollower.Code, "day-9 has another leader")
		stop()
		text := out.String()
		if lines := strings.Count(text, "\n"); lines != 7 {
			t.Errorf("%d lines, want 3 for each of two changes and the last one:\n%s", lines, text)
		}
		for _, want := range []string{`leader=1 partitions=100 error=NOT_LEADER_OR_FOLLOWER example="day-7 has another leader"`,
			"leader=2 partitions=100", "leader=1 partitions=1 error=FENCED_LEADER_EPOCH", "partitions=1 error=NOT_LEADER_OR_FOLLOWER"} {
			if !strings.Contains(text, want) {
				t.Errorf("no line with %s:\n%s", want, text)
			}
		}
	})
}
