package kafkaapi

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestWhoIsMadeToRefreshItsMetadata(t *testing.T) {
	second := []bool{false, true, false}
	never := []bool{false, false, false}
	for _, c := range []struct {
		name     string
		software string
		version  int16
		metadata bool
		want     []bool
	}{
		{name: "franz-go", software: "kgo", version: 6, want: second},
		{name: "franz-go with pinned versions", software: "kgo", version: 3, want: second},
		{name: "franz-go after its fallback to ApiVersions v0", version: 6, want: second},
		{name: "franz-go with fresh metadata", software: "kgo", version: 6, metadata: true, want: never},
		{name: "a client from before software names", version: 2, want: never},
		{name: "Java", software: "apache-kafka-java", version: 6, want: never},
	} {
		var conn Conn
		conn.Identify(c.software, "")
		if c.metadata {
			conn.noteRequest(&kmsg.MetadataRequest{})
		}
		var got []bool
		for range c.want {
			conn.noteRequest(&kmsg.FindCoordinatorRequest{Version: c.version})
			got = append(got, conn.staleness.asksAgain("orders"))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
