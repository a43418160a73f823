package replica

import (
	"testing"
	"time"

	"chronik/internal/base/kafka"
)

func TestUncommittedMarkOutlastsAShortLagMax(t *testing.T) {
	p := progress{lagMax: time.Second}
	now := time.Unix(1_700_000_000, 0)
	for end := range kafka.Offset(20) {
		now = now.Add(time.Second)
		p.checkLag(now, end+1, end+1)
	}
	if mark, ok := p.oldestUncommitted(); !ok || now.Sub(mark.at) != stallTime {
		t.Errorf("the oldest uncommitted mark is %v old (%v), want %v", now.Sub(mark.at), ok, stallTime)
	}
	p.highWatermark = 20
	if mark, ok := p.oldestUncommitted(); ok {
		t.Errorf("offset %d is uncommitted", mark.end)
	}
}
